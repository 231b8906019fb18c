//! Buffers the replication stream in an unlinked file, between the receiving thread and the follower.
//!
//! The buffer is needed because the source keeps sending writes while the import is still loading the snapshot into the
//! cluster. If the import did not read them meanwhile, the source would disconnect it as a slow replica.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use parking_lot::{Condvar, Mutex};
use rustix::fs::{FallocateFlags, fallocate};

/// The most bytes that are taken at once.
const READ_BYTES_MAX: u64 = 256 << 10;

pub(super) struct Spool {
    file: File,
    state: Mutex<State>,
    /// Predicate: there are unread bytes, or the stream has ended.
    arrived: Condvar,
}

#[derive(Default)]
struct State {
    read: u64,
    written: u64,
    has_ended: bool,
    cause: Option<anyhow::Error>,
}

impl Spool {
    pub(super) fn within(dir: &Path) -> io::Result<Self> {
        let path = dir.join("oarlock-stream");
        let file =
            File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(path)?;
        Ok(Self { file, state: Mutex::default(), arrived: Condvar::new() })
    }

    /// Only one thread may write.
    pub(super) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.read == state.written {
            *state = State::default();
        }
        let at = state.written;
        drop(state);

        self.file.write_all_at(bytes, at)?;
        self.state.lock().written += bytes.len() as u64;
        self.arrived.notify_one();
        Ok(())
    }

    pub(super) fn end(&self, why: anyhow::Error) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.cause = Some(why);
        self.arrived.notify_one();
    }

    /// Appends the next bytes to `buffer`, if any arrive within `time_max`. Fails once the stream has ended and all
    /// bytes have been read.
    pub(super) fn read(&self, buffer: &mut Vec<u8>, time_max: Duration) -> anyhow::Result<()> {
        let mut state = self.state.lock();
        self.arrived.wait_while_for(
            &mut state,
            |it| it.read == it.written && !it.has_ended,
            time_max,
        );
        let at = state.read;
        let len = (state.written - at).min(READ_BYTES_MAX);
        if len == 0 {
            ensure!(
                !state.has_ended,
                state.cause.take().unwrap_or_else(|| anyhow!("the stream has ended"))
            );
            return Ok(());
        }
        drop(state);

        let before = buffer.len();
        buffer.resize(before + len as usize, 0);
        self.file.read_exact_at(&mut buffer[before..], at)?;
        // Free the disk space of the bytes that were already read. If the file system does not support that, the space
        // is reused once the reader has caught up with the writer.
        _ = fallocate(&self.file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, at);
        self.state.lock().read += len;
        Ok(())
    }
}

//! okaywal. A batch is one committed entry, with one chunk for each of Oarlock's entries.
//!
//! Its segments are as large as Oarlock's. They are checkpointed for reuse when three quarters full,
//! as in its default configuration.

use std::io;
use std::path::Path;

use okaywal::{Configuration, Entry, EntryId, LogManager, Recovery, SegmentReader, WriteAheadLog};

use crate::log::{Log, value};

const SEGMENT_BYTES: u32 = 16 << 20;

/// Discards the entries of a checkpoint.
#[derive(Debug)]
struct Forget;

impl LogManager for Forget {
    fn should_recover_segment(&mut self, _: &okaywal::RecoveredSegment) -> io::Result<Recovery> {
        Ok(Recovery::Abandon)
    }

    fn recover(&mut self, _: &mut Entry<'_>) -> io::Result<()> {
        Ok(())
    }

    fn checkpoint_to(
        &mut self,
        _: EntryId,
        _: &mut SegmentReader,
        _: &WriteAheadLog,
    ) -> io::Result<()> {
        Ok(())
    }
}

/// An open okaywal log.
pub struct Okaywal {
    log: WriteAheadLog,
    value: Vec<u8>,
}

impl Okaywal {
    pub fn open(dir: &Path, value_bytes: usize) -> Self {
        let log = Configuration::default_for(dir.join("okaywal"))
            .preallocate_bytes(SEGMENT_BYTES)
            .checkpoint_after_bytes(u64::from(SEGMENT_BYTES) / 4 * 3)
            .open(Forget)
            .expect("a new directory");
        Self { log, value: value(value_bytes) }
    }
}

impl Log for Okaywal {
    fn append(&mut self, count: u64) {
        let mut entry = self.log.begin_entry().expect("a log that works");
        for _ in 0..count {
            entry.write_chunk(&self.value).expect("room in the log");
        }
        entry.commit().expect("a disk that works");
    }

    /// okaywal checkpoints by itself.
    fn compact(&mut self) {}
}

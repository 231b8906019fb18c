//! Snapshots and RDB files that clients request. Each is created on its own thread, and only one at
//! a time.

use std::fs::File;
use std::io::{self, Read as _};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded};
use oarlock_keyspace::Protocol;
use oarlock_keyspace::commands::{CommandError, CommandResult};
use oarlock_keyspace::reply::Reply;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::figures::unix_seconds;

/// A file goes to its connection in pieces of this size.
const PIECE_BYTES: u64 = 256 << 10;
/// The transfer is aborted if its client accepts no piece for this long, so that other clients can
/// request a file.
const STALL_MAX: Duration = Duration::from_secs(60);
/// While a file is made, its client gets an empty line this often, as from Redis.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// What the program that runs a front end can do with its disk. Both methods may block.
#[doc(hidden)]
pub trait Saver: Send + Sync + 'static {
    /// Writes a snapshot of each replica of this node.
    fn snapshot(&self) -> io::Result<()>;

    /// Writes all keys of the cluster to an unnamed RDB file, and calls `on_progress` while doing
    /// so.
    fn export(&self, on_progress: &dyn Fn()) -> io::Result<File>;
}

/// The next part of a reply that another thread produces. If the reply ends prematurely, its
/// connection is closed.
pub(in crate::resp) enum Piece {
    More(Vec<u8>),
    Last(Vec<u8>),
}

/// The saves of one node so far.
#[derive(Clone, Copy, Default)]
pub(in crate::resp) struct SaveStatus {
    /// The Unix time at which the current save began.
    pub(in crate::resp) running_since: Option<u64>,
    pub(in crate::resp) count: u64,
    pub(in crate::resp) last_seconds: Option<u64>,
    /// The Unix time at which the first failed save since the last successful one began.
    pub(in crate::resp) failing_since: Option<u64>,
}

impl SaveStatus {
    /// The time that `LASTSAVE` and `INFO` report for the last save. Every acknowledged write is on
    /// disk, so this is normally the current time.
    ///
    /// It does not advance during a save or after a failed one, because backup scripts treat a
    /// change of this value as success.
    pub(in crate::resp) fn saved_at(self) -> u64 {
        self.failing_since.or(self.running_since).unwrap_or_else(unix_seconds)
    }
}

#[derive(Default)]
pub(in crate::resp) struct Saving {
    pub(super) saver: OnceLock<Arc<dyn Saver>>,
    status: Arc<Mutex<SaveStatus>>,
}

impl Saving {
    pub(in crate::resp) fn status(&self) -> SaveStatus {
        *self.status.lock()
    }

    /// Begins a snapshot, whose reply is `OK`.
    pub(in crate::resp) fn snapshot(&self, waker: Waker) -> CommandResult<Receiver<Piece>> {
        self.begin(waker, |saver, _| saver.snapshot().map(|()| Some(Reply::ok())))
    }

    /// Begins an RDB file, whose reply is that of `SYNC`.
    pub(in crate::resp) fn export(&self, waker: Waker) -> CommandResult<Receiver<Piece>> {
        self.begin(waker, |saver, reply_sender| {
            let told_at = std::cell::Cell::new(Instant::now());
            let file = saver.export(&|| {
                if told_at.get().elapsed() >= KEEPALIVE_INTERVAL {
                    told_at.set(Instant::now());
                    // A client that has left is noticed when the file is sent.
                    _ = reply_sender.send(Piece::More(b"\n".into()));
                }
            })?;
            let sent = reply_sender
                .send_file(&file)
                .inspect_err(|error| log::warn!(target: "CLNT", "cannot send an RDB file to its client: {error}"));
            Ok(sent.ok().map(|()| Reply::Encoded(Vec::new())))
        })
    }

    /// Starts the thread. `work` returns the end of the reply, or `None` if the reply has broken off.
    fn begin(
        &self,
        waker: Waker,
        work: fn(&dyn Saver, &ReplySender) -> io::Result<Option<Reply>>,
    ) -> CommandResult<Receiver<Piece>> {
        let Some(saver) = self.saver.get().cloned() else {
            return Err(CommandError::new(
                "the program that runs this store makes no files for clients",
            ));
        };
        let mut running = Running::begin(&self.status)?;
        let (sender, receiver) = bounded(1);
        let reply_sender = ReplySender { sender, waker: WakeAtDrop(waker) };

        let started = Thread::optional("resp-save").spawn_detached(move || {
            let result = work(&*saver, &reply_sender);
            running.has_failed = result.is_err();
            drop(running);
            let reply = result.unwrap_or_else(|error| {
                log::warn!(target: "CLNT", "a save requested by a client failed: {error}");
                Some(CommandError::new(error.to_string()).into())
            });
            if let Some(reply) = reply {
                // No client waits for a save in the background.
                _ = reply_sender.send(Piece::Last(reply.encode(Protocol::Resp2)));
            }
        });
        started.map_err(|error| CommandError::new(format!("cannot start a thread: {error}")))?;
        Ok(receiver)
    }
}

/// The current save. Dropping it allows the next one.
struct Running {
    status: Arc<Mutex<SaveStatus>>,
    has_failed: bool,
}

impl Running {
    fn begin(status: &Arc<Mutex<SaveStatus>>) -> CommandResult<Self> {
        let since = &mut status.lock().running_since;
        if since.is_some() {
            return Err(CommandError::new("Background save already in progress"));
        }
        *since = Some(unix_seconds());
        Ok(Self { status: Arc::clone(status), has_failed: true })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut status = self.status.lock();
        status.failing_since = self.has_failed.then(|| status.saved_at());
        status.last_seconds =
            status.running_since.take().map(|since| unix_seconds().saturating_sub(since));
        status.count += 1;
    }
}

/// The thread's end of a reply.
struct ReplySender {
    sender: Sender<Piece>,
    /// Declared after `sender`, so that the woken connection finds the channel closed.
    waker: WakeAtDrop,
}

struct WakeAtDrop(Waker);

impl Drop for WakeAtDrop {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

impl ReplySender {
    fn send(&self, piece: Piece) -> io::Result<()> {
        self.sender
            .send_timeout(piece, STALL_MAX)
            .map_err(|_| io::Error::other("the client has left, or does not read"))?;
        self.waker.0.wake_by_ref();
        Ok(())
    }

    fn send_file(&self, file: &File) -> io::Result<()> {
        let mut piece = format!("${}\r\n", file.metadata()?.len()).into_bytes();
        while file.take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
            self.send(Piece::More(std::mem::take(&mut piece)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_save_time_changes_only_when_a_save_succeeds() {
        let saving = Saving::default();
        let saved_at_after = |began, has_failed| {
            saving.status.lock().running_since = Some(began);
            drop(Running { status: Arc::clone(&saving.status), has_failed });
            saving.status().saved_at()
        };
        assert_eq!(saved_at_after(5, true), 5);
        assert_eq!(saved_at_after(6, true), 5);
        assert!(saved_at_after(7, false) > 7);
    }
}

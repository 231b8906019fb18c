//! Timestamps for each stage of a write on every peer, to show where the time goes.
//!
//! With the Cargo feature `stages`, each call of these functions records a timestamp in memory, and
//! the function `write` saves the records to a file. Without the feature, the functions do nothing.
//!
//! A client's write is identified by its log index. Most stages handle all entries up to an index
//! at once, so a record also applies to earlier indexes.

#[cfg(not(feature = "stages"))]
use std::time::Instant;

/// A stage of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The client's bytes were read.
    Read,
    /// The write was appended to the leader's log.
    Submitted,
    /// The log writer took the entry from its queue.
    Taken,
    /// It is on this peer's disk.
    Synced,
    /// The leader built the message that carries the entry to a follower.
    Sent,
    /// A follower has it in its log.
    Received,
    /// The leader heard that a follower has it on disk.
    Replied,
    /// It is committed.
    Committed,
    /// It is applied.
    Applied,
    /// The reply was written to the client's socket.
    Answered,
}

#[cfg(feature = "stages")]
pub use noted::{Answering, answered, answering, applied, asked, mark, submitted, write};

/// The write that is being answered; empty without the feature.
#[cfg(not(feature = "stages"))]
#[derive(Clone, Copy, Debug)]
pub struct Answering;

/// Records that the write at `index` has passed a stage.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn mark(_stage: Stage, _index: u64, _at: Instant) {}

/// Records when the command that this thread submits next was read.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn asked(_read_at: Instant) {}

/// Records that this thread has submitted a write at `index`.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn submitted(_index: u64, _at: Instant) {}

/// Records that this thread has applied a write, which it answers next.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn applied(_index: u64) {}

/// The write that this thread applied last, and answers.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn answering() -> Answering {
    Answering
}

/// Records that the answer has been written to the client's socket.
#[cfg(not(feature = "stages"))]
#[inline]
pub fn answered(_write: Answering) {}

#[cfg(feature = "stages")]
mod noted {
    use std::cell::Cell;
    use std::io::{self, Write as _};
    use std::path::Path;
    use std::time::{Instant, SystemTime, UNIX_EPOCH};

    use parking_lot::Mutex;

    use super::Stage;

    /// The most records that are kept.
    const MARKS_MAX: usize = 8 << 20;

    static MARKS: Mutex<Vec<(Stage, u64, Instant)>> = Mutex::new(Vec::new());

    /// The index of the write that is being answered; 0 if there is none.
    #[derive(Clone, Copy, Debug)]
    pub struct Answering(u64);

    thread_local! {
        static READ_AT: Cell<Option<Instant>> = const { Cell::new(None) };
        static CURRENT: Cell<u64> = const { Cell::new(0) };
    }

    /// Records that the write at `index` has passed a stage.
    pub fn mark(stage: Stage, index: u64, at: Instant) {
        let mut marks = MARKS.lock();
        if marks.len() < MARKS_MAX {
            marks.push((stage, index, at));
        }
    }

    /// Records when the command that this thread submits next was read.
    pub fn asked(read_at: Instant) {
        READ_AT.set(Some(read_at));
    }

    /// Records that this thread has submitted a write at `index`.
    pub fn submitted(index: u64, at: Instant) {
        if let Some(read_at) = READ_AT.take() {
            mark(Stage::Read, index, read_at);
            mark(Stage::Submitted, index, at);
        }
    }

    /// Records that this thread has applied a write, which it answers next.
    pub fn applied(index: u64) {
        CURRENT.set(index);
        mark(Stage::Applied, index, Instant::now());
    }

    /// The write that this thread applied last, and answers.
    pub fn answering() -> Answering {
        Answering(CURRENT.get())
    }

    /// Records that the answer has been written to the client's socket.
    pub fn answered(write: Answering) {
        mark(Stage::Answered, write.0, Instant::now());
    }

    /// Writes all records to a file, one per line: the stage, the log index, and the time in
    /// nanoseconds since 1970. These times are comparable between the processes of one machine.
    pub fn write(path: &Path) -> io::Result<()> {
        let marks = std::mem::take(&mut *MARKS.lock());
        let (now, today) = (Instant::now(), SystemTime::now());
        let today = today.duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
        let mut file = io::BufWriter::new(std::fs::File::create(path)?);
        for (stage, index, at) in marks {
            let nanos = today.saturating_sub(now.saturating_duration_since(at)).as_nanos();
            writeln!(file, "{stage:?} {index} {nanos}")?;
        }
        file.flush()
    }
}

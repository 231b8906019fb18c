//! Finds threads that escape the scheduler of virtual time, by asking Linux's `/proc` about them.
//!
//! The watchdog looks at a thread's state and processor time, and not at the real time that has
//! passed. So a busy machine, on which a thread waits long for a processor, fails no test.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

/// The time between two looks at the thread that has the turn.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A thread has escaped once it was found asleep this many times more often than awake.
const ASLEEP_LOOKS_MAX: u32 = 20;
/// A thread is in an endless loop once it has computed for this many hundredths of a second
/// without a call of the runtime.
const COMPUTING_TICKS_MAX: u64 = 500;
/// Without `/proc`, a thread has escaped after this many looks without a call of the runtime.
const BLIND_LOOKS_MAX: u32 = 100;

/// The id of a thread where the system tells none.
const UNKNOWN: u64 = u64::MAX;
/// The positions of user time and system time in a `stat` file, counted from the state.
const TIME_FIELDS: [usize; 2] = [11, 12];

/// How a thread has escaped.
pub(super) enum Escape {
    Sleeps,
    Computes,
}

/// What the looks so far have found.
#[derive(Default)]
pub(super) struct Watchdog {
    asleep_looks: u32,
    steps: u64,
    looks_since_step: u32,
    ticks_at_step: Option<u64>,
}

impl Watchdog {
    /// Looks at the thread that has the turn. `turn` tells that thread's id, and `steps` counts
    /// the calls of the runtime.
    pub(super) fn look(&mut self, turn: impl Fn() -> Option<u64>, steps: u64) -> Option<Escape> {
        if steps != self.steps {
            *self = Self { asleep_looks: self.asleep_looks, steps, ..Self::default() };
        }
        let thread = turn()?;
        self.looks_since_step += 1;
        let Some((is_asleep, ticks)) = status(thread) else {
            return (self.looks_since_step > BLIND_LOOKS_MAX).then_some(Escape::Sleeps);
        };

        // A thread that has passed the turn on meanwhile is asleep for a good reason.
        if is_asleep && turn() == Some(thread) {
            self.asleep_looks += 1;
        } else {
            self.asleep_looks = self.asleep_looks.saturating_sub(1);
        }
        if self.asleep_looks >= ASLEEP_LOOKS_MAX {
            return Some(Escape::Sleeps);
        }
        let computed = ticks.saturating_sub(*self.ticks_at_step.get_or_insert(ticks));
        (computed >= COMPUTING_TICKS_MAX).then_some(Escape::Computes)
    }
}

/// Whether `thread` sleeps, and its processor time.
fn status(thread: u64) -> Option<(bool, u64)> {
    let stat = fs::read_to_string(format!("/proc/self/task/{thread}/stat")).ok()?;
    // The thread's name is in parentheses, and may contain any character.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = TIME_FIELDS.iter().map(|&field| fields.get(field)?.parse::<u64>().ok());
    Some((*fields.first()? == "S", ticks.sum::<Option<u64>>()?))
}

/// The system's id of the calling thread; never 0.
pub(super) fn own_thread_id() -> u64 {
    let path = fs::read_link("/proc/thread-self").ok();
    path.and_then(|path| path.file_name()?.to_str()?.parse().ok()).unwrap_or(UNKNOWN)
}

/// Counts the threads that are called `name` and are not among `known`. A thread without a name
/// has that of its parent, so these were spawned by the known threads, past the runtime.
pub(super) fn count_strays(name: &str, known: &BTreeSet<u64>) -> usize {
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return 0 };
    let is_stray = |thread: &fs::DirEntry| {
        let id = thread.file_name().to_str().and_then(|id| id.parse().ok());
        let comm = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        comm.trim_end() == name && id.is_some_and(|id| !known.contains(&id))
    };
    threads.flatten().filter(is_stray).count()
}

//! Detects a thread that *escapes* the virtual-time scheduler: it blocks in the standard library,
//! or computes for ever, and so never lets another thread run. The watchdog polls Linux's `/proc`
//! for that.
//!
//! The watchdog looks at a thread's state and processor time, and not at the real time that has
//! passed. So a busy machine, on which a thread waits long for a processor, fails no test.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

/// The interval at which the watchdog polls the running thread.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The watchdog counts the polls that find the running thread asleep in the kernel, minus the polls
/// that find it awake. When that count reaches this limit, the thread is considered blocked outside
/// the scheduler.
const ASLEEP_LOOKS_MAX: u32 = 20;
/// A thread is in an endless loop once it has computed for this many hundredths of a second
/// without a call of the runtime.
const COMPUTING_TICKS_MAX: u64 = 500;
/// Without `/proc`, a thread has escaped after this many polls without a call of the runtime.
const BLIND_LOOKS_MAX: u32 = 100;

/// The id of a thread if the operating system does not report one.
const UNKNOWN: u64 = u64::MAX;
/// The positions of user time and system time among the fields of a thread's `stat` file in
/// `/proc`, counted from the field with the thread's state.
const TIME_FIELDS: [usize; 2] = [11, 12];

/// How a thread has escaped.
pub(super) enum Escape {
    Sleeps,
    Computes,
}

/// The results of the polls so far.
#[derive(Default)]
pub(super) struct Watchdog {
    asleep_looks: u32,
    steps: u64,
    looks_since_step: u32,
    ticks_at_step: Option<u64>,
}

impl Watchdog {
    /// Checks once whether the thread that the scheduler is currently running has escaped. `turn`
    /// returns that thread's id, and `steps` is the number of calls into the runtime so far.
    pub(super) fn look(&mut self, turn: impl Fn() -> Option<u64>, steps: u64) -> Option<Escape> {
        if steps != self.steps {
            *self = Self { asleep_looks: self.asleep_looks, steps, ..Self::default() };
        }
        let thread = turn()?;
        self.looks_since_step += 1;
        let Some((is_asleep, ticks)) = status(thread) else {
            return (self.looks_since_step > BLIND_LOOKS_MAX).then_some(Escape::Sleeps);
        };

        // Check again that the thread is still the scheduled one. If it has yielded to another
        // thread in the meantime, it is expected to be asleep.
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

/// Counts the threads that the code under test has spawned with `std::thread` instead of `rt`. An
/// unnamed thread inherits its parent's name. So these are the threads that have the run's thread
/// `name`, but whose ids are not among `known`.
pub(super) fn count_strays(name: &str, known: &BTreeSet<u64>) -> usize {
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return 0 };
    let is_stray = |thread: &fs::DirEntry| {
        let id = thread.file_name().to_str().and_then(|id| id.parse().ok());
        let comm = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        comm.trim_end() == name && id.is_some_and(|id| !known.contains(&id))
    };
    threads.flatten().filter(is_stray).count()
}

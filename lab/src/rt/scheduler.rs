//! Decides which thread runs next in virtual time, and advances the clock. Nothing here blocks.
//!
//! A *turn* is the time during which one thread runs, until it waits or is preempted. A *step* is
//! one call into the runtime.

use std::collections::BTreeMap;
use std::time::Duration;

/// The chance, as 1 in this number, that a thread yields to the other ready threads before it
/// acquires a lock.
const YIELD_ONE_IN: u64 = 4;
/// The chance, as 1 in this number, that a server's thread sleeps briefly before it acquires a
/// lock. Computation takes no virtual time. So without these pauses, no message could ever arrive
/// between two critical sections of a thread.
const PAUSE_ONE_IN: u64 = 64;
const PAUSE_MICROS_MAX: u64 = 1000;
/// The scheduler stops injecting pauses once the threads have made this many runtime calls without
/// any sleep or time-out expiring. The end of an injected pause does not count as one. Pauses
/// advance the clock, so they would otherwise hide a busy loop.
const STEPS_WITH_PAUSES: u64 = 1000;
/// If the threads make this many runtime calls without any sleep or time-out expiring, the run
/// fails as a busy loop.
const STEPS_MAX: u64 = 200_000;

/// The number of turns that the *early fingerprint* covers. That fingerprint is a hash of a run's
/// first scheduling decisions. Repeating so few turns is cheap, so every test repeats them and
/// compares the hashes, to check that the run is deterministic.
const BEGINNING_TURNS: u64 = 4000;

/// A deadline, and a serial number that orders equal deadlines.
type TimerKey = (Duration, u64);

/// What a thread does before it takes a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    None,
    Yield,
    Pause(Duration),
}

/// The threads that are ready, and those that wait. A thread is named by its id.
pub(super) struct Scheduler {
    pub(super) random: fastrand::Rng,
    pub(super) clock: Duration,
    /// A hash of all scheduling decisions so far. Two identical runs have the same fingerprint.
    pub(super) fingerprint: u64,
    /// The fingerprint after [`BEGINNING_TURNS`] turns.
    pub(super) early_fingerprint: Option<u64>,
    turns: u64,
    ready: Vec<u64>,
    waiting: BTreeMap<u64, Option<TimerKey>>,
    /// The pending timers, by deadline. Each has the id of the waiting thread, and a flag that is
    /// `true` for a pause that the scheduler has injected, and `false` for the thread's own
    /// time-out.
    timers: BTreeMap<TimerKey, (u64, bool)>,
    timers_made: u64,
    steps_since_timeout: u64,
}

impl Scheduler {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: fastrand::Rng::with_seed(seed),
            clock: Duration::ZERO,
            fingerprint: 0,
            early_fingerprint: None,
            turns: 0,
            ready: Vec::new(),
            waiting: BTreeMap::new(),
            timers: BTreeMap::new(),
            timers_made: 0,
            steps_since_timeout: 0,
        }
    }

    pub(super) fn add_ready(&mut self, thread: u64) {
        self.ready.push(thread);
    }

    /// Lets `thread` wait until it is woken, or until `deadline`.
    pub(super) fn add_waiting(&mut self, thread: u64, deadline: Option<Duration>) {
        let timer = deadline.map(|deadline| self.add_timer(thread, deadline, false));
        self.waiting.insert(thread, timer);
    }

    pub(super) fn add_paused(&mut self, thread: u64, pause: Duration) {
        let timer = self.add_timer(thread, self.clock + pause, true);
        self.waiting.insert(thread, Some(timer));
    }

    fn add_timer(&mut self, thread: u64, deadline: Duration, is_pause: bool) -> TimerKey {
        self.timers_made += 1;
        let key = (deadline, self.timers_made);
        self.timers.insert(key, (thread, is_pause));
        key
    }

    /// Makes `thread` ready, if it waits.
    pub(super) fn wake(&mut self, thread: u64) {
        let Some(timer) = self.waiting.remove(&thread) else { return };
        if let Some(timer) = timer {
            self.timers.remove(&timer);
        }
        self.ready.push(thread);
    }

    pub(super) fn all_wait(&self) -> bool {
        self.ready.is_empty()
    }

    /// Takes a random ready thread, or else the thread with the earliest deadline. `None` if all
    /// threads wait for ever.
    pub(super) fn take_next(&mut self) -> Option<u64> {
        if self.ready.is_empty() {
            let ((deadline, _), (thread, is_pause)) = self.timers.pop_first()?;
            self.clock = self.clock.max(deadline);
            if !is_pause {
                self.steps_since_timeout = 0;
            }
            self.wake(thread);
        }
        let chosen = self.random.u64(..self.ready.len() as u64);
        let thread = self.ready.swap_remove(chosen as usize);
        self.digest(thread ^ self.clock.as_nanos() as u64);
        self.turns += 1;
        if self.turns == BEGINNING_TURNS {
            self.early_fingerprint = Some(self.fingerprint);
        }
        Some(thread)
    }

    /// Counts a call of the runtime. Returns `false` if the threads are in a busy loop.
    pub(super) fn count_step(&mut self) -> bool {
        self.steps_since_timeout += 1;
        self.steps_since_timeout < STEPS_MAX
    }

    /// Chooses at random whether a thread yields or pauses before it takes a lock.
    pub(super) fn draw_delay(&mut self, may_pause: bool) -> Delay {
        let may_pause = may_pause && self.steps_since_timeout < STEPS_WITH_PAUSES;
        if may_pause && self.random.u64(..PAUSE_ONE_IN) == 0 {
            Delay::Pause(Duration::from_micros(self.random.u64(1..=PAUSE_MICROS_MAX)))
        } else if !self.ready.is_empty() && self.random.u64(..YIELD_ONE_IN) == 0 {
            Delay::Yield
        } else {
            Delay::None
        }
    }

    /// Adds a number to the fingerprint.
    pub(super) fn digest(&mut self, number: u64) {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        self.fingerprint = (self.fingerprint.rotate_left(23) ^ number).wrapping_mul(ODD);
    }
}

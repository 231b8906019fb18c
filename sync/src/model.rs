//! Explores thread interleavings. A *schedule* is one order in which the threads take their steps, and an *execution*
//! is one run of a test under one schedule. This module runs a test body under many schedules. On a failure it prints
//! the schedule, so that the failure can be replayed.
//!
//! Half of the schedules are random. The other half use PCT (probabilistic concurrency testing), which gives the
//! threads random priorities and changes them at a few random points. PCT finds any bug that needs only a few
//! preemptions, with a known minimum probability.
//!
//! Time is simulated. In half of the random schedules and half of the PCT schedules, time passes only when no thread
//! can run. In the others, a deadline may expire at any moment (it *comes early*). A lost wake-up shows as a deadlock
//! if the thread waits without a deadline. If it waits with one, the lost wake-up shows as [`elapsed`] time.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use shuttle::scheduler::{PctScheduler, RandomScheduler, ReplayScheduler, Scheduler};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

use crate::clock;
use crate::scheduler::{TimeLast, take_executions};

/// The environment variable that sets how many schedules each test runs. A hundred thousand are feasible.
pub const SCHEDULES_VARIABLE: &str = "OARLOCK_SCHEDULES";
/// The environment variable for a schedule to replay, as a failure printed it.
pub const REPLAY_VARIABLE: &str = "OARLOCK_REPLAY";
/// The prefix of a schedule in which deadlines came early.
const EARLY_PREFIX: &str = "early:";
/// The environment variable for another seed, which gives other schedules.
pub const SEED_VARIABLE: &str = "OARLOCK_SCHEDULES_SEED";

/// How many preemptions PCT looks for.
const PCT_DEPTH: usize = 3;
/// How many deadlines may come early in one execution.
const EARLY_MAX: usize = 12;
/// The step limit of an execution. Only a livelock reaches it.
const STEPS_MAX: usize = 200_000;

thread_local! {
    static PLANTED: Cell<Option<&'static str>> = const { Cell::new(None) };
    static EARLY: Cell<bool> = const { Cell::new(false) };
}

/// Whether the deliberate bug (mutant) with this description is active.
pub fn planted(mistake: &str) -> bool {
    PLANTED.get() == Some(mistake)
}

/// The simulated time that has passed in this execution. Unless deadlines come early, it advances only when no thread
/// can run.
pub fn elapsed() -> Duration {
    clock::elapsed()
}

/// Whether, in this execution, a deadline may expire while some thread can still run.
pub fn deadlines_come_early() -> bool {
    EARLY.get()
}

/// Yields to another thread, as a system call might.
pub fn pause() {
    shuttle::thread::yield_now();
}

/// Runs `body` once for each of `schedules` different thread schedules. `OARLOCK_SCHEDULES` overrides that number, and
/// `OARLOCK_REPLAY` selects a single schedule. At the first failure, this prints how to replay the schedule, and
/// resumes the panic of `body`.
pub fn explore(schedules: usize, body: impl Fn() + Send + Sync + 'static) {
    on_new_thread(move || explore_here(schedules, &Arc::new(body)));
}

/// Runs `job` on a new thread, because a thread cannot run another execution after a failed one.
#[expect(clippy::disallowed_methods, reason = "this thread runs the scheduler, not under it")]
fn on_new_thread<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    std::thread::spawn(job).join().unwrap_or_else(|panic| resume_unwind(panic))
}

fn explore_here<F: Fn() + Send + Sync + 'static>(schedules: usize, body: &Arc<F>) {
    if let Ok(schedule) = std::env::var(REPLAY_VARIABLE) {
        let early = schedule.strip_prefix(EARLY_PREFIX);
        EARLY.set(early.is_some());
        let schedule: String = early.unwrap_or(&schedule).split_whitespace().collect();
        run(ReplayScheduler::new_from_encoded(&schedule), FailurePersistence::None, body);
        return;
    }

    let schedules = number(SCHEDULES_VARIABLE).map_or(schedules, |n| n as usize);
    for kind in KINDS {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            run_kind(kind, schedules.div_ceil(KINDS.len()), FailurePersistence::Print, body);
        }));
        if let Err(panic) = outcome {
            let prefix = if EARLY.get() { EARLY_PREFIX } else { "" };
            eprintln!(
                "to replay: this test alone, with {REPLAY_VARIABLE}='{prefix}<the schedule>'"
            );
            resume_unwind(panic);
        }
    }
    eprintln!("{} schedules", take_executions());
}

/// How a mutant was detected.
#[derive(Clone, Debug)]
pub struct Found {
    /// How many schedules it took.
    pub schedules: usize,
    /// The failure's message.
    pub message: String,
}

/// Checks that a test detects a deliberate bug (mutant). Activates the bug with the description `mistake`, and runs
/// `body` under different schedules until one fails. Returns `None` if there is no failure within `schedules`
/// schedules.
pub fn find(
    mistake: &'static str,
    schedules: usize,
    body: impl Fn() + Send + Sync + 'static,
) -> Option<Found> {
    on_new_thread(move || find_here(mistake, schedules, &Arc::new(body)))
}

fn find_here<F: Fn() + Send + Sync + 'static>(
    mistake: &'static str,
    schedules: usize,
    body: &Arc<F>,
) -> Option<Found> {
    PLANTED.set(Some(mistake));
    let mut tried = 0;

    // Alternate between the kinds of schedule in `KINDS`, running a few schedules of one kind at a time, so that each
    // kind is tried early.
    let mut found = None;
    let mut turn = 0;
    while tried < schedules && found.is_none() {
        let kind = Kind { turn: turn / KINDS.len() as u64, ..KINDS[turn as usize % KINDS.len()] };
        let count = 8 << (turn / 8).min(6);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            run_kind(kind, count, FailurePersistence::None, body);
        }));
        tried += take_executions();
        found = outcome.err().map(|panic| Found { schedules: tried, message: text_of(&*panic) });
        turn += 1;
    }
    found
}

#[derive(Clone, Copy)]
struct Kind {
    is_pct: bool,
    early_max: usize,
    turn: u64,
}

const KINDS: [Kind; 4] = [
    Kind { is_pct: false, early_max: 0, turn: 0 },
    Kind { is_pct: true, early_max: 0, turn: 0 },
    Kind { is_pct: false, early_max: EARLY_MAX, turn: 0 },
    Kind { is_pct: true, early_max: EARLY_MAX, turn: 0 },
];

fn run_kind<F: Fn() + Send + Sync + 'static>(
    kind: Kind,
    count: usize,
    failures: FailurePersistence,
    body: &Arc<F>,
) {
    EARLY.set(kind.early_max > 0);
    let seed = number(SEED_VARIABLE).unwrap_or(1).wrapping_mul(1000) + kind.turn;
    if kind.is_pct {
        let inner = PctScheduler::new_from_seed(seed, PCT_DEPTH, count);
        run(TimeLast::new(inner, kind.early_max, seed), failures, body);
    } else {
        let inner = RandomScheduler::new_from_seed(seed, count);
        run(TimeLast::new(inner, kind.early_max, seed), failures, body);
    }
}

fn run<F: Fn() + Send + Sync + 'static>(
    scheduler: impl Scheduler + 'static,
    failures: FailurePersistence,
    body: &Arc<F>,
) {
    let mut config = Config::new();
    config.stack_size = 256 << 10;
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    config.failure_persistence = failures;
    config.ungraceful_shutdown_config.immediately_return_on_panic = true;
    let body = Arc::clone(body);
    Runner::new(scheduler, config).run(move || {
        let clock = clock::start();
        body();
        clock::end(clock);
    });
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text:?} is not a number")))
}

fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned()
}

#[cfg(test)]
mod interleavings;

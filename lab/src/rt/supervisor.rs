//! Executes one run: starts the test's thread, watches for panics and for threads that block or
//! loop outside the scheduler, and collects the outcome.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{self, AssertUnwindSafe, Location, PanicHookInfo};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Once, PoisonError};
use std::time::Duration;

use super::current::Current;
use super::recorder::Recorder;
use super::task::short;
use super::watchdog::{self, Escape, POLL_INTERVAL, Watchdog};
use super::world::{IS_INSPECTING, Settings, TEST_MAX, World};
use crate::record::Failure;

/// How long the supervisor waits for the threads of a finished run to unwind. It abandons the
/// threads that take longer.
const UNWIND_MAX: Duration = Duration::from_secs(1);

/// The result of a run.
pub(crate) struct Outcome {
    pub(crate) failure: Option<Failure>,
    pub(crate) recorder: Recorder,
    /// A hash of the scheduling decisions, which is equal for two identical runs. `None` if the run
    /// depended on real time.
    pub(crate) fingerprint: Option<u64>,
    /// Like `fingerprint`, but covers only the beginning of the run.
    pub(crate) early_fingerprint: Option<u64>,
}

/// Runs `test` in a thread of a new run, until it returns or the run fails.
pub(crate) fn supervise(settings: Settings, test: impl FnOnce() + Send + 'static) -> Outcome {
    install_panic_hook();
    let world = World::new(settings);
    let ender = Arc::clone(&world);
    let body = move || {
        // If the test panics, the panic hook has already failed the run, and the failure below is
        // ignored. The only other reason for this thread to unwind is that it has joined a thread
        // of a crashed server.
        let unwound = panic::catch_unwind(AssertUnwindSafe(test)).err();
        ender.end(unwound.map(|_| Failure::new("the test joined a thread of a crashed server")));
    };
    world.add_task(Location::caller(), None, Duration::ZERO, Some(Box::new(body)));
    world.begin();
    let has_escaped = watch(&world);

    let unwinding = world.state.lock();
    let waited =
        world.ended.wait_timeout_while(unwinding, UNWIND_MAX, |state| !state.tasks.is_empty());
    let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
    let mut failure = state.failure.take();
    let mut is_repeatable = !world.settings.is_real_time && !has_escaped;
    if let Some(failure) = &mut failure
        && is_repeatable
        && state.tasks.is_empty()
        && watchdog::count_strays(&world.name, &state.thread_ids) > 0
    {
        is_repeatable = false;
        failure.message += "\nA thread was started with `std::thread`, so it runs in real time. Start every \
             thread with `rt::spawn`.";
    }
    let fingerprint = is_repeatable.then_some(state.scheduler.fingerprint);
    let early_fingerprint =
        fingerprint.map(|last| state.scheduler.early_fingerprint.unwrap_or(last));
    Outcome {
        failure,
        recorder: std::mem::take(&mut state.recorder),
        fingerprint,
        early_fingerprint,
    }
}

/// Waits until the run is over. Returns `true` if the run ended because a thread blocked or looped
/// outside the scheduler's control.
fn watch(world: &Arc<World>) -> bool {
    let mut watchdog = Watchdog::default();
    loop {
        let waited =
            world.ended.wait_timeout_while(world.state.lock(), POLL_INTERVAL, |_| !world.is_over());
        let now = world.time(&waited.unwrap_or_else(PoisonError::into_inner).0);
        if world.is_over() {
            return false;
        }
        if world.settings.is_real_time {
            if now > TEST_MAX {
                world.fail_as_hung(&format!("the test is not done after {TEST_MAX:?}"));
            }
            continue;
        }
        let turn = || Some(world.turn.load(SeqCst)).filter(|&thread| thread != 0);
        if let Some(escape) = watchdog.look(turn, world.steps.load(SeqCst)) {
            fail_as_escaped(world, &escape);
            return true;
        }
    }
}

fn fail_as_escaped(world: &Arc<World>, escape: &Escape) {
    let state = world.state.lock();
    let task = state.tasks.get(&state.running).cloned();
    drop(state);
    let (what, advice) = match escape {
        Escape::Sleeps => (
            "sleeps or waits outside the runtime",
            "Use the sleep, the locks and the channels of `rt`, not those of `std`.",
        ),
        Escape::Computes => {
            ("computes without end", "Virtual time stands still until the thread sleeps or waits.")
        }
    };
    let servers = task.iter().filter_map(|task| task.server()).collect();
    let message = match task {
        Some(task) => {
            let seen = short(task.state.lock().last_seen);
            format!("{task} {what}, after {seen}\n{advice}")
        }
        None => format!("`inspect` {what}\n{advice}"),
    };
    world.end(Some(Failure { servers, ..Failure::new(message) }));
}

/// Makes a panic in a thread of a run fail that run, before the thread unwinds. Other threads
/// panic as usual.
fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let current = Current::get();
            if current.world.is_none() {
                return usual(panic);
            }
            // Ignore panics in a crashed server. Its threads unwind one by one, so a thread may
            // panic because another thread has already dropped the other side of a channel.
            let is_crashed = current.task.process().is_some_and(|process| process.is_crashed());
            if !is_crashed || IS_INSPECTING.get() {
                current.fail(describe(&current, panic));
            }
        }));
    });
}

fn describe(current: &Current, panic: &PanicHookInfo<'_>) -> String {
    let payload = panic.payload();
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or(payload.downcast_ref::<&str>().copied()).unwrap_or("a panic");
    let line = panic.location().map_or_else(|| "an unknown line".to_owned(), short);
    let thread =
        if IS_INSPECTING.get() { "`inspect`".to_owned() } else { current.task.to_string() };

    let backtrace = super::current::unwatched(|| {
        let backtrace = Backtrace::capture();
        (backtrace.status() == BacktraceStatus::Captured).then(|| format!("\n{backtrace}"))
    });
    format!("{text}\n  at {line}, in {thread}{}", backtrace.unwrap_or_default())
}

//! Spawns and joins threads. Also runs code as part of a server's simulated process, and crashes
//! such a process.

use std::panic::{self, AssertUnwindSafe, Location};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use super::current::Current;
use super::monitor::Monitor;
use super::task::{Ended, Line, Process, Wait};
use super::time::sleep;

const SPAWN_FAILED: &str = "cannot spawn a thread; check the limit on threads";

/// The result of a thread, once it has ended.
type Outcome<T> = Arc<Monitor<Option<thread::Result<T>>>>;

/// A thread that can be joined. Dropping the handle lets the thread run on.
pub struct JoinHandle<T>(Outcome<T>);

impl<T> JoinHandle<T> {
    /// Waits for the thread's end, and returns its result.
    #[track_caller]
    pub fn join(self) -> T {
        let outcome = self.0.wait(Wait::new("joins a thread"), Option::take);
        outcome.unwrap_or_else(|payload| panic::resume_unwind(payload))
    }

    /// Whether the thread has ended.
    pub fn is_finished(&self) -> bool {
        self.0.peek(|outcome| outcome.is_some())
    }
}

/// Wraps `body` for a new thread. Returns the join handle, and the closure that the thread must
/// run. The closure returns `true` if `body` returned normally, and `false` if it unwound.
fn prepare<T>(body: impl FnOnce() -> T) -> (JoinHandle<T>, impl FnOnce() -> bool) {
    let outcome: Outcome<T> = Arc::new(Monitor::new(None));
    let handle = JoinHandle(Arc::clone(&outcome));
    let code = move || {
        let result = panic::catch_unwind(AssertUnwindSafe(|| {
            Current::get().unwind_if_stopped();
            body()
        }));
        let has_returned = result.is_ok();
        outcome.change(|outcome| *outcome = Some(result));
        // If the handle is gone, this drops the result, which may unwind too.
        drop(panic::catch_unwind(AssertUnwindSafe(|| drop(outcome))));
        has_returned
    };
    (handle, code)
}

/// Starts a thread. It belongs to the same server as the calling thread.
#[track_caller]
pub fn spawn<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let at = Location::caller();
    let current = Current::get();
    current.step(at);
    let (handle, code) = prepare(body);
    start(&current, at, Box::new(move || _ = code()));
    handle
}

/// Starts a thread that runs `code`. The closure is boxed so that the standard library's large
/// generic `spawn` is compiled only once, and not for each closure in the suites and in a student's
/// crate.
fn start(current: &Current, at: Line, code: Box<dyn FnOnce() + Send>) {
    match &current.world {
        Some(world) => _ = world.add_task(at, current.task.process(), Duration::ZERO, Some(code)),
        None => _ = thread::spawn(code),
    }
}

/// Starts a thread of the harness, which belongs to no server and begins after `delay`.
#[track_caller]
pub(crate) fn spawn_after(delay: Duration, body: impl FnOnce() + Send + 'static) {
    let world = Current::get().world.expect("the simulated network is used only within a run");
    // In virtual time the scheduler delays the thread's start, which saves a context switch.
    let is_real_time = world.settings.is_real_time;
    let (_, code) = prepare(move || {
        if is_real_time {
            sleep(delay);
        }
        body();
    });
    world.add_task(Location::caller(), None, delay, Some(Box::new(move || _ = code())));
}

/// Spawns threads that may borrow from the caller of [`scope`].
pub struct Scope<'scope, 'env> {
    inner: &'scope thread::Scope<'scope, 'env>,
    children: Arc<Monitor<Children>>,
}

#[derive(Default)]
struct Children {
    running: usize,
    has_unwound: bool,
}

impl<'scope> Scope<'scope, '_> {
    /// Starts a thread, which ends before the scope does.
    #[track_caller]
    pub fn spawn<T: Send + 'scope>(
        &self,
        body: impl FnOnce() -> T + Send + 'scope,
    ) -> JoinHandle<T> {
        let at = Location::caller();
        let current = Current::get();
        current.step(at);
        let (handle, code) = prepare(body);
        self.start(current, at, Box::new(code));
        handle
    }

    /// Takes boxed code, for the same reason as [`start`].
    fn start(&self, current: Current, at: Line, code: Box<dyn FnOnce() -> bool + Send + 'scope>) {
        let children = Arc::clone(&self.children);
        children.peek(|children| children.running += 1);
        let code = move || {
            let has_returned = code();
            children.change(|children| {
                children.running -= 1;
                children.has_unwound |= !has_returned;
            });
        };

        if let Some(world) = current.world {
            let task = world.add_task(at, current.task.process(), Duration::ZERO, None);
            let builder = world.builder();
            builder
                .spawn_scoped(self.inner, move || world.run_scoped(&task, code))
                .expect(SPAWN_FAILED);
        } else {
            self.inner.spawn(code);
        }
    }
}

/// Runs `body`, which can spawn threads that borrow, and waits for all those threads.
#[track_caller]
pub fn scope<'env, T>(body: impl for<'scope> FnOnce(&Scope<'scope, 'env>) -> T) -> T {
    let wait = Wait::new("waits for the threads of a scope");
    let current = Current::get();
    let children = Arc::new(Monitor::new(Children::default()));
    let (result, has_unwound) = thread::scope(|inner| {
        let scope = Scope { inner, children: Arc::clone(&children) };
        let result = panic::catch_unwind(AssertUnwindSafe(|| body(&scope)));

        // Wait for the children here, through the runtime. The standard library's scope would block
        // this thread without letting the scheduler run another one, so the children could never
        // finish.
        current.task.state.lock().is_shielded = true;
        let has_unwound =
            children.wait(wait, |children| (children.running == 0).then_some(children.has_unwound));
        current.task.state.lock().is_shielded = false;
        (result, has_unwound)
    });
    let value = result.unwrap_or_else(|payload| panic::resume_unwind(payload));
    current.unwind_if_stopped();
    assert!(!has_unwound, "a thread of the scope has panicked");
    value
}

/// Runs `body` on the calling thread, which belongs to the server's `process` for that time.
/// Returns `None` if the process crashes before `body` returns.
pub(crate) fn enter<T>(process: &Arc<Process>, body: impl FnOnce() -> T) -> Option<T> {
    let current = Current::get();
    let outer = current.task.state.lock().process.replace(Arc::clone(process));
    let result = panic::catch_unwind(AssertUnwindSafe(|| {
        current.unwind_if_stopped();
        body()
    }));
    {
        let mut state = current.task.state.lock();
        state.process = outer;
        state.wait = None;
    }
    match result {
        Ok(value) => (!process.is_crashed()).then_some(value),
        Err(_) if process.is_crashed() => {
            current.unwind_if_stopped();
            None
        }
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// Ends the threads of `process`: each unwinds in its present or next call of the runtime.
pub(crate) fn crash(process: &Arc<Process>) {
    process.is_crashed.store(true, SeqCst);
    wake_all(process);
}

/// Sets the clock of `process` forward, so that its time-outs come sooner than those of others.
pub(crate) fn advance_clock(process: &Arc<Process>, by: Duration) {
    *process.clock_lead.lock() += by;
    wake_all(process);
}

fn wake_all(process: &Arc<Process>) {
    let Some(world) = Current::get().world else { return };
    let tasks: Vec<_> = world.state.lock().tasks.values().cloned().collect();
    for task in tasks {
        if task.process().is_some_and(|other| Arc::ptr_eq(&other, process)) {
            world.wake(&task);
        }
    }
}

/// Calls a server's `inspect` from the inspector; `None` if a thread holds a lock that it needs.
pub(crate) fn try_inspect<T>(inspect: impl FnOnce() -> T) -> Option<T> {
    match panic::catch_unwind(AssertUnwindSafe(inspect)) {
        Ok(value) => Some(value),
        Err(payload) if payload.is::<Ended>() => None,
        Err(payload) => panic::resume_unwind(payload),
    }
}

//! The calling thread's access to its *run*, which is one execution of a test. Through this module
//! a thread enters the runtime, blocks, fails the run, and records events.
//!
//! A thread may also belong to no run. The runtime then works in real time, and detects no hangs or
//! deadlocks.

use std::cell::Cell;
use std::fmt;
use std::panic::{self, Location};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use super::recorder::Message;
use super::scheduler::Delay;
use super::task::{Ended, Line, Task, Wait, Window, short};
use super::world::{CURRENT, IS_INSPECTING, World};
use crate::record::{Failure, Kind};

/// The calling thread, and its run.
#[derive(Clone)]
pub(super) struct Current {
    pub(super) task: Arc<Task>,
    pub(super) world: Option<Arc<World>>,
}

impl Current {
    /// The calling thread. A thread that the runtime has not spawned belongs to no run.
    pub(super) fn get() -> Self {
        static NEXT_FOREIGN_ID: AtomicU64 = AtomicU64::new(u64::MAX);
        let foreign_thread = || {
            let task = Task::new(NEXT_FOREIGN_ID.fetch_sub(1, SeqCst), Location::caller(), None);
            task.state.lock().thread = Some(thread::current());
            (task, None)
        };
        let known =
            CURRENT.try_with(|known| known.borrow_mut().get_or_insert_with(foreign_thread).clone());
        let (task, world) = known.unwrap_or_else(|_| foreign_thread());
        Self { task, world }
    }

    /// The time since the run began, by the clock of the thread's simulated process. A test can set
    /// that clock ahead of the run's clock.
    pub(super) fn time(&self) -> Duration {
        self.run_time() + self.task.clock_lead()
    }

    fn run_time(&self) -> Duration {
        static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
        self.world.as_ref().map_or_else(|| BEGAN.elapsed(), |world| world.time(&world.state.lock()))
    }

    /// Unwinds the thread if its server has crashed or its run is over.
    pub(super) fn unwind_if_stopped(&self) {
        let state = self.task.state.lock();
        let mut is_stopped = self.world.as_ref().is_some_and(|world| world.is_over());
        if let Some(process) = &state.process {
            process.has_run.store(true, SeqCst);
            is_stopped |= process.is_crashed();
        }
        if is_stopped && !state.is_shielded && !thread::panicking() {
            drop(state);
            panic::resume_unwind(Box::new(Ended));
        }
    }

    /// Must be called at the start of each call into the runtime, with the caller's line `at`.
    /// Detects busy loops, and unwinds the thread if its server has crashed or its run is over.
    pub(super) fn step(&self, at: Line) {
        if IS_INSPECTING.get() {
            return;
        }
        self.task.state.lock().last_seen = at;
        if let Some(world) = self.world.as_ref().filter(|world| world.has_turns()) {
            world.steps.fetch_add(1, SeqCst);
            let makes_progress = world.state.lock().scheduler.count_step();
            if !makes_progress {
                self.fail(format!(
                    "a busy loop: {} passes {} again and again, and no time goes by\nA loop must \
                     sleep, or wait for a condition variable or a channel, and a deadline that it \
                     waits for must be in the future.",
                    self.task,
                    short(at)
                ));
            }
        }
        self.unwind_if_stopped();
    }

    /// Sometimes lets other threads run first, as the operating system's scheduler would.
    pub(super) fn preempt(&self) {
        let Some(world) = self.world.as_ref().filter(|_| !IS_INSPECTING.get()) else { return };
        let may_pause = self.pass_window();
        let mut state = world.state.lock();
        if !world.has_turns() {
            return;
        }
        match state.scheduler.draw_delay(may_pause) {
            Delay::None => return,
            Delay::Yield => state.scheduler.add_ready(self.task.id),
            Delay::Pause(pause) => state.scheduler.add_paused(self.task.id, pause),
        }
        drop(state);
        world.switch(&self.task);
        self.unwind_if_stopped();
    }

    /// Gives the test a chance to stall the thread at this point, that is, to pause it for a long
    /// time. Only a thread that belongs to a server and holds no lock can be stalled. Returns
    /// whether the thread meets those conditions.
    fn pass_window(&self) -> bool {
        let mut state = self.task.state.lock();
        let Some(process) = state.process.clone().filter(|_| state.locks_held == 0) else {
            return false;
        };
        let (at, round_began_at) = (state.last_seen, state.round_began_at);
        let passed = state.windows_passed.entry(at).or_default();
        let window =
            Window { spawned_at: self.task.spawned_at, at, round_began_at, passed: *passed };
        *passed = Window::PASSED_MAX.min(*passed + 1);
        drop(state);

        if let Some(hook) = process.window_hook.get() {
            hook.pass(process.server, window);
        }
        true
    }

    /// Ends the thread's current *round* of work, because it is about to sleep or to wait for a
    /// condition or a message. The points at which a test can stall the thread are counted from the
    /// start of each round (see [`Window`]).
    #[track_caller]
    pub(super) fn end_round(&self) {
        let mut state = self.task.state.lock();
        state.round_began_at = Location::caller();
        state.windows_passed.clear();
    }

    /// Waits until the thread is woken, or until `deadline`. It may return earlier.
    pub(super) fn block(&self, wait: Wait, deadline: Option<Duration>) {
        let now = self.run_time();
        let deadline = deadline.map(|deadline| deadline.saturating_sub(self.task.clock_lead()));
        self.task.state.lock().wait = Some((wait, now));
        let in_turns = self.world.as_ref().filter(|world| {
            let mut state = world.state.lock();
            let has_turns = world.has_turns();
            if has_turns {
                state.scheduler.add_waiting(self.task.id, deadline);
            }
            has_turns
        });
        match in_turns {
            Some(world) => world.switch(&self.task),
            None => self.task.park(deadline.map(|deadline| deadline.saturating_sub(now))),
        }
    }

    pub(super) fn wake(&self) {
        match &self.world {
            Some(world) => world.wake(&self.task),
            None => self.task.resume(),
        }
    }

    /// Fails the thread's run, if it has one, and attributes the failure to the thread's server.
    pub(super) fn fail(&self, message: String) {
        let servers = self.task.server().into_iter().collect();
        fail(Failure { servers, ..Failure::new(message) });
    }
}

/// Fails the calling thread's run at once. Does nothing if the thread has no run.
pub(crate) fn fail(failure: Failure) {
    if let Some(world) = Current::get().world {
        world.end(Some(failure));
    }
}

/// Like [`fail`], but in virtual time the peers are inspected first. If a peer has violated a rule
/// of the Raft paper, that violation is reported in place of `symptom`, because it is the cause.
pub(crate) fn fail_after_inspection(symptom: Failure) {
    match Current::get().world {
        Some(world) if world.has_turns() => _ = world.state.lock().symptom.get_or_insert(symptom),
        _ => fail(symptom),
    }
}

/// Whether the calling thread runs in virtual time.
pub fn is_virtual() -> bool {
    Current::get().world.is_some_and(|world| !world.settings.is_real_time)
}

/// Adds an event to the record of the calling thread's run.
pub(crate) fn record(kind: Kind, message: Option<&Message>) {
    let Some(world) = Current::get().world else { return };
    let mut state = world.state.lock();
    if world.is_over() {
        return;
    }
    if let Kind::Call { to, bytes, .. } = kind {
        state.scheduler.digest((bytes ^ to.rotate_right(8)) as u64);
    }
    let now = world.time(&state);
    state.recorder.push(now, kind, message);
}

/// The function behind [`trace!`](crate::trace). Outside a run, the line goes to the `log` crate.
pub fn trace(topic: &str, text: fmt::Arguments<'_>) {
    let current = Current::get();
    let Some(world) = &current.world else { return log::debug!(target: topic, "{text}") };
    let is_chosen = |chosen: &String| chosen == "ALL" || chosen.eq_ignore_ascii_case(topic);
    if world.settings.topics.iter().any(is_chosen) && !world.is_over() {
        eprintln!("{:06} {topic} {text}", current.run_time().as_micros() / 100);
    }
    let server = current.task.server();
    record(Kind::Log { server, topic: topic.to_owned(), text: text.to_string() }, None);
}

/// Prints a line of the harness, unless the run is quiet.
pub(crate) fn say(line: &str) {
    if !Current::get().world.is_some_and(|world| world.settings.is_quiet) {
        println!("{line}");
    }
}

/// Runs `compute`, a long computation of the harness, with the watchdog suspended. The watchdog
/// would otherwise report it as an infinite loop.
pub(crate) fn unwatched<T>(compute: impl FnOnce() -> T) -> T {
    let Some(world) = Current::get().world else { return compute() };
    world.turn.store(0, SeqCst);
    let result = compute();
    world.take_turn();
    result
}

/// Runs `body` without recording any events, so that they take no memory. If the thread belongs to
/// no run, this suppresses the output of the `log` crate instead.
pub(crate) fn unrecorded<T>(body: impl FnOnce() -> T) -> T {
    let Some(world) = Current::get().world else {
        let level = log::max_level();
        log::set_max_level(log::LevelFilter::Off);
        let result = body();
        log::set_max_level(level);
        return result;
    };
    world.state.lock().recorder.is_paused = true;
    let result = body();
    world.state.lock().recorder.is_paused = false;
    result
}

/// Registers `inspector`, which is called in virtual time whenever all threads of the run are
/// blocked.
pub(crate) fn set_inspector(inspector: impl Fn() + Send + Sync + 'static) {
    if let Some(world) = Current::get().world {
        world.state.lock().inspector = Some(Arc::new(inspector));
    }
}

/// Counts a line that the calling thread prints. A thread that keeps printing without calling the
/// runtime fails its run, and is stopped before the test framework has buffered gigabytes of its
/// output.
#[track_caller]
pub fn count_printed_line() {
    const LINES_MAX: u32 = 10_000;
    thread_local! {
        /// Two counters that detect endless printing. The first is the number of runtime calls in
        /// the run when this thread last printed. The second is the number of lines that the thread
        /// has printed since that number last changed.
        static PRINTED: Cell<(u64, u32)> = const { Cell::new((0, 0)) };
    }

    let current = Current::get();
    let Some(world) = current.world.as_ref().filter(|world| world.has_turns()) else { return };
    let steps = world.steps.load(SeqCst);
    let (steps_before, lines_before) = PRINTED.get();
    let lines = if steps == steps_before { lines_before + 1 } else { 1 };
    PRINTED.set((steps, lines));

    if lines > LINES_MAX {
        let at = short(Location::caller());
        current.fail(format!("{} prints without end at {at}, and never sleeps", current.task));
        current.unwind_if_stopped();
    }
}

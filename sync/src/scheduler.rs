//! The test scheduler, which picks the thread that runs next. It wraps one of `shuttle`'s
//! schedulers, but runs the *clock thread*, which advances simulated time, only when no other
//! thread can run. Optionally, it also runs the clock thread early a few times in each run of a
//! test, so that a deadline expires while other threads are still busy.

use std::cell::Cell;

use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};

use crate::random::SplitMix64;

thread_local! {
    static CLOCK: Cell<Option<TaskId>> = const { Cell::new(None) };
    static EXECUTIONS: Cell<usize> = const { Cell::new(0) };
}

/// Tells the scheduler which thread is the clock.
pub(crate) fn this_is_the_clock() {
    CLOCK.set(Some(shuttle::current::me()));
}

/// How many executions this thread has begun since it was last asked.
pub(crate) fn take_executions() -> usize {
    EXECUTIONS.take()
}

/// At each scheduling decision, the clock thread runs ahead of other runnable threads with a
/// probability of one in this many. That stops once it has done so `early_max` times.
const EARLY_ONE_IN: u64 = 12;

/// A scheduler that runs the clock thread last.
pub(crate) struct TimeLast<S> {
    inner: S,
    /// How often per execution time may pass although another thread can run.
    early_max: usize,
    early_left: usize,
    random: SplitMix64,
}

impl<S: Scheduler> TimeLast<S> {
    pub(crate) fn new(inner: S, early_max: usize, seed: u64) -> Self {
        Self { inner, early_max, early_left: 0, random: SplitMix64::new(seed) }
    }
}

impl<S: Scheduler> Scheduler for TimeLast<S> {
    fn new_execution(&mut self) -> Option<Schedule> {
        CLOCK.set(None);
        self.early_left = self.early_max;
        let schedule = self.inner.new_execution()?;
        EXECUTIONS.set(EXECUTIONS.get() + 1);
        Some(schedule)
    }

    fn next_task(
        &mut self,
        runnable: &[&Task],
        current: Option<TaskId>,
        is_yielding: bool,
    ) -> Option<TaskId> {
        let Some(clock) = CLOCK.get() else {
            return self.inner.next_task(runnable, current, is_yielding);
        };

        let can_tick = runnable.iter().any(|task| task.id() == clock && task.runnable());
        if can_tick && self.early_left > 0 && self.random.chance(1, EARLY_ONE_IN) {
            self.early_left -= 1;
            return Some(clock);
        }

        let others = runnable.iter().copied().filter(|task| task.id() != clock);
        // Shuttle also lists parked threads as candidates, to simulate spurious wake-ups. Only the
        // clock thread ever parks, and it is excluded above.
        let others: Vec<&Task> = others.filter(|task| task.runnable()).collect();
        if others.is_empty() {
            return Some(clock);
        }
        self.inner.next_task(&others, current, is_yielding)
    }

    fn next_u64(&mut self) -> u64 {
        self.inner.next_u64()
    }
}

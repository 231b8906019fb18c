//! State that threads can wait on, in real and in virtual time. Locks, channels, joins and calls
//! are all built on it.

use std::panic;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use super::current::Current;
use super::task::{Ended, Line, Wait, short};
use super::world::{IS_INSPECTING, World};
use crate::raw_mutex::RawMutex;
use crate::record::Failure;

/// A value, and the threads that wait for it to change.
pub(crate) struct Monitor<S> {
    inner: RawMutex<(S, Vec<Current>)>,
    /// The virtual-time run that created this monitor, if any. Only the threads of that run may use
    /// the monitor.
    world: Weak<World>,
}

impl<S> Monitor<S> {
    pub(crate) fn new(state: S) -> Self {
        let world = Current::get().world.filter(|world| !world.settings.is_real_time);
        let world = world.as_ref().map_or_else(Weak::new, Arc::downgrade);
        Self { inner: RawMutex::new((state, Vec::new())), world }
    }

    /// Reads or changes the state, and wakes no thread.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&mut S) -> T) -> T {
        look(&mut self.inner.lock().0)
    }

    /// Changes the state, and wakes all threads that wait.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut S) -> T) -> T {
        let mut inner = self.inner.lock();
        let result = change(&mut inner.0);
        let waiters = std::mem::take(&mut inner.1);
        drop(inner);
        waiters.iter().for_each(Current::wake);
        result
    }

    /// Begins a call of the runtime on this monitor, at the line `at`.
    pub(super) fn step(&self, at: Line) -> Current {
        let current = Current::get();
        if current.world.is_none()
            && !thread::panicking()
            && let Some(world) = self.world.upgrade()
        {
            world.end(Some(Failure::new(format!(
                "a thread that the runtime does not know is at {}\nStart every thread with \
                 `rt::spawn`, not with `std::thread`.",
                short(at)
            ))));
            panic::resume_unwind(Box::new(Ended));
        }
        current.step(at);
        current
    }

    /// Unwinds the calling thread if its server has crashed or its run is over. Also fails the run
    /// if the thread was not spawned by the runtime.
    pub(crate) fn check_caller(&self, wait: Wait) {
        self.step(wait.at);
    }

    /// Waits until `ready` returns a value; `None` once `deadline` has passed.
    pub(crate) fn wait_until<T>(
        &self,
        wait: Wait,
        deadline: Option<Duration>,
        mut ready: impl FnMut(&mut S) -> Option<T>,
    ) -> Option<T> {
        self.wait_as(&self.step(wait.at), deadline, |state| ready(state).ok_or(wait))
    }

    /// Waits until `ready` returns a value.
    pub(crate) fn wait<T>(&self, wait: Wait, ready: impl FnMut(&mut S) -> Option<T>) -> T {
        self.wait_until(wait, None, ready).expect("a wait without a deadline has a result")
    }

    /// Waits until `ready` returns `Ok`. An `Err` describes what the thread is waiting for.
    ///
    /// Returns `None` after `deadline`. If the thread was waiting for a lock, it stays recorded as
    /// waiting, so that the deadlock report includes it.
    pub(super) fn wait_as<T>(
        &self,
        current: &Current,
        deadline: Option<Duration>,
        mut ready: impl FnMut(&mut S) -> Result<T, Wait>,
    ) -> Option<T> {
        let mut has_waited = false;
        loop {
            let is_late = deadline.is_some_and(|deadline| current.time() >= deadline);
            let mut inner = self.inner.lock();
            if has_waited {
                inner.1.retain(|waiter| waiter.task.id != current.task.id);
            }
            let wait = match ready(&mut inner.0) {
                Err(wait) if is_late && wait.holder.is_some() => return None,
                Err(wait) if !is_late => wait,
                outcome => {
                    if has_waited {
                        current.task.state.lock().wait = None;
                    }
                    return outcome.ok();
                }
            };
            if IS_INSPECTING.get() {
                drop(inner);
                give_up_inspection(current, wait);
            }
            inner.1.push(current.clone());
            drop(inner);

            has_waited = true;
            current.block(wait, deadline);
            current.unwind_if_stopped();
        }
    }
}

/// Called when a peer's `inspect` is about to block, and unwinds out of it. If `inspect` needs a
/// lock, the inspection is merely skipped, because it is normal for a blocked thread to hold that
/// lock. If `inspect` waits for anything else, the run fails.
fn give_up_inspection(current: &Current, wait: Wait) -> ! {
    if wait.holder.is_none() {
        current.fail(format!(
            "`inspect` {} at {}\nIt is called while all threads wait, so it may only take locks.",
            wait.what,
            short(wait.at)
        ));
    }
    panic::resume_unwind(Box::new(Ended))
}

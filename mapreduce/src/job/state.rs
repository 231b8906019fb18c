//! A job's state, as the state machine that a coordinator applies the job's log to.

use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

use super::rules::{Event, Job, Millis, Order, Plan};

/// An entry of a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Begins the job. Has no effect if the job has begun already.
    Begin(Plan),
    /// Steps the job with all events since the previous entry.
    Step {
        /// The time by the clock of the leading coordinator.
        now: Millis,
        /// The events, in the order of their arrival.
        events: Vec<Event>,
    },
}

impl Wire for Command {
    const MAX_BYTES: usize = 8 << 20;
}

/// A handle on the state of a job at one coordinator. All clones share the same state.
#[derive(Clone, Default)]
pub struct JobState(Arc<Shared>);

#[derive(Default)]
struct Shared {
    applied: Mutex<Applied>,
    changed: Condvar,
}

/// The result of all entries that were applied so far.
#[derive(Default)]
struct Applied {
    /// `None` until the job has begun.
    job: Option<Job>,
    /// The reason why this coordinator has stopped, if it has.
    stopped: Option<String>,
}

impl JobState {
    /// Calls `f` with the job, or with `None` if the job has not begun.
    ///
    /// `f` should be quick, because no entry is applied while it runs.
    pub fn look<R>(&self, f: impl FnOnce(Option<&Job>) -> R) -> R {
        f(self.0.applied.lock().job.as_ref())
    }

    /// Calls `f` after each change of the job, until it returns a value.
    ///
    /// Returns `None` if `deadline` passes first, or if this coordinator has
    /// [`stopped`](Self::stopped).
    pub fn wait_for<R>(
        &self,
        deadline: Option<Instant>,
        mut f: impl FnMut(&Job) -> Option<R>,
    ) -> Option<R> {
        let mut applied = self.0.applied.lock();
        let mut has_timed_out = false;
        loop {
            let found = applied.job.as_ref().and_then(&mut f);
            if found.is_some() || applied.stopped.is_some() || has_timed_out {
                return found;
            }
            match deadline {
                Some(at) => has_timed_out = self.0.changed.wait_until(&mut applied, at).timed_out(),
                None => self.0.changed.wait(&mut applied),
            }
        }
    }

    /// The reason why this coordinator has stopped, if it has; for example a failed disk.
    pub fn stopped(&self) -> Option<String> {
        self.0.applied.lock().stopped.clone()
    }

    /// Records that this coordinator has stopped, and wakes all waiters. The first reason is kept.
    pub(super) fn stop(&self, reason: String) {
        self.0.applied.lock().stopped.get_or_insert(reason);
        self.0.changed.notify_all();
    }

    /// Whether the job has begun and `is_true` holds for it.
    pub(super) fn holds(&self, is_true: impl FnOnce(&Job) -> bool) -> bool {
        self.look(|job| job.is_some_and(is_true))
    }

    pub(super) fn has_begun(&self) -> bool {
        self.holds(|_| true)
    }
}

impl StateMachine for JobState {
    type Command = Command;
    /// One order for each event of the entry.
    type Output = Vec<Order>;

    fn apply(&mut self, _id: EntryId, command: Command) -> Vec<Order> {
        let mut applied = self.0.applied.lock();
        let orders = match (command, applied.job.as_mut()) {
            (Command::Begin(plan), None) => {
                applied.job = Some(Job::new(plan));
                Vec::new()
            }
            (Command::Step { now, events }, Some(job)) => {
                events.into_iter().map(|event| job.step(event, now)).collect()
            }
            (Command::Begin(_), Some(_)) | (Command::Step { .. }, None) => Vec::new(),
        };
        self.0.changed.notify_all();
        orders
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(&self.0.applied.lock().job).expect("plain data can be encoded")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.applied.lock().job = codec::decode(snapshot)?;
        self.0.changed.notify_all();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn stopping_the_coordinator_ends_the_wait_for_the_job() {
        let state = JobState::default();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| state.wait_for(None, |job| job.end().cloned()));
            state.stop("the disk has failed".to_owned());
            assert_eq!(waiter.join().unwrap(), None);
        });
        assert_eq!(state.stopped().as_deref(), Some("the disk has failed"));
    }
}

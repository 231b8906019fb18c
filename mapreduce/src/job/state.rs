//! A job's state as the state machine on the coordinators' log.

use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

use super::rules::{Event, Job, Millis, Order, Plan};

/// What a coordinator puts into the log: the plan, and then an entry for all that happened since the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Begins the job, unless it has begun.
    Begin(Plan),
    /// Takes these events.
    Step {
        /// When, by the clock of the coordinator that leads.
        now: Millis,
        /// What happened.
        events: Vec<Event>,
    },
}

impl Wire for Command {
    const MAX_BYTES: usize = 8 << 20;
}

/// A handle on the state of a job at one coordinator, which applies the log to it.
#[derive(Clone, Default)]
pub struct Progress(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    job: Option<Job>,
    /// Why nothing is applied any more.
    stopped: Option<String>,
}

impl Progress {
    /// Looks at the state; there is none before the job has begun. `f` should be short: nothing is applied meanwhile.
    pub fn look<R>(&self, f: impl FnOnce(Option<&Job>) -> R) -> R {
        f(self.0.state.lock().job.as_ref())
    }

    /// Waits until `f` finds something in the state, at the latest until `deadline`. `None` if it does not, or if this coordinator
    /// has [`stopped`](Self::stopped).
    pub fn wait_for<R>(
        &self,
        deadline: Option<Instant>,
        mut f: impl FnMut(&Job) -> Option<R>,
    ) -> Option<R> {
        let mut state = self.0.state.lock();
        loop {
            let found = state.job.as_ref().and_then(&mut f);
            if found.is_some() || state.stopped.is_some() {
                return found;
            }
            match deadline {
                None => self.0.changed.wait(&mut state),
                Some(deadline) if self.0.changed.wait_until(&mut state, deadline).timed_out() => {
                    return state.job.as_ref().and_then(&mut f);
                }
                Some(_) => {}
            }
        }
    }

    /// Why this coordinator has stopped, if it has: its disk may have failed.
    pub fn stopped(&self) -> Option<String> {
        self.0.state.lock().stopped.clone()
    }

    /// Nothing is applied any more.
    pub(super) fn stop(&self, reason: String) {
        self.0.state.lock().stopped.get_or_insert(reason);
        self.0.changed.notify_all();
    }
}

impl StateMachine for Progress {
    type Command = Command;
    /// An answer to each event.
    type Output = Vec<Order>;

    fn apply(&mut self, _id: EntryId, command: Command) -> Vec<Order> {
        let mut state = self.0.state.lock();
        let orders = match (command, state.job.as_mut()) {
            (Command::Begin(plan), None) => {
                state.job = Some(Job::new(plan));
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
        codec::encode(&self.0.state.lock().job).expect("plain data can be encoded")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.0.state.lock().job = codec::decode(snapshot)?;
        self.0.changed.notify_all();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_coordinator_that_has_stopped_is_not_waited_for() {
        let progress = Progress::default();
        thread::scope(|scope| {
            let waits = scope.spawn(|| progress.wait_for(None, |job| job.end().cloned()));
            progress.stop("the disk has failed".to_owned());
            assert_eq!(waits.join().unwrap(), None);
        });
        assert_eq!(progress.stopped().as_deref(), Some("the disk has failed"));
    }
}

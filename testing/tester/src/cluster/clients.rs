//! The simulated clients. They submit commands, retry and read, and each result is checked against the history.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use oarlock_raft::{EntryId, PeerId, SubmitError};
use oarlock_rpc::codec;

use super::served::Served;
use super::world::{Event, Pending, Read, World};
use crate::engine::random::millis;
use crate::finding::{Problem, found};
use crate::plan::{Reads, Retries};

const RETRY_PAUSE: Duration = millis(100);
const ATTEMPT_TIMEOUT: Duration = millis(500);

impl<S: Served> World<'_, S> {
    pub(super) fn submit(&mut self, step: usize, loses_answer: bool) {
        let encoded =
            codec::encode(&S::command(step as u32, self.now)).expect("it is short").into();
        self.clients.pending.insert(
            step,
            Pending { encoded, floor: self.clients.floor, attempts: 0, loses_answer },
        );
        self.attempt(step);
    }

    pub(super) fn attempt(&mut self, step: usize) {
        let Some(leader) = self.any_leader() else {
            return self.queue.push(self.now + RETRY_PAUSE, Event::Attempt { step });
        };
        let pending = &self.clients.pending[&step];
        let encoded = Arc::clone(&pending.encoded);
        let attempt = pending.attempts;
        let ended = move |result| Event::AttemptEnded { step, attempt, result };
        self.queue.push(self.now + ATTEMPT_TIMEOUT, ended(Err(SubmitError::Unknown { id: None })));

        let tell = self.callback();
        self.step(leader, |peer, now| {
            peer.submit_with(encoded, now, move |result| tell(ended(result.map(S::answer))));
        });
    }

    pub(super) fn on_attempt_ended(
        &mut self,
        step: usize,
        attempt: u32,
        result: Result<Option<String>, SubmitError>,
    ) {
        let Some(pending) = self.clients.pending.get_mut(&step).filter(|it| it.attempts == attempt)
        else {
            return;
        };
        pending.attempts += 1;
        let is_over = match result {
            Ok(Some(answer)) if !take(&mut pending.loses_answer) => {
                let position = self.history.lock().place_answer(step, &answer, pending.floor);
                self.clients.floor = self.clients.floor.max(position);
                self.summary.answers += 1;
                true
            }
            // `Once` no longer remembers the result.
            Ok(None) => true,
            Err(error) if !error.may_have_taken_effect() => false,
            Ok(_) | Err(_) => {
                self.summary.unknown_results += 1;
                self.plan.retries == Retries::Never
            }
        };

        if is_over {
            self.clients.pending.remove(&step);
        } else {
            self.queue.push(self.now + RETRY_PAUSE, Event::Attempt { step });
        }
    }

    /// Starts a read at `node`. A failed read is not retried.
    pub(super) fn read(&mut self, node: PeerId) {
        let read = Read { node, floor: self.clients.floor };
        if self.plan.reads == Reads::Stale {
            self.read_stale(read);
        } else if let Some(leader) = self.any_leader() {
            let tell = self.callback();
            self.step(leader, |peer, now| {
                peer.ask_read_index(now, move |index| {
                    tell(Event::ReadIndex(read, index.ok().flatten()));
                });
            });
        }
    }

    pub(super) fn read_stale(&mut self, read: Read) {
        let peer = self.peers().find(|peer| peer.id() == read.node);
        self.on_read_ended(read, peer.and_then(|peer| peer.machine().replica().query()));
    }

    pub(super) fn on_read_index(&mut self, read: Read, index: Option<EntryId>) {
        let Some(index) = index else { return };
        let tell = self.callback();
        self.step(read.node, |peer, now| {
            peer.read_from(index, now, move |served| {
                tell(Event::ReadEnded(read, served.ok().and_then(|it| it.replica().query())));
            });
        });
    }

    pub(super) fn on_read_ended(&mut self, Read { node, floor }: Read, answer: Option<String>) {
        let Some(answer) = answer else { return };
        let position = self.history.lock().place_read(&answer, floor).unwrap_or_else(|why| {
            let advice = match self.plan.reads {
                Reads::Stale => "`read_stale` may miss the latest commands; use `read` where that matters.",
                Reads::Linearizable => "The query must depend only on what a snapshot holds. Look for a cache or a field that \
                    `apply` or `restore` leaves out of date, or for the order of a `HashMap`.",
            };
            found(Problem::NotLinearizable, format!("A read at node {node} is not linearizable: it {why}\n{advice}"))
        });
        self.clients.floor = self.clients.floor.max(position);
        self.summary.reads += 1;
    }

    /// Lets a peer's callback add an event.
    fn callback(&self) -> impl FnOnce(Event) + Send + use<S> {
        let sender = self.clients.sender.clone();
        move |event| sender.send(event).expect("only the world lets a peer take a step")
    }
}

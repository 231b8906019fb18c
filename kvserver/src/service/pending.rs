//! The requests of this process that have not ended: what is known of each, and when to try it again or give it up.
//!
//! A request may have several attempts under way: it is sent again when a new leader appears, and after a pause when an
//! attempt ended without answers. All attempts carry the same number, so the request takes effect once, whichever of
//! them is executed.
//!
//! The thread that gets a reply delivers the answers. Requests are given up in the order in which they came, so a request
//! that goes well wakes no other thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Answer, Answers, Op, OpError};
use oarlock_raft::{EntryId, PeerId, Term};
use oarlock_rpc::codec;
use parking_lot::{Condvar, Mutex};

use crate::error::{Done, ExecuteError};
use crate::service::messages::{KvCall, KvReply};
use crate::sessions::request_ids::{Number, RequestIds};
use crate::sessions::table::Refused;

const NOT_ROUTED: Answer = Answer::Error(OpError::NotRouted);

/// The most requests at a time. One more is refused: its client is to try again.
pub(super) const REQUESTS_MAX: usize = 16 << 10;

/// How long after an attempt that came to nothing the next one is made, if no new leader appears.
pub(super) const PAUSE: Duration = Duration::from_millis(30);

/// A term, and its leader as far as this peer knows.
pub(super) type Leader = (Term, Option<PeerId>);

/// The number of a pending request.
pub(super) type Id = u64;

/// What follows from a reply.
#[derive(Debug, PartialEq)]
enum Next {
    /// Nothing: another attempt is under way.
    Wait,
    /// Another attempt, after this pause.
    Retry(Duration),
    End(Result<Answers, ExecuteError>),
}

/// What there is to send of a request.
pub(super) enum Attempt {
    /// The call, and which attempt it is.
    Send(Arc<KvCall>, u32),
    /// Nothing: this leader has yet to answer the last attempt.
    UnderWay,
    /// Nothing yet: too many numbers are in use.
    NoNumber,
}

/// One request that has not ended.
pub(super) struct PendingRequest {
    call: Arc<KvCall>,
    done: Done,
    deadline: Instant,
    /// Whether it changes nothing, so that it needs no number.
    pub(super) only_reads: bool,
    number: Option<Number>,
    /// How many attempts were made, and how many of them have ended.
    attempts: u32,
    ended: u32,
    /// The leader that was asked last, and whether it has yet to answer.
    asked: Leader,
    is_asked: bool,
    /// Whether an attempt has ended that may have been executed, or may yet be; and its entry in the log, if that is
    /// known.
    may_be_executed: bool,
    entry: Option<EntryId>,
}

impl PendingRequest {
    /// A request that has not been sent.
    pub(super) fn new(ops: Vec<Op>, done: Done) -> Self {
        let call = KvCall::reading(ops);
        Self {
            only_reads: call.is_read(),
            call: Arc::new(call),
            done,
            deadline: Instant::now(),
            number: None,
            attempts: 0,
            ended: 0,
            asked: (0, None),
            is_asked: false,
            may_be_executed: false,
            entry: None,
        }
    }

    /// Begins an attempt at `leader`, unless one is under way there.
    pub(super) fn begin_attempt(&mut self, leader: Leader, ids: &Arc<RequestIds>) -> Attempt {
        if self.is_asked && self.asked == leader {
            return Attempt::UnderWay;
        }
        if self.number.is_none() && !self.only_reads {
            self.number = ids.open();
        }
        let call = Arc::make_mut(&mut self.call);
        match &self.number {
            Some(number) => {
                call.request.client = number.client;
                call.request.seq = number.seq;
                call.request.acked_below = number.acked_below();
            }
            None if self.only_reads => {}
            None => return Attempt::NoNumber,
        }
        call.set_forwarded();
        self.attempts += 1;
        (self.asked, self.is_asked) = (leader, true);
        Attempt::Send(Arc::clone(&self.call), self.attempts)
    }

    /// An attempt ended with this reply, or without one.
    fn on_reply(&mut self, attempt: u32, reply: Option<KvReply>) -> Next {
        self.ended += 1;
        self.is_asked &= attempt != self.attempts;
        let is_last = self.ended == self.attempts;
        let is_surely_not_executed = is_last && !self.may_be_executed;
        match reply {
            // The caller gets its request back, to route it. So it need not keep a copy while there is one group.
            Some(KvReply::Answers(answers)) if answers.first() == Some(&NOT_ROUTED) => {
                let request = codec::encode(&self.call.request).map_err(|_| ExecuteError::TooLarge);
                Next::End(request.map(|bytes| vec![NOT_ROUTED, Answer::Bytes(bytes.into())].into()))
            }
            Some(KvReply::Answers(answers)) => Next::End(Ok(answers)),
            Some(KvReply::Refused(Refused::NoSession { renew_at })) if is_surely_not_executed => {
                // It begins again under a number of a new identity.
                if let Some(number) = self.number.take() {
                    number.expire(renew_at);
                }
                Next::Retry(Duration::ZERO)
            }
            Some(KvReply::Refused(refused @ (Refused::NoSession { .. } | Refused::Forgotten))) => {
                self.may_be_executed |= is_last || refused == Refused::Forgotten;
                // Another attempt may tell, or bring the answers.
                if is_last { Next::End(Err(self.unknown())) } else { Next::Wait }
            }
            Some(KvReply::TooLarge) => Next::End(Err(ExecuteError::TooLarge)),
            Some(KvReply::Busy) if is_surely_not_executed => Next::End(Err(ExecuteError::Busy)),
            Some(KvReply::NoSpace) if is_surely_not_executed => {
                Next::End(Err(ExecuteError::NoSpace))
            }
            Some(KvReply::Unknown { id }) => {
                (self.may_be_executed, self.entry) = (true, Some(id));
                Next::Retry(PAUSE)
            }
            None | Some(KvReply::Stopped { may_have_taken_effect: true }) => {
                self.may_be_executed = true;
                Next::Retry(PAUSE)
            }
            // This attempt was not executed. If there was no room, an earlier one may have been: then the next attempt gets its
            // answers.
            Some(_) => Next::Retry(PAUSE),
        }
    }

    fn unknown(&self) -> ExecuteError {
        ExecuteError::UnknownResult { id: self.entry, term: self.asked.0 }
    }

    /// Ends the request. Its number is free before the result is told, for the request that may follow.
    fn end(self, result: Result<Answers, ExecuteError>) {
        let Self { number, call, done, .. } = self;
        drop((number, call));
        done(result);
    }

    /// Ends the request without answers: with `error`, unless an attempt may have been executed, or may yet be.
    pub(super) fn give_up(self, error: impl FnOnce() -> ExecuteError) {
        let may_take_effect = self.ended < self.attempts || self.may_be_executed;
        let error = if self.only_reads || !may_take_effect { error() } else { self.unknown() };
        self.end(Err(error));
    }

    /// Whether it has never been sent because too many numbers are in use.
    pub(super) fn lacks_number(&self) -> bool {
        !self.only_reads && self.number.is_none()
    }
}

/// What the client's thread is to do.
pub(super) enum Work {
    Retry(Id),
    /// The deadline of this request has come, and it is no longer pending.
    GiveUp(PendingRequest),
}

/// All requests that have not ended.
#[derive(Default)]
pub(super) struct PendingRequests {
    /// Locked before the state of [`RequestIds`].
    state: Mutex<State>,
    /// Predicate: something is due earlier than `wakes_at`, or `is_closed`. Only the client's thread waits for it.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    last_id: Id,
    /// In the order of their deadlines.
    open: BTreeMap<Id, PendingRequest>,
    /// When to try again. The request may have ended by then.
    retries: BTreeSet<(Instant, Id)>,
    /// When the client's thread wakes by itself.
    wakes_at: Option<Instant>,
    is_closed: bool,
}

impl PendingRequests {
    /// Adds a request, to be given up after `timeout`. A request that is refused ends at once.
    pub(super) fn add(&self, mut request: PendingRequest, timeout: Duration) -> Option<Id> {
        let mut state = self.state.lock();
        if state.is_closed || state.open.len() >= REQUESTS_MAX {
            let error = if state.is_closed { ExecuteError::Stopped } else { ExecuteError::Busy };
            drop(state);
            request.end(Err(error));
            return None;
        }
        state.last_id += 1;
        let id = state.last_id;
        // Under the lock, so that later requests do not end earlier.
        let deadline = Instant::now() + timeout;
        request.deadline = deadline;
        state.open.insert(id, request);
        let must_wake = state.wakes_at.is_none_or(|at| deadline < at);
        drop(state);
        if must_wake {
            self.changed.notify_all();
        }
        Some(id)
    }

    /// Begins an attempt at a request, if it is still pending.
    pub(super) fn begin_attempt(
        &self,
        id: Id,
        leader: Leader,
        ids: &Arc<RequestIds>,
    ) -> Option<Attempt> {
        let mut state = self.state.lock();
        state.open.get_mut(&id).map(|request| request.begin_attempt(leader, ids))
    }

    /// An attempt at a request ended with this reply, or without one.
    pub(super) fn on_reply(&self, id: Id, attempt: u32, reply: Option<KvReply>) {
        let mut state = self.state.lock();
        let Some(request) = state.open.get_mut(&id) else { return };
        match request.on_reply(attempt, reply) {
            Next::Wait => {}
            Next::Retry(pause) => {
                drop(state);
                self.retry(id, pause);
            }
            Next::End(result) => {
                let request = state.open.remove(&id).expect("it was there a moment ago");
                drop(state);
                request.end(result);
            }
        }
    }

    /// Has a request tried again after a pause.
    pub(super) fn retry(&self, id: Id, pause: Duration) {
        self.state.lock().retries.insert((Instant::now() + pause, id));
        self.changed.notify_all();
    }

    /// Has all requests tried again now: another leader is known.
    pub(super) fn retry_all(&self) {
        let mut state = self.state.lock();
        let State { open, retries, .. } = &mut *state;
        let now = Instant::now();
        retries.extend(open.keys().map(|&id| (now, id)));
        drop(state);
        self.changed.notify_all();
    }

    /// Refuses all further requests, and lets the client's thread end.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Sleeps until there is something to do; `None` once [`close`](Self::close) was called.
    pub(super) fn next(&self) -> Option<Work> {
        let mut state = self.state.lock();
        while !state.is_closed {
            let retry = state.retries.first().copied();
            let oldest = state.open.first_key_value().map(|(_, request)| request.deadline);
            let now = Instant::now();
            if let Some((at, id)) = retry
                && at <= now
            {
                state.retries.pop_first();
                return Some(Work::Retry(id));
            }
            if oldest.is_some_and(|deadline| deadline <= now) {
                return state.open.pop_first().map(|(_, request)| Work::GiveUp(request));
            }
            // Kept when the request that it is for has ended: the next one need not wake this thread.
            state.wakes_at = retry.map(|(at, _)| at).into_iter().chain(oldest).min();
            match state.wakes_at {
                Some(at) => drop(self.changed.wait_until(&mut state, at)),
                None => self.changed.wait(&mut state),
            }
        }
        None
    }

    /// Takes out all requests.
    pub(super) fn take_all(&self) -> impl Iterator<Item = PendingRequest> + use<> {
        std::mem::take(&mut self.state.lock().open).into_values()
    }
}

#[cfg(test)]
mod tests;

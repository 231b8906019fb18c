//! The pending requests of this node's client, and when to retry or abandon each of them.
//!
//! A request may have several *attempts* in flight. It is sent again when a new leader appears, and
//! after a pause when an attempt fails. All attempts carry the same request id, so the request
//! takes effect once, whichever attempt is executed.
//!
//! The thread that receives a reply also delivers the answers. The retry thread only handles
//! retries and time-outs. Requests time out in the order of their arrival, so a new request seldom
//! has to wake that thread.
//!
//! While the oldest request is late, the thread asks the leader for its [`Workload`]. The [`DeadlineClock`] stands
//! while the leader is working on a long command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::mistake::NodeMistake;
use oarlock_front_end::pauses::Pauses;
use oarlock_raft::{EntryId, PeerId, Term};
use oarlock_rpc::Completion;
use oarlock_sessions::request_ids::{RequestId, RequestIds};
use oarlock_sessions::table::Refused;
use parking_lot::{Condvar, Mutex};

use crate::service::deadline_clock::DeadlineClock;
use crate::service::messages::KvReply;
use crate::service::request::{RequestOutcome, ServiceRequest};
use crate::service::workload::Workload;

/// The most pending requests. Further requests fail with [`ExecuteError::Busy`].
pub(super) const REQUESTS_MAX: usize = 16 << 10;

/// The time from a failed attempt to the next one, unless a new leader appears sooner.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(30);

/// After this time in a `CLIENT PAUSE`, a gateway's request goes back to its clients, since some may have left.
const PAUSED_MAX: Duration = Duration::from_millis(500);

/// A request is late after this fraction of its time-out. The questions to the leader are as far apart.
const LATE_DIVISOR: u32 = 8;

/// A leader's word that it is working stops the clock for this fraction of the time-out.
const WORD_DIVISOR: u32 = 2;

/// A term, and its leader as far as this peer knows.
pub(super) type Leader = (Term, Option<PeerId>);

/// The key of a request in [`PendingRequests`]. It never leaves this process.
pub(super) type PendingId = u64;

/// The callback that receives the outcome of a request.
pub(super) type OnOutcome = Box<dyn FnOnce(Result<RequestOutcome, ExecuteError>) + Send>;

/// What happens to a request after one of its attempts has ended.
#[derive(Debug, PartialEq)]
enum AfterReply {
    /// Wait for another attempt, which is in flight.
    Wait,
    /// Make another attempt after this pause.
    Retry(Duration),
    /// Deliver this result to the caller.
    End(Result<RequestOutcome, ExecuteError>),
}

/// The result of trying to begin an attempt.
pub(super) enum Attempt {
    /// Send this request. The number identifies the attempt, counted from 1.
    Send(Arc<ServiceRequest>, u32),
    /// Send nothing: the same leader has not yet answered the last attempt.
    InFlight,
    /// Send nothing for now: the window of request ids is full.
    NoRequestId,
    /// Send nothing any more: the request writes, and this process was paused after its client had sent it.
    Outdated,
}

/// A request whose caller has not got a result yet.
pub(super) struct PendingRequest {
    request: Arc<ServiceRequest>,
    done: OnOutcome,
    admitted_at: Instant,
    added_at: Instant,
    /// On the [`DeadlineClock`].
    deadline: Duration,
    /// A read needs no request id, since executing it twice does no harm.
    pub(super) is_read_only: bool,
    request_id: Option<RequestId>,
    attempts_begun: u32,
    attempts_ended: u32,
    /// The leader to which the last attempt went.
    last_leader: Leader,
    is_last_attempt_in_flight: bool,
    /// Whether an attempt has ended with an unknown result: it was executed, or may still be.
    may_be_executed: bool,
    /// The log entry of such an attempt, if it is known.
    entry: Option<EntryId>,
}

impl PendingRequest {
    /// A request that has not been sent. [`PendingRequests::add`] sets its deadline.
    pub(super) fn new(request: ServiceRequest, done: OnOutcome) -> Self {
        let now = Instant::now();
        Self {
            is_read_only: request.is_read(),
            admitted_at: request.admitted_at.unwrap_or(now),
            request: Arc::new(request),
            done,
            added_at: now,
            deadline: Duration::ZERO,
            request_id: None,
            attempts_begun: 0,
            attempts_ended: 0,
            last_leader: (0, None),
            is_last_attempt_in_flight: false,
            may_be_executed: false,
            entry: None,
        }
    }

    /// Begins an attempt at `leader`, unless one is in flight to that leader.
    pub(super) fn begin_attempt(
        &mut self,
        leader: Leader,
        ids: &Arc<RequestIds>,
        pauses: &Pauses,
    ) -> Attempt {
        if self.is_last_attempt_in_flight && self.last_leader == leader {
            return Attempt::InFlight;
        }
        if !self.is_read_only
            && pauses.has_any_after(self.admitted_at)
            && !NodeMistake::SendsWritesFromBeforePause.is_made()
        {
            return Attempt::Outdated;
        }
        if self.lacks_request_id() {
            self.request_id = ids.open();
        }

        // This also cancels an earlier attempt of a read that still waits at this peer.
        let request = Arc::make_mut(&mut self.request);
        match &self.request_id {
            Some(id) => {
                request.client = id.client;
                request.number = id.seq;
                request.acked_below = id.acked_below();
            }
            None if self.is_read_only => {}
            None => return Attempt::NoRequestId,
        }

        self.attempts_begun += 1;
        self.last_leader = leader;
        self.is_last_attempt_in_flight = true;
        Attempt::Send(Arc::clone(&self.request), self.attempts_begun)
    }

    /// Records the end of `attempt`. `reply` is `None` if the call or its reply was lost.
    fn on_reply(&mut self, attempt: u32, reply: Option<KvReply>) -> AfterReply {
        self.attempts_ended += 1;
        if attempt == self.attempts_begun {
            self.is_last_attempt_in_flight = false;
        }
        let have_all_ended = self.attempts_ended == self.attempts_begun;
        let no_other_may_execute = have_all_ended && !self.may_be_executed;

        match reply {
            Some(KvReply::Answers(answers)) => {
                let may_go_back = || no_other_may_execute && self.added_at.elapsed() >= PAUSED_MAX;
                let outcome = match RequestOutcome::of_answers_to(&self.request.action, answers) {
                    RequestOutcome::NotRouted { .. } => {
                        RequestOutcome::HandedBack(Arc::clone(&self.request))
                    }
                    RequestOutcome::Paused(answers) if may_go_back() => {
                        RequestOutcome::Answered(answers)
                    }
                    RequestOutcome::Paused(_) => return AfterReply::Retry(RETRY_PAUSE),
                    outcome => outcome,
                };
                AfterReply::End(Ok(outcome))
            }

            // The session was evicted, and the request was never executed. So it can start again
            // with a request id of a new session.
            Some(KvReply::Refused(Refused::NoSession { renew_at })) if no_other_may_execute => {
                if let Some(id) = self.request_id.take() {
                    id.expire(renew_at);
                }
                AfterReply::Retry(Duration::ZERO)
            }
            // The session table no longer knows whether the request was executed. Only an attempt
            // that is still in flight can tell.
            Some(KvReply::Refused(refused @ (Refused::NoSession { .. } | Refused::Forgotten))) => {
                self.may_be_executed |= have_all_ended || refused == Refused::Forgotten;
                if have_all_ended {
                    AfterReply::End(Err(self.unknown_result()))
                } else {
                    AfterReply::Wait
                }
            }

            Some(KvReply::TooLarge) if no_other_may_execute => {
                AfterReply::End(Err(ExecuteError::TooLarge))
            }
            Some(KvReply::Busy) if no_other_may_execute => AfterReply::End(Err(ExecuteError::Busy)),
            Some(KvReply::NoSpace) if no_other_may_execute => {
                AfterReply::End(Err(ExecuteError::NoSpace))
            }

            Some(KvReply::Unknown { id }) => {
                self.may_be_executed = true;
                self.entry = Some(id);
                AfterReply::Retry(RETRY_PAUSE)
            }
            None | Some(KvReply::Stopped { may_have_taken_effect: true }) => {
                self.may_be_executed = true;
                AfterReply::Retry(RETRY_PAUSE)
            }
            // This attempt was not executed. If another one was, the retry gets its answers from
            // the session table.
            Some(_) => AfterReply::Retry(RETRY_PAUSE),
        }
    }

    fn unknown_result(&self) -> ExecuteError {
        ExecuteError::UnknownResult { id: self.entry, term: self.last_leader.0 }
    }

    /// Delivers `result`. The request id is released first, so that the callback's next request
    /// finds room in the window.
    fn end(self, result: Result<RequestOutcome, ExecuteError>) {
        let Self { request_id, request, done, .. } = self;
        drop(request_id);
        drop(request);
        done(result);
    }

    /// Abandons the request. Its caller gets `error`, or [`ExecuteError::UnknownResult`] if the
    /// request writes and may have been executed, or may still be.
    pub(super) fn give_up(self, error: impl FnOnce() -> ExecuteError) {
        let may_execute = self.attempts_ended < self.attempts_begun || self.may_be_executed;
        let error = if may_execute && !self.is_read_only { self.unknown_result() } else { error() };
        self.end(Err(error));
    }

    /// The leader that has not answered the last attempt yet, if there is one.
    pub(super) fn awaited_leader(&self) -> Option<PeerId> {
        self.last_leader.1.filter(|_| self.is_last_attempt_in_flight)
    }

    /// Whether the request needs a request id and has none.
    pub(super) fn lacks_request_id(&self) -> bool {
        !self.is_read_only && self.request_id.is_none()
    }
}

/// A request that the retry thread has to handle now.
pub(super) enum DueRequest {
    Retry(PendingId),
    /// The oldest request is late, so the leader is asked for its workload.
    AskLeader,
    /// The request's deadline has passed. It has been removed from the pending requests.
    GiveUp(PendingRequest),
}

/// All pending requests of this node's client.
pub(super) struct PendingRequests {
    /// A request is abandoned after this time on the [`DeadlineClock`], or after [`Completion::PATIENCE`] more in all.
    pub(super) timeout: Duration,
    /// Locked before the state of [`RequestIds`].
    state: Mutex<State>,
    /// Predicate: a retry or a deadline is earlier than `wakes_at`, or `is_closed`. Only the retry
    /// thread waits for it.
    changed: Condvar,
}

struct State {
    last_id: PendingId,
    /// The order of the ids is also the order of the deadlines.
    requests: BTreeMap<PendingId, PendingRequest>,
    /// When to retry which request. A request may have ended before its retry is due.
    retries: BTreeSet<(Instant, PendingId)>,
    /// When the retry thread wakes without a notification.
    wakes_at: Option<Instant>,
    /// The leader is not asked again before this time.
    asks_at: Option<Instant>,
    clock: DeadlineClock,
    is_closed: bool,
}

impl PendingRequests {
    pub(super) fn new(timeout: Duration) -> Self {
        let state = State {
            last_id: 0,
            requests: BTreeMap::new(),
            retries: BTreeSet::new(),
            wakes_at: None,
            asks_at: None,
            clock: DeadlineClock::new(timeout / LATE_DIVISOR * 2, Instant::now()),
            is_closed: false,
        };
        Self { timeout, state: Mutex::new(state), changed: Condvar::new() }
    }

    /// Adds a request. If the client is closed or has too many requests, fails the request at once and returns `None`.
    pub(super) fn add(&self, mut request: PendingRequest) -> Option<PendingId> {
        let mut state = self.state.lock();
        if state.is_closed || state.requests.len() >= REQUESTS_MAX {
            let error = if state.is_closed { ExecuteError::Stopped } else { ExecuteError::Busy };
            drop(state);
            request.end(Err(error));
            return None;
        }

        state.last_id += 1;
        let id = state.last_id;
        // The clock is read under the lock, so that deadlines are in the order of the ids.
        let now = Instant::now();
        let late_at = now + self.timeout / LATE_DIVISOR;
        request.added_at = now;
        // The retry thread advances the clock while any request waits.
        let time =
            if state.requests.is_empty() { state.clock.read(now) } else { state.clock.peek(now) };
        request.deadline = time + self.timeout;
        state.requests.insert(id, request);

        let must_wake = state.wakes_at.is_none_or(|at| late_at < at);
        drop(state);
        if must_wake {
            self.changed.notify_all();
        }
        Some(id)
    }

    /// Begins an attempt of a request at `leader`. Returns `None` if the request has ended.
    pub(super) fn begin_attempt(
        &self,
        id: PendingId,
        leader: Leader,
        ids: &Arc<RequestIds>,
        pauses: &Pauses,
    ) -> Option<Attempt> {
        let mut state = self.state.lock();
        state.requests.get_mut(&id).map(|request| request.begin_attempt(leader, ids, pauses))
    }

    /// Removes a request, unless it has ended.
    pub(super) fn take(&self, id: PendingId) -> Option<PendingRequest> {
        self.state.lock().requests.remove(&id)
    }

    /// Handles the end of an attempt. `reply` is `None` if the call or its reply was lost.
    pub(super) fn on_reply(&self, id: PendingId, attempt: u32, reply: Option<KvReply>) {
        let mut state = self.state.lock();
        let Some(request) = state.requests.get_mut(&id) else { return };
        match request.on_reply(attempt, reply) {
            AfterReply::Wait => {}
            AfterReply::Retry(pause) => {
                drop(state);
                self.retry(id, pause);
            }
            AfterReply::End(result) => {
                let request = state.requests.remove(&id).expect("the lock has been held");
                drop(state);
                request.end(result);
            }
        }
    }

    /// Takes the answer of `leader` about its workload. Returns whether it is working.
    pub(super) fn on_workload(&self, leader: Leader, workload: Workload) -> bool {
        let mut state = self.state.lock();
        // The leader knows nothing of a long request or reply that is on its way.
        let is_in_transit = |it: &PendingRequest| {
            it.request.takes_turn() && it.is_last_attempt_in_flight && it.last_leader == leader
        };
        let is_working = match workload {
            Workload::NoService => false,
            Workload::Usual => state.requests.values().any(is_in_transit),
            Workload::Working => true,
        };
        if is_working {
            state.clock.stop_for(self.timeout / WORD_DIVISOR, Instant::now());
        }
        is_working
    }

    /// Schedules a retry of a request after `pause`.
    pub(super) fn retry(&self, id: PendingId, pause: Duration) {
        self.state.lock().retries.insert((Instant::now() + pause, id));
        self.changed.notify_all();
    }

    /// Schedules an immediate retry of all requests, because the leader has changed.
    pub(super) fn retry_all(&self) {
        let mut state = self.state.lock();
        let State { requests, retries, .. } = &mut *state;
        let now = Instant::now();
        retries.extend(requests.keys().map(|&id| (now, id)));
        drop(state);
        self.changed.notify_all();
    }

    /// Rejects all further requests, and lets the retry thread end.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Blocks until a retry or a deadline is due. Returns `None` after [`close`](Self::close).
    pub(super) fn wait_for_due(&self) -> Option<DueRequest> {
        let late_after = self.timeout / LATE_DIVISOR;
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = Instant::now();
            let time = state.clock.read(now);
            let next_retry = state.retries.first().copied();
            let oldest = state.requests.first_key_value().map(|(_, oldest)| oldest);
            let next_question =
                oldest.and_then(|it| state.asks_at.max(Some(it.added_at + late_after)));
            let next_deadline = oldest.map(|it| {
                let on_clock =
                    if it.deadline <= time { now } else { state.clock.reaches(it.deadline) };
                on_clock.min(it.added_at + self.timeout + Completion::PATIENCE)
            });
            if let Some((at, id)) = next_retry
                && at <= now
            {
                state.retries.pop_first();
                return Some(DueRequest::Retry(id));
            }
            if next_deadline.is_some_and(|deadline| deadline <= now) {
                return state.requests.pop_first().map(|(_, request)| DueRequest::GiveUp(request));
            }
            if next_question.is_some_and(|at| at <= now) {
                state.asks_at = Some(now + late_after);
                return Some(DueRequest::AskLeader);
            }

            // The thread keeps this alarm even if the oldest request ends first. Requests that are
            // added meanwhile have later deadlines, so they need not wake the thread.
            state.wakes_at = [next_retry.map(|(at, _)| at), next_question, next_deadline]
                .into_iter()
                .flatten()
                .min();
            match state.wakes_at {
                Some(at) => drop(self.changed.wait_until(&mut state, at)),
                None => self.changed.wait(&mut state),
            }
        }
        None
    }

    /// Removes and returns all requests.
    pub(super) fn take_all(&self) -> impl Iterator<Item = PendingRequest> + use<> {
        std::mem::take(&mut self.state.lock().requests).into_values()
    }
}

#[cfg(test)]
mod tests;

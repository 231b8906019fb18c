//! One pending request: what its next attempt carries, and what each reply means for it.
//!
//! All attempts of a write carry the same request id, unless its session is evicted (see below). So the write takes
//! effect at most once, whichever attempt is executed. The exception is a gateway's request whose id the receiving node
//! replaces (`is_deduplicated` is false): each of its attempts may be executed.
//!
//! A write is *in doubt* while an attempt with its operations is in flight, or has ended with an unknown result.
//!
//! # Late writes
//!
//! A write is *late* once [`LATE_AFTER`] has passed since its front end added it to a batch. Its clients may have
//! given up and written a newer value through another node, so the operations must no longer be executed. The request
//! *goes back* to the front end instead, which means that each operation is answered with [`OpError::Deferred`]. The
//! front end then resends the operations of the clients that are still connected. A write that comes from code in this
//! process instead of a network client never becomes late.
//!
//! The next attempt of a late write is therefore a *cancellation*: the request id without any operation. If an earlier
//! attempt was executed, the session returns its answers. The write then stops being late, and its operations are sent
//! again to get the complete reply; the session table does not execute them twice. Otherwise the cancellation uses up
//! the id, so that no earlier attempt can be executed later, and the request goes back. For a request that is not
//! deduplicated, the cancellation proves nothing about earlier attempts, so an unknown result stays unknown.
//!
//! A late write sends a cancellation even if no attempt can have been executed. The committed cancellation proves that
//! the group is available. Without that proof, the write would go back and get a new deadline again and again, and its
//! client would never get an error during an outage.
//!
//! Such a write skips the cancellation in two cases:
//! - The deadline clock is stopped, because the leader is working on a slow command or a large transfer is in progress.
//!   The write would not time out then anyway, and the cancellation might have to wait for that work.
//! - The node that serves a gateway has replied that it is in `CLIENT PAUSE`. A late read goes back then too.
//!
//! # Evicted sessions
//!
//! If the store has evicted the session, a write that is not in doubt simply takes an id in a new session.
//!
//! A write in doubt must not be executed twice, so it gets a new session of its own. That session's creation index
//! (`born`) is set to a log index that was applied before the write's first attempt. The [session
//! table](oarlock_sessions::table) refuses to create a session if an evicted session was used after its `born` index.
//! If an attempt had been executed, the evicted session would have been used after that index. So the new session is
//! accepted only if the write has not been executed. If it is refused, or if no suitable index is known, the caller
//! gets an unknown result, unless an attempt that is still in flight settles the outcome.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::mistake::NodeMistake;
use oarlock_front_end::pauses::LATE_AFTER;
use oarlock_keyspace::{Answer, Answers, OpError};
use oarlock_raft::{EntryId, Index, PeerId};
use oarlock_sessions::request_ids::{RequestId, RequestIds};
use oarlock_sessions::table::{ClientId, Refused};

use crate::service::leader_cache::Leader;
use crate::service::messages::KvReply;
use crate::service::request::{Action, RequestOutcome, ServiceRequest};
use crate::service::timing::RETRY_PAUSE;

/// A longer change of settings, such as a function library, may itself be the transfer that delays its reply.
const SHORT_CHANGE_BYTES: usize = 64 << 10;

/// The callback that receives the outcome of a request.
pub(in crate::service) type OnOutcome =
    Box<dyn FnOnce(Result<RequestOutcome, ExecuteError>) + Send>;

/// What happens to a request after one of its attempts has ended.
#[derive(Debug, PartialEq)]
pub(super) enum AfterReply {
    /// Wait for another attempt, which is in flight.
    Wait,
    /// Make another attempt after this pause.
    Retry(Duration),
    /// Deliver this result to the caller.
    End(Result<RequestOutcome, ExecuteError>),
}

/// The result of trying to begin an attempt.
pub(in crate::service) enum NextStep {
    Send(Arc<ServiceRequest>, Attempt),
    /// Send nothing: the same leader has not yet answered the last attempt.
    InFlight,
    /// Send nothing for now: the session has too many unfinished writes, so no request id is available.
    NoRequestId,
    /// Stop sending: the request is late, and [goes back](PendingRequest::go_back) to its front end.
    GoBack,
}

/// Identifies an attempt when its reply arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::service) struct Attempt {
    /// Counted from 1.
    number: u32,
    session: ClientId,
    pub(in crate::service) has_request_id: bool,
    is_cancellation: bool,
}

/// The latest attempt that went to the leader, while it has no reply.
struct Awaited {
    number: u32,
    /// How often it has been hedged.
    hedges: usize,
    /// When it, or its latest hedge, was sent.
    sent_at: Instant,
}

/// The attempts of a request so far, and whether one of them may have been executed.
#[derive(Default)]
struct History {
    attempts: u32,
    /// The attempts in flight, except cancellations.
    in_flight: u32,
    last_leader: Leader,
    awaited: Option<Awaited>,
    /// Whether the last reply was `Superseded`, which asks for a retry. The leader replies that once per second while a
    /// write waits in its queue.
    was_sent_back: bool,
    /// Whether an attempt has ended with an unknown result: it was executed, or may still be.
    may_be_executed: bool,
    /// The log entry of such an attempt, if it is known.
    entry: Option<EntryId>,
}

/// A request whose caller has not got a result yet.
pub(in crate::service) struct PendingRequest {
    request: Arc<ServiceRequest>,
    done: OnOutcome,
    pub(super) added_at: Instant,
    /// On the [`DeadlineClock`](crate::service::deadline_clock::DeadlineClock).
    pub(super) deadline: Duration,
    /// When the request becomes late, so that its clients may have disconnected. `None` if the caller is code in this
    /// process instead of a network client; such a request never becomes late.
    late_at: Option<Instant>,
    /// A read needs no request id, since executing it twice does no harm.
    pub(in crate::service) is_read_only: bool,
    /// See [`GroupClient::submit_for_all_groups`](crate::service::group::GroupClient::submit_for_all_groups).
    pub(in crate::service) involves_other_groups: bool,
    /// Whether an outcome says that its node could not reach all of those groups.
    pub(in crate::service) is_failure: fn(&RequestOutcome) -> bool,
    /// Whether the session table detects repeated attempts of this request. It is false for a gateway's request whose
    /// id the receiving node replaces, so that every attempt may be executed.
    pub(in crate::service) is_deduplicated: bool,
    /// An index that the group had applied before the first attempt.
    pub(in crate::service) applied_before: Index,
    request_id: Option<RequestId>,
    history: History,
}

impl PendingRequest {
    /// A request that has not been sent. [`PendingRequests::add`](super::PendingRequests::add) sets its deadline.
    pub(in crate::service) fn new(request: ServiceRequest, done: OnOutcome) -> Self {
        Self {
            is_read_only: request.is_read(),
            late_at: request.admitted_at.map(|at| at + LATE_AFTER),
            request: Arc::new(request),
            done,
            added_at: Instant::now(),
            deadline: Duration::ZERO,
            involves_other_groups: false,
            is_failure: |_| false,
            is_deduplicated: true,
            applied_before: 0,
            request_id: None,
            history: History::default(),
        }
    }

    /// Creates a write without operations. It only acknowledges the results that this process has received, so that the
    /// session table can free them.
    pub(in crate::service) fn acknowledgement() -> Self {
        Self { is_read_only: false, ..Self::new(empty_request(), Box::new(drop)) }
    }

    fn is_late(&self, now: Instant) -> bool {
        self.late_at.is_some_and(|at| at <= now)
    }

    fn is_late_write(&self, now: Instant) -> bool {
        !self.is_read_only
            && self.is_late(now)
            && !NodeMistake::SendsWritesFromBeforePause.is_made()
    }

    fn is_in_doubt(&self) -> bool {
        !self.is_read_only && (self.history.in_flight > 0 || self.history.may_be_executed)
    }

    /// Begins an attempt at `leader`, unless one is in flight to that leader.
    pub(super) fn begin_attempt(
        &mut self,
        leader: Leader,
        is_leader_working: bool,
        ids: &Arc<RequestIds>,
        now: Instant,
    ) -> NextStep {
        if self.history.awaited.is_some() && self.history.last_leader == leader {
            return NextStep::InFlight;
        }
        if is_leader_working && self.is_late_write(now) && !self.is_in_doubt() {
            return NextStep::GoBack;
        }
        if self.lacks_request_id() {
            self.request_id = ids.open();
        }
        if self.lacks_request_id() {
            return NextStep::NoRequestId;
        }

        let (request, attempt) = self.next_attempt(now);
        self.history.last_leader = leader;
        self.history.awaited = Some(Awaited { number: attempt.number, hedges: 0, sent_at: now });
        NextStep::Send(request, attempt)
    }

    /// Begins an extra attempt through another node (a *hedge*), if the last attempt or hedge has had no reply for
    /// `delay`. `detours` is the number of such nodes, and each is tried once. Returns the index of the node to use,
    /// the request and the attempt.
    pub(super) fn begin_hedge(
        &mut self,
        delay: Duration,
        detours: usize,
        now: Instant,
    ) -> Option<(usize, Arc<ServiceRequest>, Attempt)> {
        if self.lacks_request_id() {
            return None;
        }
        let is_due = |it: &&mut Awaited| it.hedges < detours && it.sent_at + delay <= now;
        let awaited = self.history.awaited.as_mut().filter(is_due)?;
        let detour = awaited.hedges;
        awaited.hedges += 1;
        awaited.sent_at = now;

        let (request, attempt) = self.next_attempt(now);
        Some((detour, request, attempt))
    }

    fn next_attempt(&mut self, now: Instant) -> (Arc<ServiceRequest>, Attempt) {
        let is_cancellation = self.is_late_write(now);
        let mut cancellation = is_cancellation.then(|| Arc::new(empty_request()));
        let shared = cancellation.as_mut().unwrap_or(&mut self.request);

        // If an earlier attempt of a read still waits at the local replica, it has only a weak reference to the
        // request. `make_mut` invalidates that reference, and so cancels that attempt.
        let request = Arc::make_mut(shared);
        if let Some(id) = &self.request_id {
            request.client = id.client;
            request.number = id.seq;
            request.acked_below = id.acked_below();
        }

        self.history.attempts += 1;
        self.history.in_flight += u32::from(!is_cancellation);
        let attempt = Attempt {
            number: self.history.attempts,
            session: request.client,
            has_request_id: self.request_id.is_some(),
            is_cancellation,
        };
        (Arc::clone(shared), attempt)
    }

    /// Records the end of `attempt`. `reply` is `None` if the call or its reply was lost.
    pub(super) fn on_reply(&mut self, attempt: Attempt, reply: Option<KvReply>) -> AfterReply {
        self.history.in_flight -= u32::from(!attempt.is_cancellation);
        self.history.awaited.take_if(|it| it.number == attempt.number);
        self.history.was_sent_back = matches!(reply, Some(KvReply::Superseded));

        match reply {
            Some(KvReply::Answers(answers)) => self.on_answers(attempt, answers),
            Some(KvReply::Refused(Refused::NoSession { renew_at })) => {
                self.on_evicted_session(attempt, renew_at)
            }
            Some(KvReply::Refused(Refused::Forgotten)) => {
                self.history.may_be_executed |= !attempt.is_cancellation;
                self.on_forgotten()
            }

            Some(KvReply::TooLarge) if !self.is_in_doubt() => {
                AfterReply::End(Err(ExecuteError::TooLarge))
            }
            Some(KvReply::Busy) if !self.is_in_doubt() => AfterReply::End(Err(ExecuteError::Busy)),
            Some(KvReply::NoSpace) if !self.is_in_doubt() => {
                AfterReply::End(Err(ExecuteError::NoSpace))
            }

            _ if attempt.is_cancellation => AfterReply::Retry(RETRY_PAUSE),
            Some(KvReply::Unknown { id }) => {
                self.history.may_be_executed = true;
                self.history.entry = Some(id);
                AfterReply::Retry(RETRY_PAUSE)
            }
            None | Some(KvReply::Stopped { may_have_taken_effect: true }) => {
                self.history.may_be_executed = true;
                AfterReply::Retry(RETRY_PAUSE)
            }
            // This attempt was not executed. If another one was, the retry gets its answers from
            // the session table.
            Some(_) => AfterReply::Retry(RETRY_PAUSE),
        }
    }

    fn on_answers(&mut self, attempt: Attempt, answers: Answers) -> AfterReply {
        // A write has at least one answer. An empty result therefore means that the cancellation was executed under
        // this request id, even if it arrives as the reply to another attempt.
        if answers.is_empty() && self.is_late_write(Instant::now()) {
            return if self.is_deduplicated {
                AfterReply::End(Ok(self.deferred()))
            } else {
                self.on_forgotten()
            };
        }
        // The cancellation has returned stored answers, so an earlier attempt was executed. Resending the operations is
        // now harmless, because the session table will not execute them again. Send them once more, because the node
        // that serves a gateway needs them to complete the reply: it counts the subscribers of a `PUBLISH`, and passes
        // changed settings on to the other groups.
        if attempt.is_cancellation {
            self.history.may_be_executed = true;
            self.history.awaited = None;
            self.late_at = None;
            return AfterReply::Retry(Duration::ZERO);
        }

        let outcome = match RequestOutcome::from_answers_to(&self.request.action, answers) {
            RequestOutcome::NotRouted { .. } => {
                RequestOutcome::HandedBack(Arc::clone(&self.request))
            }
            // The node is in `CLIENT PAUSE`, and the request is late. Return it to the front end, even if it is a read,
            // because the pause may last longer than any request is allowed to wait.
            RequestOutcome::Paused(_) if self.is_late(Instant::now()) && !self.is_in_doubt() => {
                self.deferred()
            }
            RequestOutcome::Paused(_) => return AfterReply::Retry(RETRY_PAUSE),
            // A hedge has failed, but the attempt at the leader's node is still in flight, and may succeed.
            outcome if self.history.awaited.is_some() && (self.is_failure)(&outcome) => {
                self.history.may_be_executed = true;
                return AfterReply::Wait;
            }
            outcome => outcome,
        };
        AfterReply::End(Ok(outcome))
    }

    fn on_evicted_session(&mut self, attempt: Attempt, renew_at: Index) -> AfterReply {
        let is_in_doubt = self.is_in_doubt();
        // If the request has already moved to another session, it only needs to be retried.
        let Some(id) = self.request_id.take_if(|id| id.client == attempt.session) else {
            return AfterReply::Retry(RETRY_PAUSE);
        };
        if is_in_doubt {
            if !(id.client.born + 1..renew_at).contains(&self.applied_before) {
                self.request_id = Some(id);
                return self.on_forgotten();
            }
            let own_session = Arc::new(RequestIds::default());
            own_session.begin(|| self.applied_before);
            self.request_id = own_session.open();
        }

        id.expire(renew_at);
        self.history.awaited = None;
        AfterReply::Retry(Duration::ZERO)
    }

    /// Handles a reply that says that the session table no longer has the request's result. An attempt that is still in
    /// flight may yet return the result, so wait for it. Without one, the result is unknown if an attempt may have been
    /// executed, and otherwise the request returns to its front end.
    fn on_forgotten(&self) -> AfterReply {
        if self.history.in_flight > 0 {
            AfterReply::Wait
        } else if self.history.may_be_executed {
            AfterReply::End(Err(self.unknown_result()))
        } else {
            AfterReply::End(Ok(self.deferred()))
        }
    }

    /// The outcome of a request that returns to its front end unexecuted: `OpError::Deferred` for each operation. A
    /// command for the shard state counts as one operation.
    fn deferred(&self) -> RequestOutcome {
        let count = self.request.ops().len().max(1);
        RequestOutcome::Answered(vec![Answer::Error(OpError::Deferred); count].into())
    }

    fn unknown_result(&self) -> ExecuteError {
        ExecuteError::UnknownResult { id: self.history.entry, term: self.history.last_leader.0 }
    }

    /// Delivers `result` to the caller. The request id is released first, because a session has a limited number of
    /// open ids, and the callback may need one for its next request.
    pub(super) fn end(self, result: Result<RequestOutcome, ExecuteError>) {
        let Self { request_id, request, done, .. } = self;
        drop(request_id);
        drop(request);
        done(result);
    }

    /// Returns the request to its front end, with every operation deferred.
    pub(super) fn go_back(self) {
        let outcome = self.deferred();
        self.end(Ok(outcome));
    }

    /// Abandons the request. Its caller gets `error`, or [`ExecuteError::UnknownResult`] if it is in doubt.
    pub(in crate::service) fn give_up(self, error: impl FnOnce() -> ExecuteError) {
        let error = if self.is_in_doubt() { self.unknown_result() } else { error() };
        self.end(Err(error));
    }

    /// The leader that has not answered the last attempt yet, or has asked for another one.
    pub(in crate::service) fn awaited_leader(&self) -> Option<PeerId> {
        self.history
            .last_leader
            .1
            .filter(|_| self.history.awaited.is_some() || self.history.was_sent_back)
    }

    /// Whether this is a slow command that `leader` has not answered yet.
    pub(super) fn is_slow_command_at(&self, (_, leader): Leader) -> bool {
        self.request.takes_slow_slot() && self.awaited_leader() == leader
    }

    /// A transfer explains why a reply is slow, and a hedge would compete with it for the link. But a change of settings
    /// cannot wait for the transfer to end. A node that is cut off from another group gives up on that group after its
    /// own deadline, and its error would then end the request.
    ///
    /// The change must be deduplicated, because the first attempt may arrive after a later change, and would undo it.
    pub(super) fn is_hedged_during_transfers(&self) -> bool {
        let Action::CallShard { command, .. } = &self.request.action else { return false };
        self.involves_other_groups && self.is_deduplicated && command.len() <= SHORT_CHANGE_BYTES
    }

    /// Whether the request needs a request id and has none.
    pub(in crate::service) fn lacks_request_id(&self) -> bool {
        !self.is_read_only && self.request_id.is_none()
    }
}

/// A request without operations. Any group executes it at any feature level, and answers it with an empty list.
fn empty_request() -> ServiceRequest {
    ServiceRequest::new(Action::Execute(Vec::new()), None)
}

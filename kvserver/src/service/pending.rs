//! The *sender*: the pending requests that a node or a gateway has for one group, and when to retry or abandon each.
//!
//! A request may have several *attempts* in flight. [`request`] has the rules for one request.
//!
//! # Waits
//!
//! | a request waits for | until |
//! |---|---|
//! | a known leader, and a connection to it | both exist. The sender checks every 30 ms, and at once when it learns of a new leader. A node whose replica is a running voter that keeps up does not check the connection. The transport holds its call during a connection attempt, and fails it during the back-off. A failed call counts as lost, and is retried |
//! | a request id, if it writes. A session's unfinished writes may span at most 1,024 sequence numbers | the oldest unfinished write is answered or abandoned. The sender checks every 30 ms |
//! | the reply to an attempt | the reply arrives, the call is lost, or the leader changes |
//! | a retry, after an attempt was lost, had an unknown result, or was sent back (`NotLeader`, `Superseded`) | 30 ms have passed, or a new leader is known. There is no pause if the reply names a better route or a higher feature level, or if the session was evicted and is replaced |
//! | the end of a `CLIENT PAUSE` at the node that serves this gateway | a retry is accepted. The deadline clock is stopped meanwhile |
//! | the end of *throttling*, if it is a slow command and the node that receives it has no memory for replies to other processes. This applies to the requests of nodes as well as gateways | a retry is accepted. The deadline clock is stopped meanwhile, as long as the leader can serve |
//! | the cancellation of a late write (see below) | the cancellation is committed and applied, like any write |
//! | one more attempt, if the cancellation finds that an earlier attempt was executed | the session returns the stored result again. The write is sent with its operations, because a node that serves a gateway needs them to complete the reply |
//! | an earlier attempt that is still in flight, if a retry finds that the session has discarded the result to save memory | that attempt ends. Its reply may still contain the result; if it is lost, the client gets `UNKNOWNRESULT` |
//!
//! A request fails without waiting if 16,384 are pending. It also fails at once if the leader replies `Busy`, `NoSpace`
//! or `TooLarge`, unless an earlier attempt may have been executed. In that case it is retried.
//!
//! # The request deadline
//!
//! All these waits also end at the *request deadline*: 2 s at a node, and `--wait` (default 2 s) at a gateway. The
//! client then gets `UNKNOWNRESULT` if an attempt may have been executed. Otherwise it gets `TRYAGAIN` if the leader is
//! busy or no request id was free, and `CLUSTERDOWN` if no leader has responded.
//!
//! While the oldest request has waited for more than 100 ms, the sender *probes* the leader every 100 ms, by asking for
//! its [`Workload`]. Such a probe is only a status query, and does not carry the request. Time in which the store is
//! merely busy should not cause a time-out. So the deadline is measured on the [`DeadlineClock`], which stops in these
//! cases:
//!
//! - The leader reports that it is working. It does so while a slow command runs or waits for permission to run, and
//!   while entries wait for the snapshot that follows such a command. It also does so while a large request is being
//!   logged in pieces, or is crossing a slow link to a follower, and while it throttles this sender.
//! - This process is a gateway, and its node reports "working" on its own. The node does so during `CLIENT PAUSE`, and
//!   while it throttles this gateway although the leader is available.
//! - A long request or reply is being transferred or decoded. A transfer does not count if the leader reports that it
//!   cannot serve, because the bytes may belong to another group on the same connection.
//!
//! A pause of this process, as in a suspended virtual machine, does not stop the clock, but counts as at most a quarter
//! of the time-out.
//!
//! Each "working" report stops the clock for half the time-out. There is also a limit in real time: a request is
//! abandoned after its time-out plus [`Completion::PATIENCE`] (10 minutes), even if the clock is stopped.
//!
//! # Disconnection and late writes
//!
//! A write must not be executed long after its client has disconnected, but the sender cannot see client connections.
//! So a write counts as *late* once the *lateness threshold* ([`LATE_AFTER`], 2 s of real time) has passed since the
//! front end added it to a batch. An attempt that is in flight continues, but the next attempt is a *cancellation*: the
//! request id without the operations.
//!
//! If the cancellation shows that an earlier attempt was executed, the sender fetches the result with one more attempt,
//! which executes nothing. Otherwise the write returns to the front end. The front end sends it again, with a new
//! deadline, unless its client has left and its connection has made no progress for 2 s.
//!
//! Even a write that was never sent needs a cancellation. If it returned directly, it would keep getting new deadlines,
//! and its client would never get an error during an outage. The cancellation is skipped only if no attempt can have
//! been executed, and either the deadline clock is stopped or a gateway's node has rejected the write for
//! `CLIENT PAUSE`.
//!
//! The lateness threshold and the request deadline are independent, although both are 2 s by default. If the deadline
//! clock runs, both pass at almost the same moment, and the client normally gets an error. A late write returns to its
//! front end only if its deadline is later. In these examples, the write joins a batch at 0 s:
//!
//! | situation | what happens |
//! |---|---|
//! | There is no leader, and the deadline is 2 s. | Nothing is sent, so no cancellation can commit. The client gets `CLUSTERDOWN` at 2 s. |
//! | A leader is elected at 3 s, and a gateway has `--wait` 10 s. | The write is late from 2 s on. At 3 s the sender commits a cancellation, and returns the write to the front end. That resends it if the client is still connected. |
//! | A slow command runs for 10 s. | The deadline clock is stopped. The leader sends the write back about once per second. The first retry after 2 s returns it to the front end instead, without a cancellation. For a connected client, this repeats until the write is executed. |
//!
//! # Hedging
//!
//! If the leader's node does not answer probes for 200 ms, the link to it may be down. A gateway then *hedges*: it also
//! sends its requests through up to two other nodes, one after the other. It does not hedge if the probes are answered,
//! because the leader is then merely busy, and hedges would add to its load. It does not hedge during a large transfer
//! either.
//!
//! The exception is a change of settings or users. The node that receives it must pass it on to all other groups, and
//! may be cut off from one of them. So it is hedged after 500 ms whatever the replies to the probes say, and a short
//! one even during a transfer. If the gateway's user has restricted permissions, that node replaces the change's
//! request id, so every hedge would execute the change again. In that case the change is hedged only if the node is
//! known to be cut off, and never during a transfer.
//!
//! With a time-out below 2 s, the probe interval and these delays shrink in proportion.
//!
//! # Threads
//!
//! The thread that receives a reply also delivers the answers. The retry thread only handles retries, probes and
//! time-outs. Requests time out in the order of their arrival, so a new request seldom has to wake that thread.

mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_front_end::ExecuteError;
use oarlock_front_end::pauses::LATE_AFTER;
use oarlock_rpc::Completion;
use oarlock_sessions::request_ids::RequestIds;
use parking_lot::{Condvar, Mutex};

use self::request::AfterReply;
pub(super) use self::request::{Attempt, NextStep, OnOutcome, PendingRequest};
use crate::service::deadline_clock::DeadlineClock;
use crate::service::leader_cache::Leader;
use crate::service::messages::KvReply;
use crate::service::request::ServiceRequest;
use crate::service::workload::Workload;

/// The maximum number of pending requests. Additional requests fail with [`ExecuteError::Busy`].
pub(super) const REQUESTS_MAX: usize = 16 << 10;

/// The interval between two probes of the leader's workload is [`LATE_AFTER`] divided by this number. If the request
/// time-out is shorter than that, the time-out is divided instead.
const PROBE_DIVISOR: u32 = 20;

/// A request is also sent through another node (*hedged*) after this many probe intervals without a reply from the
/// leader. One interval passes before the first probe is sent, and one is allowed for its reply. A single interval
/// without a reply is common under load.
const HEDGE_AFTER_PROBES: u32 = 2;

/// A request that its node must pass on to other groups is hedged after this many probe intervals, even if the leader
/// answers the probes.
const HEDGE_ANYWAY_AFTER_PROBES: u32 = 5;

/// If the retry thread is paused or blocked, that time counts towards the request deadlines as at most the time-out
/// divided by this number.
const CLOCK_STEP_DIVISOR: u32 = 4;

/// Each report that the leader is working stops the deadline clock for the time-out divided by this number.
const WORKING_REPORT_DIVISOR: u32 = 2;

/// The key of a request in [`PendingRequests`]. It never leaves this process.
pub(super) type PendingId = u64;

/// The state of the route to the leader at the time of a probe.
#[derive(Clone, Copy)]
pub(super) struct PathStatus {
    pub(super) leader: Leader,
    /// Whether a large message is being transferred to or from that leader.
    pub(super) is_transferring: bool,
    /// See [`LeaderHint::is_cut_off`](crate::service::leader_cache::LeaderHint::is_cut_off).
    pub(super) is_cut_off: bool,
    /// The number of other nodes that could forward a request.
    pub(super) detours: usize,
}

/// An additional attempt that goes through a node other than the leader's.
pub(super) struct Hedge {
    pub(super) id: PendingId,
    /// The index of that node in the list that `LeaderCache::detours` returns.
    pub(super) detour: usize,
    pub(super) request: Arc<ServiceRequest>,
    pub(super) attempt: Attempt,
}

/// A request that the retry thread has to handle now.
pub(super) enum DueRequest {
    Retry(PendingId),
    /// The oldest request is slow, so the leader is asked for its workload.
    Probe,
    /// The request's deadline has passed. It has been removed from the pending requests.
    GiveUp(Box<PendingRequest>),
}

/// All pending requests of one sender.
pub(super) struct PendingRequests {
    /// The request time-out, which is measured on the [`DeadlineClock`]. In real time, a request waits for at most this
    /// long plus [`Completion::PATIENCE`].
    pub(super) timeout: Duration,
    pub(super) probe_interval: Duration,
    /// Locked before the state of [`RequestIds`].
    state: Mutex<State>,
    /// Wakes the retry thread, which is the only waiter. It is notified when a retry or a deadline becomes due before
    /// `wakes_at`, and when `is_closed` is set.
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
    /// The leader is not probed again before this time.
    probes_at: Option<Instant>,
    /// The latest reply to a probe, and when it arrived.
    workload: Option<(Workload, Instant)>,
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
            probes_at: None,
            workload: None,
            clock: DeadlineClock::new(timeout / CLOCK_STEP_DIVISOR, Instant::now()),
            is_closed: false,
        };
        let probe_interval = timeout.min(LATE_AFTER) / PROBE_DIVISOR;
        Self { timeout, probe_interval, state: Mutex::new(state), changed: Condvar::new() }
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
        let slow_at = now + self.probe_interval;
        request.added_at = now;
        // Only the retry thread may advance the clock while requests are pending, so just peek at it then. If there are
        // none, that thread is idle, and the clock must be advanced here.
        let time =
            if state.requests.is_empty() { state.clock.read(now) } else { state.clock.peek(now) };
        request.deadline = time + self.timeout;
        state.requests.insert(id, request);

        let must_wake = state.wakes_at.is_none_or(|at| slow_at < at);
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
    ) -> Option<NextStep> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let is_leader_working = state.clock.is_stopped(now);
        let step = state.requests.get_mut(&id)?.begin_attempt(leader, is_leader_working, ids, now);
        if matches!(step, NextStep::GoBack) {
            let request = state.requests.remove(&id).expect("the lock has been held");
            drop(state);
            request.go_back();
        }
        Some(step)
    }

    /// Called before each probe of the leader's workload. Stops the deadline clock if a large transfer to or from the
    /// leader is in progress. Returns the extra attempts (hedges) that should now be sent through other nodes.
    pub(super) fn begin_probe(&self, path: PathStatus) -> Vec<Hedge> {
        let PathStatus { leader: (_, leader), is_transferring, is_cut_off, detours } = path;
        let mut state = self.state.lock();
        let State { requests, workload, clock, .. } = &mut *state;
        let now = Instant::now();
        let hedge_delay = self.probe_interval * HEDGE_AFTER_PROBES;
        let workload = workload.filter(|(_, at)| now < *at + hedge_delay).map(|(it, _)| it);

        // Several groups share a connection, so the transfer may belong to another group. It therefore does not stop
        // the clock if this group's leader has reported that it cannot serve.
        let is_awaited = || requests.values().any(|it| it.awaited_leader() == leader);
        if is_transferring && workload != Some(Workload::NoService) && is_awaited() {
            clock.stop_for(hedge_delay, now);
        }

        let hedge = |(&id, request): (&PendingId, &mut PendingRequest)| {
            let delay = match workload {
                _ if is_transferring && !request.is_hedged_during_transfers() => return None,
                // The session table does not deduplicate this request, so a hedge may execute it a second time. Hedge
                // it only if the leader's node is known to be cut off, and not merely because the reply is slow.
                _ if !request.is_deduplicated => is_cut_off.then_some(hedge_delay)?,
                None => hedge_delay,
                Some(_) if request.involves_other_groups => {
                    self.probe_interval * HEDGE_ANYWAY_AFTER_PROBES
                }
                Some(_) => return None,
            };
            let (detour, request, attempt) = request.begin_hedge(delay, detours, now)?;
            Some(Hedge { id, detour, request, attempt })
        };
        requests.iter_mut().filter_map(hedge).collect()
    }

    /// Handles the end of an attempt. `reply` is `None` if the call or its reply was lost.
    pub(super) fn on_reply(&self, id: PendingId, attempt: Attempt, reply: Option<KvReply>) {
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

    /// Handles the reply of `leader` to a probe. Returns whether the leader is working on a slow command.
    pub(super) fn on_workload(&self, leader: Leader, workload: Workload) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        let is_working = match workload {
            Workload::NoService => false,
            // The leader or this process may be decoding a large request or reply, which neither the leader's report
            // nor the transport shows. So treat the leader as working while any slow command that was sent to it is
            // still unanswered.
            Workload::Usual => state.requests.values().any(|it| it.is_slow_command_at(leader)),
            Workload::Working => true,
        };
        state.workload = Some((workload, now));
        if is_working {
            state.clock.stop_for(self.timeout / WORKING_REPORT_DIVISOR, now);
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
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = Instant::now();
            let time = state.clock.read(now);
            let next_retry = state.retries.first().copied();
            let oldest = state.requests.first_key_value().map(|(_, oldest)| oldest);
            let next_probe =
                oldest.and_then(|it| state.probes_at.max(Some(it.added_at + self.probe_interval)));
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
                return state.requests.pop_first().map(|(_, it)| DueRequest::GiveUp(Box::new(it)));
            }
            if next_probe.is_some_and(|at| at <= now) {
                state.probes_at = Some(now + self.probe_interval);
                return Some(DueRequest::Probe);
            }

            // `wakes_at` is not changed if the oldest request ends before that time. Requests that are added meanwhile
            // have later deadlines, so adding them need not wake this thread.
            state.wakes_at = [next_retry.map(|(at, _)| at), next_probe, next_deadline]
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

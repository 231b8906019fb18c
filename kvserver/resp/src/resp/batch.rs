//! Combines the commands of many connections into one request to the store.
//!
//! A request costs one log entry, one sync on a majority of disks and one message to each follower,
//! however many commands it holds. Each event loop has three queues, one for each *kind* of
//! request: reads, writes, and `Repeats`. The `Repeats` queue keeps these commands from delaying
//! the others:
//!
//! - *Postponed* commands, which the store has returned unexecuted and which must be sent again.
//!   That happens, for example, if other commands have used up the request's time or reply space,
//!   or if a write was delayed for so long that its client may have given up.
//! - Commands that their connection has held back during a drain, or because of a pub/sub backlog.
//! - New commands that are larger than 16 MiB, or whose Raft group has no leader.
//!
//! The store also postpones a command that needs the slow-command slot, which is the leader's
//! permission to run one long command at a time. Such a command is queued again like a new one,
//! because it must wait at the leader, which limits that wait.
//!
//! Within a queue, each destination has a *lane*, and only commands in the same lane may share a
//! request. There is a lane for each Raft group, and one more for pipelines that need several groups. With several
//! groups, slow commands use that lane too, but never share a request. Each group has a second lane for calls of
//! scripts that it is not known to have, because the search for a script may have to wait for a busy group.
//!
//! # Waits
//!
//! | a command waits | until |
//! |---|---|
//! | while its lane has two requests in flight. A lane for one of several groups already waits with one request in flight, unless 32 clients or 512 commands are waiting | a result arrives, or 10 ms have passed |
//! | for clients that have just received replies, and are expected to send again | they have sent, no command has arrived for 150 µs, 1 ms has passed, or 32 clients or 512 commands are waiting |
//! | while 256 requests of its kind are in flight | one of them completes; there is no time limit |
//! | while the results of the requests in flight could [fill their memory budget](result_budget) | one of them completes, or more client memory becomes free, which enlarges the budget. If a request has timed out, the commands of its lane that waited behind it get `TRYAGAIN` |
//!
//! In the lane for pipelines that need several groups, the threshold in the table's second row is
//! 1,024 commands instead of 512.
//!
//! The first two waits in the table serve to make requests larger. A single client does not wait, except behind the
//! request that acknowledges the elements it has popped. With several groups, the other groups' requests already keep
//! the nodes busy, so a small second request would add cost without adding throughput.
//!
//! The limits in the last two rows apply to all lanes together, so a slow group can use them up. A lane with no request
//! in flight therefore sends one anyway, once every request in flight is at least 200 ms old. Without this rule, a long
//! script in one group would delay the renewal of a lock in another group, which does not pause key expiry for it.
//! Groups that reply promptly exceed the limits by one request in total, and each slow group by one more. A command
//! that is larger than 16 MiB never passes a slow group in this way.
//!
//! While a queue holds more than 64 MiB, a new or postponed command for it gets `TRYAGAIN` instead of waiting. A
//! command stays in its batch if its client disconnects, even by a reset. The time in the queue counts towards the 2 s
//! after which a write is *late*: the store's sender then returns the write unsent, so that the front end can check
//! that its client is still connected. A request's 2 s start when its oldest command was queued, so a younger command
//! can return early, and is then resent even if its client has closed. The time in the queue does not count towards the
//! request's deadline.
//!
//! # Failures
//!
//! A failed operation does not affect the other operations of its request, and a failed group normally affects only the
//! clients that use that group. There are two exceptions:
//!
//! - Pipelines that need several groups share their requests, so each also waits for the slowest group of the other
//!   clients' pipelines. If that group fails, the commands that the router has not sent yet fail too.
//! - All groups share a queue's limits. If a slow group has used up those on the requests in flight, the healthy groups
//!   send one request at a time. If its waiting commands fill the queue, their commands get `TRYAGAIN`. Once a group is
//!   known to have no leader, its new commands use the queue `Repeats`, and no longer delay ordinary commands.

pub(super) mod closed_loop;
pub(super) mod result_budget;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Batch, Callers, Op};
use oarlock_sync::stages;

use self::closed_loop::Forecast;
use self::result_budget::{AnswerSize, Charge, ResultBudget};
use super::BatchRequest;
use super::event_queue::{AnsweredBatch, BatchPart, EventQueue, RequestKind};
use super::pipeline::{BYTES_MAX, COMMANDS_MAX, Sharing, StoreRequest};
use super::{Destination, Store};
use crate::error::{BatchResult, ExecuteError};
use crate::mistake::NodeMistake;

/// While this many requests of one kind are in flight, further commands are held back to fill the
/// next request.
const IN_FLIGHT_TARGET: usize = 2;

/// The longest time for which a command is held back because requests are in flight.
const HOLD_MAX: Duration = Duration::from_millis(10);

/// The batch stops waiting for expected clients when no command has arrived for this long.
const ARRIVAL_GAP_MAX: Duration = Duration::from_micros(150);

/// The longest time for which a command waits for expected clients.
const GATHER_MAX: Duration = Duration::from_millis(1);

/// The commands of this many clients, or this many commands, are worth a request of their own.
const ENOUGH_CLIENTS: usize = 32;
const ENOUGH_COMMANDS: usize = 512;

/// A new request's list of clients (`parts`) is preallocated for at most this many entries, because
/// some of the waiting commands may not fit into the request.
const RESERVED_COMMANDS_MAX: usize = 64;

/// The number of metadata operations that the store may add to a request: the batch layout, the
/// callers' identities, and the leader's timestamp.
const METADATA_OPS_MAX: usize = 3;

/// With this many requests of one kind in flight, a lane that has one of them sends no more, however long commands
/// wait.
const IN_FLIGHT_MAX: usize = 256;

/// A request that has been in flight for this long is assumed to be waiting for a slow group.
const SLOW_REQUEST_MIN: Duration = Duration::from_millis(200);

/// While the waiting commands of one kind exceed this size, further commands are rejected.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// One client's commands count at most this much towards `WAITING_BYTES_MAX`. So a single client
/// with a huge command cannot cause other clients' commands to be rejected.
const COUNTED_BYTES_MAX: usize = 16 << 20;

/// The commands that one event loop's connections have for the store.
pub(super) struct Batches {
    pub(super) store: Arc<dyn Store>,
    /// The event loop's queue, which receives the store's answers.
    pub(super) events: Arc<EventQueue>,
    /// Indexed by [`RequestKind`].
    queues: [CommandQueue; 3],
}

impl Batches {
    pub(super) fn new(store: Arc<dyn Store>, events: Arc<EventQueue>) -> Self {
        Self { store, events, queues: Default::default() }
    }

    /// Queues commands of the connection `token`. Fails if too many commands are waiting already.
    pub(super) fn push(
        &mut self,
        token: u64,
        request: StoreRequest,
        forecast: Forecast,
        now: Instant,
    ) -> Result<(), ExecuteError> {
        let is_read = request.ops.iter().all(Op::is_read);
        // Slow requests go to the `Repeats` queue. A very large request uses up the memory budget
        // of its queue. In the `Writes` queue, it would delay short writes that are urgent, such as
        // an application's renewal of a lock.
        let is_slow = request.bytes > COUNTED_BYTES_MAX || self.store.must_wait(&request.ops);
        let kind = match (is_slow, is_read) {
            (true, _) => RequestKind::Repeats,
            (false, true) => RequestKind::Reads,
            (false, false) => RequestKind::Writes,
        };
        self.push_as(kind, token, request, forecast, now)
    }

    /// Like [`push`](Self::push), for commands that the store has postponed.
    pub(super) fn push_again(
        &mut self,
        token: u64,
        request: StoreRequest,
        forecast: Forecast,
        now: Instant,
    ) -> Result<(), ExecuteError> {
        // A request that needs the slow-command slot (the permission to run a long command) waits
        // for it at the leader, which limits that wait. Time spent in the `Repeats` queue would not
        // count towards the leader's limit, so such a request is queued like a new one.
        if request.sharing == Sharing::SlowSlot {
            return self.push(token, request, forecast, now);
        }
        self.push_as(RequestKind::Repeats, token, request, forecast, now)
    }

    fn push_as(
        &mut self,
        kind: RequestKind,
        token: u64,
        request: StoreRequest,
        forecast: Forecast,
        now: Instant,
    ) -> Result<(), ExecuteError> {
        let queue = &mut self.queues[kind as usize];
        if queue.bytes > WAITING_BYTES_MAX {
            return Err(ExecuteError::Busy);
        }

        queue.bytes += request.bytes.min(COUNTED_BYTES_MAX);
        let group = match self.store.destination_of(&request.ops) {
            // A request that waits for the slow-command slot uses another lane, so that it does not
            // hold up the group's other commands.
            Destination::Group(_) | Destination::GroupAfterSearch(_)
                if request.sharing == Sharing::SlowSlot =>
            {
                Destination::SeveralGroups
            }
            group => group,
        };
        let lane = queue.lanes.entry(group).or_default();
        lane.is_divided = group == Destination::SeveralGroups;
        lane.ops += request.ops.len();
        let next_is_expected = forecast.next_is_expected;
        lane.waiting.push_back(Waiting { token, request, next_is_expected, since: now });
        if forecast.was_expected {
            queue.expected_clients = queue.expected_clients.saturating_sub(1);
        }
        queue.last_activity = Some(now);
        Ok(())
    }

    /// Records that a request has its result. Those of its clients that usually send their next
    /// command at once are now counted as expected, so that the next request waits briefly for
    /// them.
    pub(super) fn on_answered(&mut self, batch: &AnsweredBatch, now: Instant) {
        let queue = &mut self.queues[batch.kind as usize];
        queue.in_flight -= 1;
        let lane = queue.lanes.get_mut(&batch.group).expect("lanes stay");
        lane.in_flight -= 1;
        let answer_bytes = batch.answer_bytes();
        if batch.has_timed_out() {
            lane.timed_out_at = Some(now);
        } else if answer_bytes.is_some() {
            lane.timed_out_at = None;
        }
        queue.budget.release(batch.charge, answer_bytes);
        queue.expected_clients += batch.parts.iter().filter(|part| part.next_is_expected).count();
        queue.last_activity = Some(now);
    }

    /// Sets the memory that the requests in flight and their answers may take.
    pub(super) fn set_result_budget(&mut self, bytes: usize) {
        let for_each = bytes / self.queues.len();
        self.queues.iter_mut().for_each(|queue| queue.budget.bytes_max = for_each);
    }

    /// Sends all requests that are due to the store.
    pub(super) fn submit(&mut self, now: Instant) {
        for kind in [RequestKind::Writes, RequestKind::Reads, RequestKind::Repeats] {
            while let Some(due) = self.queues[kind as usize].pop_due_request(now) {
                let DueRequest { group, since, ops, batch, callers, parts, charge } = due;
                let completion = Completion {
                    events: Arc::clone(&self.events),
                    kind,
                    group,
                    submitted_at: now,
                    charge: charge.unwrap_or_default(),
                    parts,
                    result: STOPPED,
                };
                if charge.is_none() {
                    completion.complete(BatchResult::Whole(Err(ExecuteError::Busy)));
                    continue;
                }
                let done = Box::new(move |result| completion.complete(result));
                let request =
                    BatchRequest { ops, batch, callers: Some(callers), admitted_at: Some(since) };
                self.store.execute_batch(request, done);
            }
        }
    }

    /// Like [`submit`](Self::submit), but only if enough commands are waiting (see
    /// `Lane::has_enough`). The event loop calls this while it is still reading sockets.
    pub(super) fn submit_if_enough(&mut self, now: Instant) {
        if self.queues.iter().flat_map(|queue| queue.lanes.values()).any(Lane::has_enough) {
            self.submit(now);
        }
    }

    /// Whether commands that write to `group` are waiting for their request.
    pub(super) fn has_waiting_writes(&self, group: Destination) -> bool {
        self.queues[RequestKind::Writes as usize]
            .lanes
            .get(&group)
            .is_some_and(|lane| !lane.waiting.is_empty())
    }

    /// When the next request is due, unless a command or an answer arrives before then.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queues.iter().filter_map(CommandQueue::next_due).map(|(deadline, _)| deadline).min()
    }
}

/// The waiting commands of one [`RequestKind`].
#[derive(Default)]
struct CommandQueue {
    lanes: BTreeMap<Destination, Lane>,
    /// The approximate size of all waiting commands.
    bytes: usize,
    /// The number of requests that the store has not answered yet.
    in_flight: usize,
    budget: ResultBudget,
    /// The number of clients that were just answered, and whose next command is expected at once.
    expected_clients: usize,
    /// When a command or an answer last arrived.
    last_activity: Option<Instant>,
}

/// Commands that may share a request.
#[derive(Default)]
struct Lane {
    /// Whether each of its requests is divided among several groups.
    is_divided: bool,
    /// When a request has last had no answer in time, unless one was answered since.
    timed_out_at: Option<Instant>,
    /// Oldest first.
    waiting: VecDeque<Waiting>,
    /// The number of their operations.
    ops: usize,
    /// The number of its requests that the store has not answered yet.
    in_flight: usize,
    /// When its latest request was sent.
    sent_at: Option<Instant>,
}

/// The commands of one connection that wait for a request.
struct Waiting {
    token: u64,
    request: StoreRequest,
    /// See [`Forecast::next_is_expected`].
    next_is_expected: bool,
    since: Instant,
}

/// A request that is made of waiting commands.
struct DueRequest {
    group: Destination,
    /// When the oldest of them was queued.
    since: Instant,
    ops: Vec<Op>,
    /// Which operations belong to which client. `batch` tells that to the store, and `parts` lets
    /// the event loop hand each client its results.
    batch: Batch,
    parts: Vec<BatchPart>,
    callers: Callers,
    /// The memory that is reserved for the request's results. `None` if the result budget stayed
    /// full until an earlier request timed out, in which case this request fails without being
    /// sent.
    charge: Option<Charge>,
}

impl Lane {
    /// Whether enough commands are waiting to send a request now, without waiting for more clients.
    fn has_enough(&self) -> bool {
        let enough_commands = if self.is_divided { COMMANDS_MAX } else { ENOUGH_COMMANDS };
        self.waiting.len() >= ENOUGH_CLIENTS || self.ops >= enough_commands
    }

    /// When a request timed out, if the oldest waiting command was already waiting behind it.
    fn timeout_ahead(&self) -> Option<Instant> {
        let oldest = self.waiting.front()?.since;
        self.timed_out_at.filter(|at| oldest <= *at)
    }
}

impl CommandQueue {
    /// When the next request is due, unless a command or an answer arrives before then, and its group.
    fn next_due(&self) -> Option<(Instant, Destination)> {
        self.lanes
            .iter()
            .filter_map(|(group, lane)| Some((self.deadline_of(*group, lane)?, *group)))
            .min()
    }

    fn deadline_of(&self, group: Destination, lane: &Lane) -> Option<Instant> {
        // In a sharded cluster, the other groups' requests keep the nodes busy. So a second request
        // is sent to the same group only if enough commands are waiting (see `Lane::has_enough`).
        let in_flight_target = if matches!(group, Destination::Group(_)) && !lane.has_enough() {
            1
        } else {
            IN_FLIGHT_TARGET
        };
        let oldest = lane.waiting.front()?.since;
        if self.in_flight >= IN_FLIGHT_MAX {
            self.overtakes_slow_groups_at(lane)
        } else if self.budget.is_full() {
            // The result budget is full. If a request of this lane has timed out, the commands that
            // were already waiting behind it are due now, so that they fail too.
            lane.timeout_ahead().or_else(|| self.overtakes_slow_groups_at(lane))
        } else if lane.in_flight >= in_flight_target {
            Some(oldest + HOLD_MAX)
        } else if self.expected_clients > 0 && !lane.has_enough() {
            let last_activity = self.last_activity.unwrap_or(oldest);
            Some((last_activity + ARRIVAL_GAP_MAX).min(oldest + GATHER_MAX))
        } else {
            Some(oldest)
        }
    }

    /// When `lane` may send a request although the requests in flight have used up the queue's limits. That is never
    /// the case while it has a request in flight itself, or for a very large command, whose copies need much memory.
    fn overtakes_slow_groups_at(&self, lane: &Lane) -> Option<Instant> {
        let may_overtake =
            |it: &&Waiting| lane.in_flight == 0 && it.request.bytes <= COUNTED_BYTES_MAX;
        let oldest = lane.waiting.front().filter(may_overtake)?.since;
        let busy_lanes = self.lanes.values().filter(|it| it.in_flight > 0);
        let newest_request = busy_lanes.filter_map(|it| it.sent_at).max()?;
        Some(oldest.max(newest_request + SLOW_REQUEST_MIN))
    }

    /// If a request is due, fills it with the oldest commands.
    fn pop_due_request(&mut self, now: Instant) -> Option<DueRequest> {
        let (_, group) = self.next_due().filter(|(deadline, _)| *deadline <= now)?;
        let lane = self.lanes.get_mut(&group)?;
        let oldest = lane.waiting.front()?;
        let sharing = oldest.request.sharing;
        let since = oldest.since;
        let is_refused = self.budget.is_full() && lane.timeout_ahead().is_some();
        stages::asked(since);

        // If the wait has run out, the clients that have not sent a command are no longer expected.
        if !lane.has_enough() {
            self.expected_clients = 0;
        }
        self.in_flight += 1;
        lane.in_flight += 1;
        lane.sent_at = Some(now);

        let reserved = lane.waiting.len().min(RESERVED_COMMANDS_MAX);
        let mut batch = Batch::default();
        batch.takes_slow_slot = sharing == Sharing::SlowSlot;
        batch.takes_leases = true;
        let mut ops = Vec::with_capacity(lane.ops.min(COMMANDS_MAX) + METADATA_OPS_MAX);
        let mut parts = Vec::with_capacity(reserved);
        let mut callers = Callers::default();
        let mut bytes = 0;
        let mut answer_bytes_max = 0_usize;
        while let Some(Waiting { request, .. }) = lane.waiting.front() {
            let bytes_with_it = bytes + request.bytes;
            let commands_fit =
                ops.len() + request.ops.len() <= COMMANDS_MAX && bytes_with_it <= BYTES_MAX;
            let may_share =
                matches!(sharing, Sharing::Reads | Sharing::Writes) && request.sharing == sharing;
            let may_join = parts.is_empty() || (may_share && commands_fit);
            if !may_join {
                break;
            }

            let Some(waiting) = lane.waiting.pop_front() else { break };
            bytes = bytes_with_it;
            answer_bytes_max = answer_bytes_max.saturating_add(waiting.request.answer_bytes_max);
            self.bytes -= waiting.request.bytes.min(COUNTED_BYTES_MAX);
            lane.ops -= waiting.request.ops.len();
            let StoreRequest { transactions, flags, .. } = &waiting.request;
            batch.push_client(waiting.request.ops.len(), transactions, *flags);
            parts.push(BatchPart {
                token: waiting.token,
                ops: waiting.request.ops.len(),
                next_is_expected: waiting.next_is_expected,
            });
            let caller = waiting.request.caller.filter(|_| !NodeMistake::TrustsOwnUsers.is_made());
            callers.push(waiting.request.ops.len(), caller);
            ops.extend(waiting.request.ops);
        }

        let size = if batch.takes_slow_slot {
            AnswerSize::SlowCommand
        } else if ops.iter().any(|op| op.words().is_some()) {
            AnswerSize::OpenEnded(answer_bytes_max)
        } else {
            AnswerSize::AtMost(answer_bytes_max)
        };
        let charge = (!is_refused).then(|| self.budget.charge(bytes, size));
        Some(DueRequest { group, since, ops, batch, parts, callers, charge })
    }
}

/// Carries the result of a request to the event loop.
///
/// The result is sent on drop, so the clients get an answer even if the store drops the callback
/// without calling it.
struct Completion {
    events: Arc<EventQueue>,
    kind: RequestKind,
    group: Destination,
    submitted_at: Instant,
    charge: Charge,
    parts: Vec<BatchPart>,
    /// [`STOPPED`] until the store answers.
    result: BatchResult,
}

const STOPPED: BatchResult = BatchResult::Whole(Err(ExecuteError::Stopped));

impl Completion {
    fn complete(mut self, result: BatchResult) {
        self.result = result;
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let answered = AnsweredBatch {
            kind: self.kind,
            group: self.group,
            submitted_at: self.submitted_at,
            charge: self.charge,
            write: stages::answering(),
            parts: std::mem::take(&mut self.parts),
            result: std::mem::replace(&mut self.result, STOPPED),
        };
        // If the event loop has ended, no connection is left to answer.
        let _ = self.events.push(|events| events.answered.push(answered));
    }
}

#[cfg(test)]
mod tests;

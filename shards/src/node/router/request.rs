//! One request on its way through the groups: which calls it needs next, and what their answers mean.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Range;
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::{Callers, Scope, scope_of};
use oarlock_kvserver::{Answer, Batch, ExecuteError, Op, OpError};

use super::origin::{OnResult, Origin, Progress};
use super::replies::merge;
use super::scripts::Hash;
use crate::config::{FIRST, GroupId};
use crate::node::group_clients::UNKNOWN_RESULT;
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::node::view::View;
use crate::sessions::RequestId;
use crate::slots::SlotSet;

/// How long a request waits for a slot that is between two owners.
const SLOT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two rounds is this fraction of the time that the request has waited so far,
/// up to [`PAUSE_MAX`].
const PAUSE_DIVISOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_millis(20);

const FLUSH_REFUSED: &[u8] =
    b"-TRYAGAIN slots are moving; flush when `oarlock group list` shows that they have\r\n";

/// Which operations of a request belong together.
pub(super) enum Atomicity {
    /// Each of these ranges is a transaction. No operation may be postponed.
    Transactions(Vec<Range<usize>>),
    /// The operations are those of independent clients.
    Batch(Batch),
}

impl Atomicity {
    /// All of `ops` are one transaction.
    pub(super) fn whole(ops: &[Op]) -> Self {
        Self::Transactions(iter::once(0..ops.len()).collect())
    }
}

/// A request whose caller has no result yet. Dropping it sends the result.
pub(super) struct PendingRequest {
    ops: Vec<PendingOp>,
    /// Set for the commands of the front end.
    batch: Option<Batch>,
    callers: Option<Callers>,
    admitted_at: Option<Instant>,
    /// Set for the request of a clerk.
    id: Option<RequestId>,
    /// The groups' answers to the broadcast of the current round, with the slots that each covers.
    broadcast_answers: Vec<(SlotSet, Answer)>,
    /// The groups whose clients have returned that broadcast as late.
    returned_by: BTreeSet<GroupId>,
    /// The error after which no further round begins.
    error: Option<ExecuteError>,
    misses: Misses,
    /// The scripts that were looked for on behalf of this request.
    pub(super) sought: BTreeSet<(GroupId, Hash)>,
    done: Option<OnResult>,
}

struct PendingOp {
    op: Op,
    scope: Scope,
    progress: Progress,
}

/// The rounds in a row that left an operation unanswered, because no group served its slot.
#[derive(Default)]
struct Misses {
    count: usize,
    /// When the first of these rounds ended.
    since: Option<Instant>,
    /// When the latest one ended.
    latest: Option<Instant>,
    /// Whether a call of these rounds was returned as late, so that the request's writes must not be sent.
    has_become_late: bool,
    /// Whether the current round only probes which slots are served. That begins with the round after a late call.
    ///
    /// Returning the late writes to the front end at once would restart [`SLOT_TIMEOUT`], which is longer than the
    /// lateness threshold and would thus never expire. So an operation is returned only when a group serves its slot.
    is_probing: bool,
}

/// The call that a round makes to one group.
pub(super) struct GroupCall {
    pub(super) group: GroupId,
    pub(super) command: ShardCommand,
    /// The position within the request of each operation in `command`.
    pub(super) positions: Vec<usize>,
    pub(super) batch: Option<Batch>,
    pub(super) callers: Option<Callers>,
}

/// The scope of each operation, or the error that refuses it. The operations of a transaction all
/// get their combined scope, so that they go to one group or are refused together.
fn scopes_of(ops: &[Op], transactions: &[Range<usize>]) -> Vec<Result<Scope, OpError>> {
    let mut scopes: Vec<_> = ops.iter().map(scope_of).collect();
    for transaction in transactions.iter().filter(|transaction| transaction.len() > 1) {
        let scopes = &mut scopes[transaction.clone()];
        let combined = scopes.iter().try_fold(Scope::Any, |all, scope| all.with((*scope)?));
        scopes.fill(combined);
    }
    scopes
}

impl PendingOp {
    /// An operation that the router refuses has its answer from the start.
    fn new(op: Op, scope: Result<Scope, OpError>, is_moving: bool) -> Self {
        let answer = match scope {
            Ok(Scope::AllKeys) if is_moving && !op.is_read() => {
                Some(Answer::Reply(FLUSH_REFUSED.into()))
            }
            Ok(_) => None,
            Err(error) => Some(Answer::Error(error)),
        };
        let progress = Progress { answer, ..Progress::default() };
        Self { op, scope: scope.unwrap_or(Scope::Any), progress }
    }

    /// Whether the operation must not be sent again once it has been executed. A script is only cached,
    /// and a settlement may be sent any number of times.
    fn must_not_repeat(&self) -> bool {
        !self.op.is_read()
            && self.scope != Scope::AllScripts
            && !matches!(self.op, Op::Settle { .. })
    }

    fn slot(&self) -> Option<u16> {
        slot_of(self.scope)
    }
}

/// The slot whose owner executes an operation of this `scope`; `None` for a broadcast.
pub(super) fn slot_of(scope: Scope) -> Option<u16> {
    match scope {
        Scope::Slot(slot) => Some(slot),
        // Any group can execute it, so the owner of slot 0 does.
        Scope::Any => Some(0),
        Scope::AllKeys | Scope::AllScripts | Scope::Settings => None,
    }
}

impl PendingRequest {
    /// A request for `ops`. A flush is refused while any slot `is_moving`.
    pub(super) fn new(ops: Vec<Op>, atomicity: Atomicity, origin: Origin, is_moving: bool) -> Self {
        let Origin { id, callers, admitted_at, done } = origin;
        let (transactions, batch) = match atomicity {
            Atomicity::Transactions(transactions) => (transactions, None),
            Atomicity::Batch(batch) => (batch.transactions().collect(), Some(batch)),
        };
        let scopes = scopes_of(&ops, &transactions);
        let ops = ops.into_iter().zip(scopes);
        Self {
            ops: ops.map(|(op, scope)| PendingOp::new(op, scope, is_moving)).collect(),
            batch,
            callers,
            admitted_at,
            id,
            broadcast_answers: Vec::new(),
            returned_by: BTreeSet::new(),
            error: None,
            misses: Misses::default(),
            sought: BTreeSet::new(),
            done: Some(done),
        }
    }

    /// The time by which the calls of the next round count as late. Those that complete a broadcast never do.
    pub(super) fn admitted_at(&self) -> Option<Instant> {
        self.admitted_at.filter(|_| self.returned_by.is_empty())
    }

    pub(super) fn first_unanswered(&self) -> Option<usize> {
        self.ops.iter().position(|op| op.progress.answer.is_none())
    }

    /// The calls of the round that begins with the operation at the position `first`.
    pub(super) fn next_calls(&self, first: usize, view: &View) -> Vec<GroupCall> {
        match self.ops[first].slot() {
            Some(_) => self.calls_to_owners(view),
            None => self.broadcast_calls(first, view),
        }
    }

    /// The calls for all unanswered operations up to the next broadcast: one call for each group.
    fn calls_to_owners(&self, view: &View) -> Vec<GroupCall> {
        let mut by_group: BTreeMap<GroupId, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        for (position, pending) in self.ops.iter().enumerate() {
            if pending.progress.answer.is_some() {
                continue;
            }
            let Some(slot) = pending.slot() else { break };

            // After a miss, the old and the new owner of a moving slot are asked in turn.
            let group = view.possible_owners(slot)[self.misses.count % 2];
            let (positions, ops) = by_group.entry(group).or_default();
            positions.push(position);
            ops.push((slot, pending.op.clone()));
        }

        by_group
            .into_iter()
            .map(|(group, (positions, ops))| {
                if self.misses.is_probing {
                    return probe(group, positions, &ops);
                }
                let command = ShardCommand::Ops { ops, request_id: self.id };
                self.call(group, command, positions)
            })
            .collect()
    }

    /// The calls that send the operation at `position` to every group that it concerns.
    fn broadcast_calls(&self, position: usize, view: &View) -> Vec<GroupCall> {
        let call_to = |group| {
            let command = ShardCommand::Broadcast(self.ops[position].op.clone());
            self.call(group, command, vec![position])
        };
        let groups = match &self.ops[position] {
            _ if !self.returned_by.is_empty() => self.returned_by.iter().copied().collect(),
            PendingOp { scope: Scope::Settings, op, .. } if op.is_read() => {
                // After a miss, that group and the first are asked in turn.
                vec![[view.source_of_settings(), FIRST][self.misses.count % 2]]
            }
            PendingOp { scope: Scope::Settings, .. } => vec![FIRST],
            _ => view.open_groups(),
        };
        groups.into_iter().map(call_to).collect()
    }

    fn call(&self, group: GroupId, command: ShardCommand, positions: Vec<usize>) -> GroupCall {
        let batch = self.batch.as_ref().map(|batch| batch.select(&positions));
        let callers = self.callers.as_ref().map(|callers| callers.select(&positions));
        GroupCall { group, command, positions, batch, callers }
    }

    /// Postpones the unanswered operations that follow a postponed one of the same client.
    fn postpone_later_operations(&mut self) {
        for positions in self.batch.iter().flat_map(Batch::clients) {
            let is_postponed =
                |op: &PendingOp| op.progress.answer.as_ref().is_some_and(Answer::is_postponed);
            for later in self.ops[positions].iter_mut().skip_while(|op| !is_postponed(op)) {
                later.progress.answer.get_or_insert(Answer::Error(OpError::Deferred));
            }
        }
    }

    /// Records the result of `group` for the operations at `positions`.
    pub(super) fn record(
        &mut self,
        group: GroupId,
        positions: &[usize],
        result: Result<ShardOutput, ExecuteError>,
    ) {
        self.returned_by.remove(&group);
        let are_probes = self.misses.is_probing;
        match result {
            Ok(ShardOutput::Answers(answers)) if answers.is_empty() => {
                self.take_back(group, positions);
            }
            Ok(ShardOutput::Answers(answers)) => {
                let deferred = Answer::Error(OpError::Deferred);
                for (&position, answer) in positions.iter().zip(answers.iter()) {
                    if *answer != Answer::Error(OpError::NotRouted) {
                        let answer = if are_probes { &deferred } else { answer };
                        let pending = &mut self.ops[position];
                        pending.progress.may_have_written =
                            pending.must_not_repeat() && !answer.is_postponed();
                        pending.progress.answer = Some(answer.clone());
                    }
                }
            }
            // A group without slots may have left the cluster, and then gets no changes of the settings.
            Ok(ShardOutput::Broadcast { owned, .. })
                if self.ops[positions[0]].scope == Scope::Settings
                    && group != FIRST
                    && owned == SlotSet::default() => {}
            Ok(ShardOutput::Broadcast { owned, answer }) => {
                let pending = &mut self.ops[positions[0]];
                pending.progress.may_have_written |=
                    pending.must_not_repeat() && !answer.is_postponed();
                self.broadcast_answers.push((owned, answer));
            }
            Ok(_) => self.fail(positions, UNKNOWN_RESULT),
            // This node has no client of the group yet, or none any more. The next round tries again.
            Err(ExecuteError::Stopped) => {}
            Err(error) => self.fail(positions, error),
        }
    }

    /// Records that the client of `group` has returned the operations at `positions` as late.
    fn take_back(&mut self, group: GroupId, positions: &[usize]) {
        if self.id.is_some() {
            // Another node may have executed a clerk's request, so the clerk must repeat it with the same id.
            let reason = "the request has waited too long at this node".to_owned();
            self.fail(positions, ExecuteError::NoLeader { reason });
        } else if self.ops[positions[0]].slot().is_none() {
            self.returned_by.insert(group);
        } else if self.misses.count > 0 {
            self.misses.has_become_late = true;
        } else {
            for &position in positions {
                self.ops[position].progress.answer = Some(Answer::Error(OpError::Deferred));
            }
        }
    }

    fn fail(&mut self, positions: &[usize], error: ExecuteError) {
        for &position in positions {
            let PendingOp { op, progress, .. } = &mut self.ops[position];
            progress.may_have_written |= error.may_have_taken_effect() && !op.is_read();
            progress.error = Some(error.clone());
        }
        self.error = Some(error);
    }

    /// Ends the round that was to answer the operations at `positions`. Returns when the next round
    /// is due; `None` if the request is answered or has failed.
    pub(super) fn end_round(&mut self, positions: Range<usize>) -> Option<Instant> {
        if self.error.is_some() {
            return None;
        }
        if !self.returned_by.is_empty() {
            let broadcast = &mut self.ops[positions.start].progress;
            if broadcast.may_have_written {
                return Some(Instant::now());
            }
            broadcast.answer = Some(Answer::Error(OpError::Deferred));
            self.returned_by.clear();
            self.broadcast_answers.clear();
        }
        if !self.broadcast_answers.is_empty() {
            let broadcast = &mut self.ops[positions.start];
            broadcast.progress.answer =
                merge(&broadcast.op, broadcast.scope, std::mem::take(&mut self.broadcast_answers));
        }
        self.postpone_later_operations();
        if are_answered(&self.ops) {
            return None;
        }

        let now = Instant::now();
        if are_answered(&self.ops[positions]) {
            self.misses = Misses::default();
            return Some(now);
        }

        // A late call says nothing about the slot, so it is no miss. The same groups are probed at once.
        if self.misses.has_become_late && !self.misses.is_probing {
            self.misses.is_probing = true;
            return Some(now);
        }

        // A round that outlasts the time-out has waited behind a long command, and so has the move.
        if self.misses.latest.replace(now).is_some_and(|latest| now - latest > SLOT_TIMEOUT) {
            self.misses.since = None;
        }
        self.misses.count += 1;
        let waited = now - *self.misses.since.get_or_insert(now);
        if waited > SLOT_TIMEOUT {
            let reason = "a slot is between two groups; see `oarlock group list`".to_owned();
            self.error = Some(ExecuteError::NoLeader { reason });
            return None;
        }
        Some(now + (waited / PAUSE_DIVISOR).min(PAUSE_MAX))
    }
}

/// A call that has no effect, and shows for each of `ops` whether `group` serves its slot.
///
/// The probe is a read of a command that does not exist. Unlike a real read it has no key, so it is valid for any slot,
/// and it needs no permission. A node would refuse anything else from a gateway.
fn probe(group: GroupId, positions: Vec<usize>, ops: &[(u16, Op)]) -> GroupCall {
    let words = vec!["SLOTPROBE".into()];
    let read = Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words };
    let ops = ops.iter().map(|(slot, _)| (*slot, read.clone())).collect();
    let command = ShardCommand::Ops { ops, request_id: None };
    GroupCall { group, command, positions, batch: None, callers: None }
}

fn are_answered(ops: &[PendingOp]) -> bool {
    ops.iter().all(|op| op.progress.answer.is_some())
}

/// The result is sent on drop so that the caller gets one in every case, even when the node stops.
impl Drop for PendingRequest {
    fn drop(&mut self) {
        let Some(done) = self.done.take() else { return };

        let ops = self.ops.drain(..).map(|op| op.progress).collect();
        done.conclude(
            ops,
            self.batch.as_ref(),
            self.error.as_ref().unwrap_or(&ExecuteError::Stopped),
        );
    }
}

#[cfg(test)]
mod tests;

//! One request on its way through the groups: which calls it needs next, and what their answers mean.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Range;
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::sharding::{Callers, Scope, scope_of};
use oarlock_kvserver::{Answer, Batch, ExecuteError, Op, OpError};

use super::origin::{OnResult, Origin, Progress};
use super::replies::BroadcastAnswers;
use super::scripts::Hash;
use crate::config::{FIRST, GroupId};
use crate::node::group_clients::UNKNOWN_RESULT;
use crate::node::messages::{ShardCommand, ShardOutput};
use crate::node::view::View;
use crate::sessions::RequestId;
use crate::slots::SlotSet;

/// How long a request waits for a slot that no group serves, because the slot's old owner has given it up and its new
/// owner has not taken over yet.
const SLOT_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two rounds is the time that the request has waited so far, divided by this number, and at most
/// [`PAUSE_MAX`].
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
    /// The answers that the groups have given so far to an operation that was sent to all of them (a *broadcast*).
    /// Between two rounds this is empty, unless a flush has been executed by only some of the groups.
    broadcast_answers: BroadcastAnswers,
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

/// Tracks a request's consecutive *misses*. A miss is a round of calls that left an operation unanswered, because no
/// group served the operation's slot.
#[derive(Default)]
struct Misses {
    count: usize,
    /// When the first of these rounds ended.
    since: Option<Instant>,
    /// When the latest one ended.
    latest: Option<Instant>,
    /// Whether a group's client has returned a call of these rounds unexecuted, because the request has waited too long
    /// (is *late*). The request's clients may have disconnected, so its writes must not be sent any more.
    has_become_late: bool,
    /// Whether the current round sends *probes* instead of the real operations. A probe has no effect, and only shows
    /// whether a group serves a slot. Probing begins in the round after `has_become_late` was set.
    ///
    /// An operation is returned to the front end, which sends it again, only once a probe shows that a group serves its
    /// slot. Returning it at once would restart [`SLOT_TIMEOUT`] with each new attempt. A request becomes late before
    /// that timeout expires, so it would never fail, even if the slot stayed unavailable.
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

/// Computes the `Scope` of each operation, which says whether it concerns one slot or all groups, or else the error
/// that refuses the operation. All operations of a transaction get the transaction's combined scope, so that they go to
/// one group or are refused together.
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

    /// Whether the operation must not be sent again once it has been executed. That holds for all writes, with two
    /// exceptions that are idempotent. One is a command on the script cache. The other is `Op::UpdateLease`, which
    /// acknowledges, returns or extends the lease on a popped element.
    fn must_not_repeat(&self) -> bool {
        !self.op.is_read()
            && self.scope != Scope::AllScripts
            && !matches!(self.op, Op::UpdateLease { .. })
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
            broadcast_answers: BroadcastAnswers::default(),
            error: None,
            misses: Misses::default(),
            sought: BTreeSet::new(),
            done: Some(done),
        }
    }

    /// The time from which a group's client measures whether the next round's calls have waited too long to be sent.
    /// Returns `None`, which disables that check, if the round completes a broadcast that other groups have already
    /// executed.
    pub(super) fn admitted_at(&self) -> Option<Instant> {
        self.admitted_at.filter(|_| self.broadcast_answers.is_empty())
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

            // While a slot migrates, either of two groups may own it. Switch to the other group after each round that
            // left an operation unanswered.
            let group = view.possible_owners(slot)[self.misses.count % 2];
            let (positions, ops) = by_group.entry(group).or_default();
            positions.push(position);
            ops.push((slot, pending.op.clone()));
        }

        by_group
            .into_iter()
            .map(|(group, (positions, ops))| {
                if self.misses.is_probing {
                    return probe(group, positions, ops.iter().map(|(slot, _)| *slot));
                }
                let command = ShardCommand::Ops { ops, request_id: self.id };
                self.call(group, command, positions)
            })
            .collect()
    }

    /// The calls that send the operation at `position` to the groups that must still execute it.
    ///
    /// A flush can be incomplete although all groups in `view` have executed it. The remaining slots have then migrated
    /// either to a group that was already flushed, or to one that this process does not know yet. The view cannot tell
    /// which, because it may be stale. So the calls are [probes](probe) that search for the owner of a remaining slot.
    fn broadcast_calls(&self, position: usize, view: &View) -> Vec<GroupCall> {
        let call_to = |group| {
            let command = ShardCommand::Broadcast(self.ops[position].op.clone());
            let mut call = self.call(group, command, vec![position]);
            if let Some(batch) = &mut call.batch {
                batch.takes_slow_slot |= self.broadcast_answers.is_slow_command_at(group);
            }
            call
        };
        let groups = match &self.ops[position] {
            PendingOp { scope: Scope::Settings, op, .. } if op.is_read() => {
                // After each round without an answer, switch between the preferred source of the settings and group 1.
                vec![[view.source_of_settings(), FIRST][self.misses.count % 2]]
            }
            PendingOp { scope: Scope::Settings, .. } => vec![FIRST],
            _ => view.open_groups(),
        };

        let is_executed_by = |group: &GroupId| self.broadcast_answers.is_executed_by(*group);
        if let Some(slot) = self.broadcast_answers.unflushed_slot()
            && groups.iter().all(is_executed_by)
        {
            return groups.into_iter().map(|group| probe(group, vec![position], [slot])).collect();
        }
        groups.into_iter().filter(|group| !is_executed_by(group)).map(call_to).collect()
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
        let are_probes = self.misses.is_probing;
        match result {
            // A group that has executed the flush receives only probes.
            Ok(ShardOutput::Answers(answers)) if self.broadcast_answers.is_executed_by(group) => {
                if answers.iter().any(|answer| *answer != Answer::Error(OpError::NotRouted)) {
                    self.broadcast_answers.repeat_at(group);
                }
            }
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
            // Ignore settings that were read from a group without slots. Such a group may have left the cluster, in
            // which case it no longer receives changes and its settings are stale.
            Ok(ShardOutput::Broadcast { owned, .. })
                if self.ops[positions[0]].scope == Scope::Settings
                    && group != FIRST
                    && owned == SlotSet::default() => {}
            Ok(ShardOutput::Broadcast { owned, answer }) => {
                self.broadcast_answers.record(group, owned, answer);
                let pending = &mut self.ops[positions[0]];
                pending.progress.may_have_written |=
                    pending.must_not_repeat() && self.broadcast_answers.is_executed_by(group);
            }
            Ok(_) => self.fail(positions, UNKNOWN_RESULT),
            // This node has no client of the group yet, or none any more. The next round tries again.
            Err(ExecuteError::Stopped) => {}
            Err(error) => self.fail(positions, error),
        }
    }

    /// Handles a call that the client of `group` has returned unexecuted, because the request had waited too long.
    /// `positions` are the positions of the call's operations in the request.
    fn take_back(&mut self, group: GroupId, positions: &[usize]) {
        if self.id.is_some() {
            // Another node may have executed a clerk's request, so the clerk must repeat it with the same id.
            let reason = "the request has waited too long at this node".to_owned();
            self.fail(positions, ExecuteError::NoLeader { reason });
        } else if self.ops[positions[0]].slot().is_none() {
            let deferred = Answer::Error(OpError::Deferred);
            self.broadcast_answers.record(group, SlotSet::default(), deferred);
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
        if !self.broadcast_answers.is_empty() {
            let PendingOp { op, scope, progress } = &mut self.ops[positions.start];
            progress.answer = self.broadcast_answers.end_round(op, *scope);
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

        // The call was returned unexecuted because it had waited too long. That does not show whether the group serves
        // the slot, so the round does not count as a miss. Ask the same groups again at once, with calls that have no
        // effect.
        if self.misses.has_become_late && !self.misses.is_probing {
            self.misses.is_probing = true;
            return Some(now);
        }

        // If this round alone took longer than `SLOT_TIMEOUT`, it has waited behind a long-running command. That
        // command has also delayed the slot migration, so restart the timeout.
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

/// A call that has no effect, and shows for each of `slots` whether `group` serves it.
///
/// The call contains, for each slot, a read-only command that does not exist (`SLOTPROBE`). Unlike a real read,
/// this command has no key, so it is valid for any slot, and it needs no permission. A node would refuse any other
/// substitute from a gateway.
fn probe(group: GroupId, positions: Vec<usize>, slots: impl IntoIterator<Item = u16>) -> GroupCall {
    let words = vec!["SLOTPROBE".into()];
    let read = Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words };
    let ops = slots.into_iter().map(|slot| (slot, read.clone())).collect();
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

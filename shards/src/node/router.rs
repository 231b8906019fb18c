//! Sends each operation of a request to the group that owns its slot.
//!
//! A request is executed in *rounds*. A round makes one call to each group involved, so operations
//! on the same slot keep their order, and a transaction becomes a single log entry.
//!
//! If a group answers that it does not own a slot, the operation is sent again in the next round.
//! Nothing else is ever sent again, so each operation takes effect once. If a group postpones an
//! operation of a batch, the client's later operations are postponed too, unless they have been sent.
//!
//! A *broadcast*, such as `DBSIZE`, goes to all groups. It gets a round of its own, after the
//! operations before it have been answered.

pub(super) mod clerk_service;
mod replies;
mod scripts;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, at, never, select};
use oarlock_kvserver::resp::Done;
use oarlock_kvserver::sharding::{Scope, scope_of, typed_scan_of};
use oarlock_kvserver::{Answer, Answers, Batch, ExecuteError, Op, OpError, Request};
use oarlock_rpc::codec;
use parking_lot::Mutex;

use self::replies::merge;
use self::scripts::{Hash, KnownScripts, Supply};
use super::local_groups::{LocalGroups, UNKNOWN_RESULT};
use super::messages::{ShardCommand, ShardOutput};
use super::view::View;
use crate::config::{FIRST, GroupId};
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

/// Presents all groups as one [`Store`](oarlock_kvserver::resp::Store).
#[derive(Clone)]
pub(super) struct Router {
    pub(super) groups: Arc<LocalGroups>,
    /// Leads to the router thread, which starts every round of a request but the first.
    pub(super) next_rounds: Sender<NextRound>,
    pub(super) scripts: Arc<KnownScripts>,
}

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

/// A request that needs another round, and the time at which to start that round.
pub(super) struct NextRound {
    due: Instant,
    request: PendingRequest,
}

/// A request whose caller has no result yet. Dropping it sends the result.
struct PendingRequest {
    ops: Vec<PendingOp>,
    /// Set for the commands of the front end.
    batch: Option<Batch>,
    /// Set for the request of a clerk.
    id: Option<RequestId>,
    /// The groups' answers to the broadcast of the current round, with the slots that each covers.
    broadcast_answers: Vec<(SlotSet, Answer)>,
    /// The error with which the whole request fails.
    error: Option<ExecuteError>,
    /// Whether any write of the request may have taken effect.
    may_have_written: bool,
    misses: Misses,
    /// The scripts that were looked for on behalf of this request.
    sought: BTreeSet<(GroupId, Hash)>,
    done: Option<Done>,
}

struct PendingOp {
    op: Op,
    scope: Scope,
    answer: Option<Answer>,
}

/// The rounds in a row that left an operation unanswered, because no group served its slot.
#[derive(Default)]
struct Misses {
    count: usize,
    /// When the first of these rounds ended.
    since: Option<Instant>,
}

/// The call that a round makes to one group.
struct GroupCall {
    group: GroupId,
    command: ShardCommand,
    /// The position within the request of each operation in `command`.
    positions: Vec<usize>,
    batch: Option<Batch>,
}

/// A round in flight. Each of its calls holds a reference, and the last to finish ends the round by
/// dropping it.
struct Round {
    request: Mutex<Option<PendingRequest>>,
    /// The positions of the operations that this round should answer.
    positions: Range<usize>,
    next_rounds: Sender<NextRound>,
}

impl Router {
    /// Executes `ops` at their groups, and passes the answers to `done`. Each transaction is
    /// either executed atomically or refused as a whole.
    pub(super) fn route(
        &self,
        ops: Vec<Op>,
        atomicity: Atomicity,
        id: Option<RequestId>,
        done: Done,
    ) {
        let level = || self.groups.first.level_report().level;
        let ops: Vec<Op> =
            ops.into_iter().map(|op| typed_scan_of(&op, level).unwrap_or(op)).collect();

        let (transactions, batch) = match atomicity {
            Atomicity::Transactions(transactions) => (transactions, None),
            Atomicity::Batch(batch) => (batch.transactions().collect(), Some(batch)),
        };
        let scopes = scopes_of(&ops, &transactions);
        let is_moving = self.groups.view.get().is_moving();
        let ops = ops.into_iter().zip(scopes);

        self.start_round(PendingRequest {
            ops: ops.map(|(op, scope)| PendingOp::new(op, scope, is_moving)).collect(),
            batch,
            id,
            broadcast_answers: Vec::new(),
            error: None,
            may_have_written: false,
            misses: Misses::default(),
            sought: BTreeSet::new(),
            done: Some(done),
        });
    }

    /// The callback for a request that goes to the first group without routing, as it may while there
    /// is only one group.
    ///
    /// If a second group was added that this node did not know of yet, the first group's client hands
    /// the request back. The callback then routes it.
    fn route_if_handed_back(
        &self,
        atomicity: Atomicity,
        done: Done,
    ) -> impl FnOnce(Result<Answers, ExecuteError>) + use<> {
        let router = self.clone();
        move |result| match result.as_deref() {
            Ok([Answer::Error(OpError::NotRouted), Answer::Bytes(request)]) => {
                let Ok(Request { mut ops, .. }) = codec::decode(request) else {
                    return done(Err(ExecuteError::TooLarge));
                };
                ops.pop_if(|op| matches!(op, Op::Batch(_)));
                router.route(ops, atomicity, None, done);
            }
            _ => done(result),
        }
    }

    /// Sends the next unanswered operations of `request`. Ends the request if there are none.
    fn start_round(&self, mut request: PendingRequest) {
        let Some(first) = request.ops.iter().position(|op| op.answer.is_none()) else { return };

        let view = self.groups.view.get();
        let calls = match request.ops[first].slot() {
            Some(_) => request.calls_to_owners(&view),
            None => request.broadcast_calls(first, &view),
        };
        let missing = &self.missing_scripts(&calls) - &request.sought;
        if !missing.is_empty() {
            request.sought.extend(&missing);
            return self.supply(missing, request);
        }
        let last = calls.iter().filter_map(|call| call.positions.last().copied()).max();

        let round = Arc::new(Round {
            request: Mutex::new(Some(request)),
            positions: first..last.unwrap_or(first) + 1,
            next_rounds: self.next_rounds.clone(),
        });
        for GroupCall { group, command, positions, batch } in calls {
            let round = Arc::clone(&round);
            let groups = Arc::clone(&self.groups);
            let scripts = Arc::clone(&self.scripts);
            let record = move |result: Result<ShardOutput, _>| match result {
                Ok(ShardOutput::Configured { answer, settings }) => {
                    let record = move |output| round.record(&positions, Ok(output));
                    groups.spread_settings(settings, answer, record);
                }
                other => {
                    scripts.check(group, other.as_ref().map_or(&[], ShardOutput::answers));
                    round.record(&positions, other);
                }
            };
            self.groups.call_shared(group, &command, batch, record);
        }
    }

    /// The scripts that `calls` name by their hashes, and that their groups are not known to have.
    fn missing_scripts(&self, calls: &[GroupCall]) -> BTreeSet<(GroupId, Hash)> {
        let mut missing = BTreeSet::new();
        for GroupCall { group, command, .. } in calls {
            let ShardCommand::Ops { ops, .. } = command else { continue };
            let hashes = ops.iter().filter_map(|(_, op)| scripts::called_by(op));
            missing.extend(
                hashes.filter(|it| !self.scripts.contains(*group, *it)).map(|it| (*group, it)),
            );
        }
        // Level 1 has no way to ask a group for a script.
        missing.retain(|_| self.groups.can_steer());
        missing
    }

    /// Brings the `missing` scripts to their groups, in a round that answers no operation of `request`.
    fn supply(&self, missing: BTreeSet<(GroupId, Hash)>, request: PendingRequest) {
        let request = Mutex::new(Some(request));
        let round =
            Arc::new(Round { request, positions: 0..0, next_rounds: self.next_rounds.clone() });
        for (group, hash) in missing {
            let groups = Arc::clone(&self.groups);
            let known = Arc::clone(&self.scripts);
            Supply { groups, known, group, hash, _waiting: Arc::clone(&round) as _ }.begin();
        }
    }

    /// The router thread: starts each of `next_rounds` when it is due, until `stop` is closed.
    pub(super) fn run(&self, next_rounds: &Receiver<NextRound>, stop: &Receiver<()>) {
        let mut waiting: Vec<NextRound> = Vec::new();
        loop {
            let timer = waiting.iter().map(|round| round.due).min().map_or_else(never, at);
            select! {
                recv(next_rounds) -> round => waiting.extend(round),
                recv(timer) -> _ => {}
                recv(stop) -> _ => return,
            }

            let now = Instant::now();
            for round in waiting.extract_if(.., |round| round.due <= now) {
                self.start_round(round.request);
            }
        }
    }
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
        Self { op, scope: scope.unwrap_or(Scope::Any), answer }
    }

    /// The slot whose owner executes the operation; `None` for a broadcast.
    fn slot(&self) -> Option<u16> {
        match self.scope {
            Scope::Slot(slot) => Some(slot),
            // Any group can execute it, so the owner of slot 0 does.
            Scope::Any => Some(0),
            Scope::AllKeys | Scope::AllScripts | Scope::Settings => None,
        }
    }
}

impl PendingRequest {
    /// The calls for all unanswered operations up to the next broadcast: one call for each group.
    fn calls_to_owners(&self, view: &View) -> Vec<GroupCall> {
        let mut by_group: BTreeMap<GroupId, (Vec<usize>, Vec<_>)> = BTreeMap::new();
        for (position, pending) in self.ops.iter().enumerate() {
            if pending.answer.is_some() {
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
        let is_on_settings = self.ops[position].scope == Scope::Settings;
        let groups = if is_on_settings { vec![FIRST] } else { view.open_groups() };
        groups.into_iter().map(call_to).collect()
    }

    fn call(&self, group: GroupId, command: ShardCommand, positions: Vec<usize>) -> GroupCall {
        let batch = self.batch.as_ref().map(|batch| batch.select(&positions));
        GroupCall { group, command, positions, batch }
    }

    /// Postpones the unanswered operations that follow a postponed one of the same client.
    fn postpone_later_operations(&mut self) {
        for (positions, _) in self.batch.iter().flat_map(Batch::parts) {
            let is_postponed =
                |op: &PendingOp| op.answer.as_ref().is_some_and(Answer::is_postponed);
            for later in self.ops[positions].iter_mut().skip_while(|op| !is_postponed(op)) {
                later.answer.get_or_insert(Answer::Error(OpError::Deferred));
            }
        }
    }

    /// Records one group's result for the operations at `positions`.
    fn record(&mut self, positions: &[usize], result: Result<ShardOutput, ExecuteError>) {
        match result {
            Ok(ShardOutput::Answers(answers)) => {
                for (&position, answer) in positions.iter().zip(answers.iter()) {
                    if *answer != Answer::Error(OpError::NotRouted) {
                        let pending = &mut self.ops[position];
                        self.may_have_written |= !pending.op.is_read() && !answer.is_postponed();
                        pending.answer = Some(answer.clone());
                    }
                }
            }
            Ok(ShardOutput::Broadcast { owned, answer }) => {
                self.may_have_written |= !self.ops[positions[0]].op.is_read();
                self.broadcast_answers.push((owned, answer));
            }
            Ok(_) => self.fail(UNKNOWN_RESULT),
            // This node has no client of the group yet, or none any more. The next round tries again.
            Err(ExecuteError::Stopped) => {}
            Err(error) => self.fail(error),
        }
    }

    fn fail(&mut self, error: ExecuteError) {
        self.may_have_written |= error.may_have_taken_effect();
        self.error = Some(error);
    }

    /// Ends the round that was to answer the operations at `positions`. Returns when the next round
    /// is due; `None` if the request is answered or has failed.
    fn end_round(&mut self, positions: Range<usize>) -> Option<Instant> {
        if self.error.is_some() {
            return None;
        }
        if !self.broadcast_answers.is_empty() {
            let broadcast = &mut self.ops[positions.start];
            broadcast.answer =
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

fn are_answered(ops: &[PendingOp]) -> bool {
    ops.iter().all(|op| op.answer.is_some())
}

/// The result is sent on drop so that the caller gets one in every case, even when the node stops.
impl Drop for PendingRequest {
    fn drop(&mut self) {
        let Some(done) = self.done.take() else { return };

        let answers: Option<Vec<Answer>> = self.ops.iter_mut().map(|op| op.answer.take()).collect();
        if let Some(answers) = answers {
            return done(Ok(answers.into()));
        }

        // Any other error would tell the client that no part of its request was executed.
        let error = self.error.take().unwrap_or(ExecuteError::Stopped);
        let is_partly_executed = self.may_have_written && !error.may_have_taken_effect();
        done(Err(if is_partly_executed { UNKNOWN_RESULT } else { error }));
    }
}

impl Round {
    fn record(&self, positions: &[usize], result: Result<ShardOutput, ExecuteError>) {
        let mut request = self.request.lock();
        request.as_mut().expect("the round has not ended").record(positions, result);
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let Some(mut request) = self.request.get_mut().take() else { return };
        if let Some(due) = request.end_round(self.positions.clone()) {
            _ = self.next_rounds.send(NextRound { due, request });
        }
    }
}

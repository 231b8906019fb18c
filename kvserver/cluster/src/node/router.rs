//! Sends each operation of a request to the Raft group that owns its slot. The router needs only a cached map of slot
//! owners (`View`) and a client for each group, so it works without a local replica.
//!
//! A request is executed in *rounds*. A round makes one call to each group involved, so operations
//! on the same slot keep their order, and a transaction becomes a single log entry.
//!
//! If a group replies that it does not own a slot, the operation is sent again in the next round. The router never
//! resends a write to a slot if that write may have been executed, so each write takes effect once.
//!
//! A request may be a *batch* of commands from independent clients. A group may *postpone* an operation of a batch,
//! which means that it returns the operation unexecuted. To keep each client's order, the router then also postpones
//! that client's later operations, unless it has already sent them.
//!
//! A *broadcast*, such as `DBSIZE`, goes to all groups. It gets a round of its own, after the
//! operations before it have been answered.
//!
//! A call is *late* if it has waited so long in this process that its clients may have disconnected. The group's client
//! returns a late call unexecuted, and the router postpones its operations.
//!
//! Once a group has executed a flush, the router never postpones that flush, because resending it would flush that
//! group twice. It repeats the call only at the other groups, whether their calls were late, needed the slow-command
//! slot, or were refused during a slot migration. A group is flushed again only if it has since received slots that
//! have not been flushed, because a group can only flush all of its slots.
//!
//! All keys of a command or a transaction must be in one slot, not merely in one group. Otherwise a command that works
//! today could fail after the next slot migration. Nodes forward requests and never reply `MOVED`, because they cannot
//! tell a plain client from a cluster-aware one.
//!
//! # Where a request waits in the router
//!
//! Each call to a group has its own deadline in that group's client. In addition, an operation waits:
//!
//! - While no group serves its slot, because the slot is being migrated or this process has no client of the group yet.
//!   The old and the new owner are asked in turn, and the request fails with `CLUSTERDOWN` after 3 s. That timeout
//!   restarts after a single round that took more than 3 s, as happens behind a long-running command.
//! - If it is a flush, until the groups have flushed all slots, with the same timeout. A flush is refused at once if
//!   this process knows of a migration.
//! - For the script of an `EVALSHA` in its request, if the group is not known to have it. The wait ends when the group
//!   confirms the script, when the script has been copied from another group, when every other group with a leader has
//!   been asked, or when the query to its own group fails.
//! - Behind a broadcast in its request, until all groups have replied to that broadcast.
//! - For a second attempt, if this process did not know that a second group was added, and sent the request straight to
//!   group 1. Group 1 returns the request unexecuted, and the router then sends each operation to its owner.

pub(super) mod clerk_service;
pub(super) mod origin;
mod replies;
mod request;
mod scripts;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, at, never, select};
use oarlock_kvserver::resp::{BatchRequest, Destination, Done};
use oarlock_kvserver::sharding::{
    Action, BatchDone, RequestOutcome, ServiceRequest, scope_of, typed_scan_of,
};
use oarlock_kvserver::{Answers, Batch, ExecuteError, Op};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use self::origin::{OnResult, Origin};
use self::request::{Atomicity, GroupCall, PendingRequest, slot_of};
use self::scripts::{Hash, KnownScripts, Supply};
use super::group_clients::GroupClients;
use super::messages::ShardOutput;
use crate::config::GroupId;

/// Executes requests at all groups.
#[derive(Clone)]
pub(super) struct Router {
    pub(super) clients: Arc<GroupClients>,
    /// The channel to the router thread, which starts every round of a request except the first.
    pub(super) next_rounds: Sender<NextRound>,
    pub(super) scripts: Arc<KnownScripts>,
}

/// A request that needs another round, and the time at which to start that round.
pub(super) struct NextRound {
    due: Instant,
    request: PendingRequest,
}

/// Everything that is needed to start the router thread. A node with one group rarely needs that thread, so the node's
/// client updater thread starts it on demand.
pub(super) struct UnstartedRouter {
    pub(super) router: Router,
    pub(super) next_rounds: Receiver<NextRound>,
    /// The threads that the node joins when it stops.
    pub(super) threads: Arc<Mutex<Vec<Thread>>>,
}

impl UnstartedRouter {
    /// Starts the thread. It begins with the round `first`, and ends when `stop` is closed.
    pub(super) fn start(self, first: Option<NextRound>, stop: Receiver<()>) -> io::Result<()> {
        let Self { router, next_rounds, threads } = self;
        let body = move || router.run(Vec::from_iter(first), &next_rounds, &stop);
        let thread = Thread::needed("groups-router").spawn(body)?;
        threads.lock().push(thread);
        Ok(())
    }
}

/// One round of a request, while its calls to the groups are outstanding. Each call holds a reference to the round.
/// When the last call finishes, the round is dropped, and `Drop` completes the request or schedules its next round.
struct Round {
    request: Mutex<Option<PendingRequest>>,
    /// The positions of the operations that this round should answer.
    positions: Range<usize>,
    next_rounds: Sender<NextRound>,
}

impl Router {
    /// See [`Store::execute_with`](oarlock_kvserver::resp::Store::execute_with).
    pub(super) fn execute_with(&self, ops: Vec<Op>, done: Done) {
        let transaction = 0..ops.len();
        self.execute_transactions(ops, vec![transaction], done);
    }

    /// Executes `ops`, of which each range of `transactions` is atomic.
    fn execute_transactions(&self, ops: Vec<Op>, transactions: Vec<Range<usize>>, done: Done) {
        if self.clients.view.is_sharded() {
            return self.route(ops, Atomicity::Transactions(transactions), Origin::local(done));
        }
        let done = self.route_if_handed_back(transactions, OnResult::Whole(done));
        self.clients.first.submit(ServiceRequest::new(Action::Execute(ops), None), done);
    }

    /// See [`Store::execute_batch`](oarlock_kvserver::resp::Store::execute_batch).
    pub(super) fn execute_batch(&self, request: BatchRequest, done: BatchDone) {
        let BatchRequest { ops, batch, callers, admitted_at } = request;
        let origin = Origin { id: None, callers, admitted_at, done: OnResult::ByClient(done) };
        self.execute_in_batch(ops, batch, origin);
    }

    /// Whether `ops` would wait for a group that has no leader.
    pub(super) fn must_wait(&self, ops: &[Op]) -> bool {
        if !self.clients.view.is_sharded() {
            return false;
        }
        let view = self.clients.view.get();
        let lacks_leader = |op| match scope_of(op).map(slot_of) {
            Ok(Some(slot)) => view.leaderless.contains(&view.likely_owner(slot)),
            Ok(None) => true,
            Err(_) => false,
        };
        !view.leaderless.is_empty() && ops.iter().any(lacks_leader)
    }

    /// The group that is expected to execute `ops`, or `SeveralGroups` if no single group is.
    ///
    /// The result is `GroupAfterSearch` if a script may have to be copied to that group. The whole request waits for
    /// that copy, and so must not contain the group's other commands.
    pub(super) fn destination_of(&self, ops: &[Op]) -> Destination {
        if !self.clients.view.is_sharded() {
            return Destination::OnlyGroup;
        }
        let view = self.clients.view.get();
        let mut owners = ops.iter().map(|op| Some(view.likely_owner(slot_of(scope_of(op).ok()?)?)));
        let only_owner =
            owners.next().flatten().filter(|first| owners.all(|it| it == Some(*first)));
        let Some(group) = only_owner else { return Destination::SeveralGroups };

        if ops.iter().filter_map(scripts::called_by).all(|it| self.scripts.contains(group, it)) {
            Destination::Group(group.0)
        } else {
            Destination::GroupAfterSearch(group.0)
        }
    }

    /// Executes `ops` at their groups, and passes the answers to their `origin`. Each transaction is
    /// either executed atomically or refused as a whole.
    fn route(&self, ops: Vec<Op>, atomicity: Atomicity, origin: Origin) {
        let ops: Vec<Op> = ops.into_iter().map(|op| typed_scan_of(&op).unwrap_or(op)).collect();

        let is_moving = self.clients.view.get().is_moving();
        self.start_round(PendingRequest::new(ops, atomicity, origin, is_moving));
    }

    /// Executes the commands of independent clients.
    fn execute_in_batch(&self, ops: Vec<Op>, batch: Batch, origin: Origin) {
        if self.clients.view.is_sharded() {
            return self.route(ops, Atomicity::Batch(batch), origin);
        }
        let mut request = ServiceRequest::new(Action::Execute(ops), Some(batch));
        request.admitted_at = origin.admitted_at;
        let done = self.route_if_handed_back(Vec::new(), origin.done);
        self.clients.first.submit(request.on_behalf_of(origin.callers), done);
    }

    /// Builds the callback for a request that is sent to group 1 without routing, because this process knows only one
    /// group.
    ///
    /// If a second group has been added meanwhile, the client of group 1 returns the request unexecuted. The callback
    /// then routes it. The request's batch, if it has one, defines which operations are atomic; otherwise
    /// `transactions` does.
    fn route_if_handed_back(
        &self,
        transactions: Vec<Range<usize>>,
        done: OnResult,
    ) -> impl FnOnce(Result<RequestOutcome, ExecuteError>) + use<> {
        let router = self.clone();
        move |result| match result {
            Ok(RequestOutcome::HandedBack(request)) => {
                let ServiceRequest { action, batch, callers, admitted_at, .. } =
                    Arc::unwrap_or_clone(request);
                let atomicity =
                    batch.map_or(Atomicity::Transactions(transactions), Atomicity::Batch);
                router.route(
                    action.into_ops(),
                    atomicity,
                    Origin { id: None, callers, admitted_at, done },
                );
            }
            result => done.send(result.map(Answers::from)),
        }
    }

    /// Sends the next unanswered operations of `request`. Ends the request if there are none.
    fn start_round(&self, mut request: PendingRequest) {
        let Some(first) = request.first_unanswered() else { return };

        let view = self.clients.view.get();
        let calls = request.next_calls(first, &view);
        let missing = self.missing_scripts(&calls);
        let unsought = &missing - &request.sought;
        if !unsought.is_empty() {
            request.sought.extend(&unsought);
            return self.supply(unsought, request);
        }
        let admitted_at = request.admitted_at();
        let last = calls.iter().filter_map(|call| call.positions.last().copied()).max();

        let round = Arc::new(Round {
            request: Mutex::new(Some(request)),
            positions: first..last.unwrap_or(first) + 1,
            next_rounds: self.next_rounds.clone(),
        });
        for GroupCall { group, command, positions, batch, callers } in calls {
            let round = Arc::clone(&round);
            let clients = Arc::clone(&self.clients);
            let scripts = Arc::clone(&self.scripts);
            // `NOSCRIPT` for a script that was not found is no sign that the group has lost its other scripts.
            let known_calls: Vec<usize> = scripts::calls_in(&command)
                .filter_map(|(nth, hash)| (!missing.contains(&(group, hash))).then_some(nth))
                .collect();
            let record = move |result: Result<ShardOutput, _>| match result {
                Ok(output) => {
                    scripts.check(
                        group,
                        known_calls.iter().filter_map(|nth| output.answers().get(*nth)),
                    );
                    let record = move |output| round.record(group, &positions, Ok(output));
                    clients.finish_change_of_settings(output, record);
                }
                failed => round.record(group, &positions, failed),
            };
            self.clients.call_shared(group, &command, batch, callers, admitted_at, record);
        }
    }

    /// The scripts that `calls` name by their hashes, and that their groups are not known to have.
    fn missing_scripts(&self, calls: &[GroupCall]) -> BTreeSet<(GroupId, Hash)> {
        let mut missing = BTreeSet::new();
        for GroupCall { group, command, .. } in calls {
            let hashes = scripts::calls_in(command).map(|(_, hash)| hash);
            missing.extend(
                hashes.filter(|it| !self.scripts.contains(*group, *it)).map(|it| (*group, it)),
            );
        }
        missing
    }

    /// Copies the `missing` scripts to their groups. This takes a round of its own, which executes no operation of
    /// `request`.
    fn supply(&self, missing: BTreeSet<(GroupId, Hash)>, request: PendingRequest) {
        let request = Mutex::new(Some(request));
        let round =
            Arc::new(Round { request, positions: 0..0, next_rounds: self.next_rounds.clone() });
        for (group, hash) in missing {
            let clients = Arc::clone(&self.clients);
            let known = Arc::clone(&self.scripts);
            Supply { clients, known, group, hash, _waiting: Arc::clone(&round) as _ }.begin();
        }
    }

    /// The router thread: starts each of `next_rounds` when it is due, until `stop` is closed.
    fn run(
        &self,
        mut waiting: Vec<NextRound>,
        next_rounds: &Receiver<NextRound>,
        stop: &Receiver<()>,
    ) {
        loop {
            Thread::checkpoint();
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

impl Round {
    fn record(
        &self,
        group: GroupId,
        positions: &[usize],
        result: Result<ShardOutput, ExecuteError>,
    ) {
        let mut request = self.request.lock();
        request.as_mut().expect("the round has not ended").record(group, positions, result);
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

#[cfg(test)]
mod tests;

//! The clients through which a node or a gateway calls the Raft groups, one client for each group. A client works even
//! if this process has no replica of its group.
//!
//! A client finds its group's leader and retries calls there. Its session deduplicates the retries, so a call takes
//! effect at most once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::CaughtUp;
use oarlock_kvserver::sharding::{
    Callers, ClientContext, EndTo, GroupClient, ReplicaHealth, RequestOutcome, Scope,
    ServiceRequest, scope_of,
};
use oarlock_kvserver::{Answer, Batch, ExecuteError, NodeMistake, OpError};
use oarlock_rpc::codec;
use parking_lot::{Mutex, RwLock};

use super::messages::{ShardCommand, ShardOutput};
use super::view::{Departure, SharedView, View};
use crate::config::{FIRST, GroupId};

/// The error for a call that may or may not have taken effect.
pub(super) const UNKNOWN_RESULT: ExecuteError = ExecuteError::UnknownResult { id: None, term: 0 };

/// The client of a removed group is kept for this long, to finish its requests and deliver its last events.
const CLIENT_LINGER: Duration = Duration::from_secs(5);

pub(super) struct GroupClients {
    pub(super) view: Arc<SharedView>,
    /// The client of group 1. That group is never removed, so its client is kept outside `others` and needs no lock.
    pub(super) first: Arc<GroupClient>,
    /// The clients of all groups except group 1. Only one thread changes this map: the client updater thread on a node,
    /// or the heartbeat thread on a gateway.
    pub(super) others: RwLock<BTreeMap<GroupId, Client>>,
    /// The clients of removed groups, with the time of removal. The thread that changes `others` moves a client here
    /// while it holds the lock of `others`.
    pub(super) departed: Mutex<Vec<(Instant, Client)>>,
    /// Whether this is a gateway that runs as a restricted user.
    ///
    /// A restricted user's changes of the settings are not deduplicated. The result that a session caches for such a
    /// change contains the password hashes, so the node uses a new session for each attempt.
    pub(super) is_restricted: AtomicBool,
}

/// The client of one group other than group 1.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) group: GroupId,
    pub(super) calls: Arc<GroupClient>,
    /// Identifies the attempt to bootstrap the group that this client was started for. A failed bootstrap is repeated
    /// with new replica ids, which have a higher generation, and this client knows only the replicas of its own
    /// attempt.
    pub(super) first_generation: u16,
    /// Whether the client can rely on this node's own replica of the group.
    pub(super) replica_health: ReplicaHealth,
}

impl GroupClients {
    pub(super) fn new(view: Arc<SharedView>, first: Arc<GroupClient>) -> Arc<Self> {
        let (others, departed, is_restricted) = Default::default();
        Arc::new(Self { view, first, others, departed, is_restricted })
    }

    pub(super) fn context(&self) -> &ClientContext {
        self.first.context()
    }

    /// Whether the client of `group` knows a leader now.
    pub(super) fn has_leader(&self, group: GroupId) -> bool {
        self.client(group).is_some_and(|client| client.has_leader())
    }

    fn client(&self, group: GroupId) -> Option<Arc<GroupClient>> {
        if group == FIRST {
            return Some(Arc::clone(&self.first));
        }
        self.others.read().get(&group).map(|client| Arc::clone(&client.calls))
    }

    /// The client of `group`, even if the group was removed in the last few seconds.
    pub(super) fn present_or_departed(&self, group: GroupId) -> Option<Arc<GroupClient>> {
        self.client(group).or_else(|| {
            let departed = self.departed.lock();
            let latest = departed.iter().rfind(|(_, client)| client.group == group);
            latest.map(|(_, client)| Arc::clone(&client.calls))
        })
    }

    /// The recently removed groups that have not reappeared in `view`, with their clients. Requests may still be
    /// waiting for them.
    pub(super) fn lingering(&self, view: &View) -> BTreeMap<GroupId, Arc<GroupClient>> {
        let groups = view.groups();
        let departed = self.departed.lock();
        let gone = departed.iter().filter(|(_, client)| !groups.contains(&client.group));
        gone.map(|(_, client)| (client.group, Arc::clone(&client.calls))).collect()
    }

    /// Returns the client of `group`, or starts a new one that connects through `end_to`. The caller must insert a new
    /// client into `others`.
    pub(super) fn get_or_start(
        &self,
        view: &View,
        group: GroupId,
        end_to: impl FnOnce() -> EndTo,
    ) -> Option<Client> {
        if let Some(client) = self.others.read().get(&group) {
            return Some(client.clone());
        }
        match GroupClient::start(group.0, self.context(), end_to()) {
            Ok(calls) => Some(Client {
                group,
                calls: Arc::new(calls),
                first_generation: view.first_generation(group),
                replica_health: ReplicaHealth::Doubtful,
            }),
            Err(error) => {
                log::warn!(target: "MOVE", "cannot start the client for {group}: {error}");
                if view.is_open(group) {
                    self.on_missed_events(
                        "this node cannot start its client for one of the groups",
                    );
                }
                None
            }
        }
    }

    /// Retires the clients of groups that are no longer in `view`, or that were bootstrapped again. A retired client
    /// moves to `departed`, and delivers its group's remaining events. It is closed by a call that comes at least
    /// `CLIENT_LINGER` later.
    pub(super) fn retire_outdated(&self, view: &View) {
        let now = Instant::now();
        let groups = view.groups();
        self.prepare_drains();
        let is_outdated = |(group, client): &(GroupId, Client)| {
            !groups.contains(group) || client.first_generation != view.first_generation(*group)
        };
        let mut clients = self.others.write();
        let mut departed = self.departed.lock();
        let (outdated, current): (BTreeMap<_, _>, _) =
            std::mem::take(&mut *clients).into_iter().partition(is_outdated);
        *clients = current;
        let leaving: Vec<_> = outdated.into_values().map(|it| (now, it)).collect();
        departed.extend_from_slice(&leaving);
        let expired: Vec<_> =
            departed.extract_if(.., |(since, _)| *since + CLIENT_LINGER <= now).collect();
        drop((departed, clients));

        for (_, client) in leaving.iter().filter(|_| !NodeMistake::ClosesGroupWithoutGap.is_made())
        {
            client.calls.drain(|| {});
        }
        for (_, client) in expired {
            client.calls.close();
        }
    }

    /// Closes the clients of all groups but the first.
    pub(super) fn close_others(&self) {
        let clients = std::mem::take(&mut *self.others.write()).into_values();
        let departed = std::mem::take(&mut *self.departed.lock());
        for client in clients.chain(departed.into_iter().map(|(_, client)| client)) {
            client.calls.close();
        }
    }

    /// The client of `group`, provided that it belongs to the group's latest bootstrap.
    ///
    /// Returns `None` if the group was bootstrapped again, and its client has not been replaced yet. A subscription
    /// must not begin in that state. The new client will deliver the group's pub/sub messages from the start, including
    /// any that were published before the subscription.
    fn current_client(&self, view: &View, group: GroupId) -> Option<Arc<GroupClient>> {
        if group == FIRST {
            return self.client(group);
        }
        self.client_of_founding(group, view.first_generation(group))
    }

    fn client_of_founding(
        &self,
        group: GroupId,
        first_generation: u16,
    ) -> Option<Arc<GroupClient>> {
        let clients = self.others.read();
        let client = clients.get(&group).filter(|it| it.first_generation == first_generation)?;
        Some(Arc::clone(&client.calls))
    }

    /// Calls `done` once this process has delivered the events that all groups except group 1 have committed so far.
    /// Events go to subscribers, blocked clients and client-side caches. The caller must first catch up with group 1,
    /// so that `view` lists all groups.
    pub(super) fn catch_up_with_others(&self, done: CaughtUp) {
        let view = self.view.get();
        let others = view.open_groups().into_iter().skip(1);
        let Some(clients) = others.map(|group| self.current_client(&view, group)).collect() else {
            let reason = "a group is starting on this node".to_owned();
            return done(Err(ExecuteError::NoLeader { reason }));
        };
        let leaving = self.leaving_clients(&view.groups());
        drain_in_turn(leaving, Box::new(|| catch_up_in_turn(clients, done)));
    }

    /// Calls `done` once this process has delivered the events that the owners of `slots` have committed so far.
    ///
    /// Returns `done` uncalled if `slots` is empty, or if one of the owners has no current client.
    pub(super) fn catch_up_with_owners(
        &self,
        slots: &[u16],
        done: CaughtUp,
    ) -> Result<(), CaughtUp> {
        let view = self.view.get();
        let owners: BTreeSet<_> = slots.iter().map(|slot| view.likely_owner(*slot)).collect();
        // Group 1 stores the ACL, so it must catch up first. `catch_up_in_turn` takes clients from the end of the list,
        // so reverse the order.
        let clients = owners.into_iter().rev().map(|group| self.current_client(&view, group));
        match clients.collect::<Option<Vec<_>>>().filter(|_| !slots.is_empty()) {
            Some(clients) => catch_up_in_turn(clients, done),
            None => return Err(done),
        }
        Ok(())
    }

    /// The clients of the groups that are not among the `present` ones.
    ///
    /// These clients must deliver their remaining pub/sub messages before a new subscription begins. Otherwise the new
    /// subscriber could receive messages that were acknowledged before it subscribed.
    ///
    /// This runs on the thread that applies the log of group 1, so no group can be added between the reading of
    /// `present` and this call.
    fn leaving_clients(&self, present: &[GroupId]) -> Vec<Arc<GroupClient>> {
        if NodeMistake::SubscribesBeforeDrain.is_made()
            || NodeMistake::ClosesGroupWithoutGap.is_made()
        {
            return Vec::new();
        }
        self.prepare_drains();
        let clients = self.others.read();
        let departed = self.departed.lock();
        let unnoticed = clients.iter().filter(|(group, _)| !present.contains(group));
        let leaving =
            unnoticed.map(|(_, client)| client).chain(departed.iter().map(|(_, client)| client));
        leaving.map(|client| Arc::clone(&client.calls)).collect()
    }

    /// Handles the groups that were removed since the last call, so that no subscriber silently misses their pub/sub
    /// messages.
    ///
    /// Subscribers must receive the messages of every group that finished its bootstrap, even if the group was removed
    /// before this process noticed that. If the group has a client, that client will deliver the remaining messages. If
    /// there is no client for the group's last bootstrap, the subscribers are disconnected instead.
    pub(super) fn prepare_drains(&self) {
        self.view.take_departures(|Departure { group, first_generation }| {
            match first_generation.and_then(|it| self.client_of_founding(group, it)) {
                Some(client) => client.count_subscribers(),
                None => self.on_missed_events(
                    "a group was added and removed again while this node was lagging",
                ),
            }
        });
    }

    /// Handles a gap in the events: disconnects this node's subscribers, and makes its blocked clients retry.
    pub(super) fn on_missed_events(&self, why: &'static str) {
        self.context().listeners().on_missed_events(why);
    }

    /// Sends `command` to `group`, and returns without waiting.
    ///
    /// `done` gets the result within a bounded time. It may run on the calling thread, and must not
    /// block. The error is `Stopped` if this node has no client of the group.
    pub(super) fn call(
        &self,
        group: GroupId,
        command: &ShardCommand,
        done: impl FnOnce(Result<ShardOutput, ExecuteError>) + Send + 'static,
    ) {
        self.call_shared(group, command, None, None, None, done);
    }

    /// Like [`call`](Self::call), for a `command` that may combine the operations of several clients.
    ///
    /// `batch` says which operations belong to which client, and `callers` names their users. `admitted_at` is when
    /// this process accepted the request. A request that has waited too long since then is returned unexecuted, because
    /// its clients may have disconnected. The output is then an empty list of answers.
    pub(super) fn call_shared(
        &self,
        group: GroupId,
        command: &ShardCommand,
        batch: Option<Batch>,
        callers: Option<Callers>,
        admitted_at: Option<Instant>,
        done: impl FnOnce(Result<ShardOutput, ExecuteError>) + Send + 'static,
    ) {
        let Ok(action) = command.to_action() else { return done(Err(ExecuteError::TooLarge)) };
        let done = |outcome: Result<RequestOutcome, _>| done(outcome.and_then(decode_output));
        let mut request = ServiceRequest::new(action, batch).on_behalf_of(callers);
        request.admitted_at = admitted_at;

        match self.client(group) {
            Some(client) if changes_settings(command) => {
                let is_deduplicated = !self.is_restricted.load(Ordering::Relaxed);
                client.submit_for_all_groups(request, is_deduplicated, is_unknown_result, done);
            }
            Some(client) => client.submit(request, done),
            None => done(Err(ExecuteError::Stopped)),
        }
    }

    /// Like [`call`](Self::call) to the first group, and waits for the result.
    pub(super) fn ask_controller(
        &self,
        command: &ShardCommand,
    ) -> Result<ShardOutput, ExecuteError> {
        let (promise, awaited) = oarlock_rpc::promise();
        self.call(FIRST, command, |result| promise.keep(result));
        awaited.wait().unwrap_or(Err(ExecuteError::Stopped))
    }
}

/// Whether a change of settings has ended in `UNKNOWNRESULT`, as it does if it was not passed on to all groups.
fn is_unknown_result(outcome: &RequestOutcome) -> bool {
    matches!(
        decode_output(outcome.clone()),
        Ok(ShardOutput::Broadcast { answer: Answer::Reply(reply), .. }) if reply.starts_with(b"-UNKNOWNRESULT ")
    )
}

fn changes_settings(command: &ShardCommand) -> bool {
    let ShardCommand::Broadcast(op) = command else { return false };
    !op.is_read() && scope_of(op) == Ok(Scope::Settings)
}

fn drain_in_turn(mut clients: Vec<Arc<GroupClient>>, done: Box<dyn FnOnce() + Send>) {
    let Some(client) = clients.pop() else { return done() };
    client.drain(|| drain_in_turn(clients, done));
}

fn catch_up_in_turn(mut clients: Vec<Arc<GroupClient>>, done: CaughtUp) {
    let Some(client) = clients.pop() else { return done(Ok(())) };
    client.catch_up(Box::new(move |result| match result {
        Ok(()) => catch_up_in_turn(clients, done),
        Err(error) => done(Err(error)),
    }));
}

/// Decodes the output of a shard state from the store's reply.
fn decode_output(outcome: RequestOutcome) -> Result<ShardOutput, ExecuteError> {
    let RequestOutcome::Answered(answers) = outcome else { return Err(UNKNOWN_RESULT) };
    match &*answers {
        [Answer::Bytes(bytes)] => codec::decode(bytes).map_err(|_| UNKNOWN_RESULT),
        [Answer::Error(OpError::Deferred)] => Ok(ShardOutput::Answers(Vec::new().into())),
        _ => Err(UNKNOWN_RESULT),
    }
}

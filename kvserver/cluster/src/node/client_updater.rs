//! The client updater thread (`groups-updater`) keeps this node's group clients up to date.
//!
//! It starts a client for each group, and tells it where the group's leader and replicas are, according to the nodes'
//! latest reports (the observed placement, which `report_collector` collects). It also starts the router thread when
//! that is first needed. With a single group, the client updater sleeps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::{Receiver, after, never, select};
use oarlock_kvserver::heartbeat::BEAT;
use oarlock_kvserver::resp::Store as _;
use oarlock_kvserver::sharding::{LeaderHint, ReplicaHealth};
use oarlock_raft::PeerId;
use oarlock_sync::threads::Thread;

use super::group_clients::Client;
use super::links::Links;
use super::local_groups::{LocalGroups, Member};
use super::router::UnstartedRouter;
use super::view::{PollInterval, View};
use crate::config::GroupId;

pub(super) struct ClientUpdater {
    groups: Arc<LocalGroups>,
    links: Arc<Links>,
}

impl ClientUpdater {
    pub(super) fn new(groups: Arc<LocalGroups>, links: Arc<Links>) -> Self {
        Self { groups, links }
    }

    /// Runs periodically and on each of the `wakeups`, until `stop` is closed.
    pub(super) fn run(
        mut self,
        router: UnstartedRouter,
        wakeups: &Receiver<()>,
        stop: &Receiver<()>,
    ) {
        let mut poll_interval = PollInterval::default();
        let mut router = Some(router);
        let mut round = None;
        loop {
            Thread::checkpoint();
            let view = self.groups.view.get();
            let interval = poll_interval.interval(&view);
            let is_sharded = view.groups().len() > 1;
            if let Some(router) = router.take_if(|_| is_sharded || round.is_some())
                && let Err(error) = router.start(round.take(), stop.clone())
            {
                Thread::report_failure(format_args!("cannot start the router: {error}"));
                break;
            }
            self.update_groups(&view);

            let has_work = is_sharded || !self.groups.clients.departed.lock().is_empty();
            // Check at least once per `BEAT`. The checks also start the reading of a group's change feed, so the first
            // client that blocks on this node may be woken up to one `BEAT` late.
            let next = if has_work { after(interval.min(BEAT)) } else { never() };
            let rounds = router.as_ref().map_or_else(never, |it| it.next_rounds.clone());
            select! {
                recv(wakeups) -> _ => {}
                recv(next) -> _ => {}
                recv(rounds) -> first => round = first.ok(),
                recv(stop) -> _ => break,
            }
        }

        self.groups.clients.close_others();
    }

    /// Updates the clients of the groups in `view`, and the list of leaderless groups, from the observed placement.
    pub(super) fn update_groups(&mut self, view: &View) {
        self.update_clients(view);
        self.note_leaderless(view);
    }

    /// Gives each group a client, tells it what is known of the group, and closes the clients of groups
    /// that have left.
    fn update_clients(&mut self, view: &View) {
        let now = Instant::now();
        self.groups.clients.retire_outdated(view);
        for group in view.groups().into_iter().skip(1) {
            let links = Arc::clone(&self.links);
            let end_to = || Box::new(move |replica| links.end_to(group, replica)) as _;
            if let Some(client) = self.groups.clients.get_or_start(view, group, end_to) {
                self.update_client(view, group, client, now);
            }
        }
    }

    fn note_leaderless(&self, view: &View) {
        let mut leaderless = view.open_groups();
        leaderless.retain(|group| self.groups.leader(*group).is_none());
        if leaderless != view.leaderless {
            self.groups.view.update(|view| view.leaderless = leaderless);
        }
    }

    fn update_client(&self, view: &View, group: GroupId, mut client: Client, now: Instant) {
        let member =
            self.groups.member(group).filter(|it| it.id.generation() >= client.first_generation);
        client.replica_health =
            member.as_ref().map_or(ReplicaHealth::Doubtful, |it| replica_health(view, group, it));
        client.calls.set_member(
            member.as_ref().map(|it| (it.server.client().member(), client.replica_health)),
        );

        let replica_set = view.replica_set(group);
        let observed = self.groups.observed.lock().clone();
        let leader = observed.leader(group, replica_set, now);
        let mut leader_hint = LeaderHint::default();
        leader_hint.leader = leader.map(|leader| (leader.term, leader.id));
        leader_hint.applied = leader.map_or(0, |leader| leader.figures.applied);
        let mut replicas: BTreeSet<PeerId> =
            observed.replicas(group, replica_set, now).iter().map(|replica| replica.id).collect();
        match replica_set {
            Some(replica_set) => replicas.extend(&replica_set.wanted),
            None if view.is_open(group) => replicas.extend(self.groups.cluster_members().voters()),
            None => {}
        }
        leader_hint.replicas = replicas.into_iter().collect();
        client.calls.hear(leader_hint);

        if let Some(owned) = leader.map(|leader| &leader.figures.owned)
            && member.is_none()
            && view.owned.get(&group) != Some(owned)
        {
            self.groups.view.update(|view| _ = view.owned.insert(group, owned.clone()));
        }

        // Register the client in `others` before it delivers any events, and check afterwards that its group still
        // exists. If the group was removed meanwhile, a new subscription may have begun without waiting for this
        // client. That subscriber must not receive the group's old messages.
        self.groups.clients.others.write().insert(group, client.clone());
        // At feature level 1, a new group counts as open (ready for slots) even before its first election. Do not start
        // to monitor it until then, or the wait for that election would count as time in which the group is
        // unreachable.
        let has_begun = replica_set.is_some() || leader.is_some() || view.slot_counts()[&group] > 0;
        if view.is_open(group) && has_begun && !self.groups.view.get().controller.has_left(group) {
            client.calls.maintain(now);
        }
    }
}

fn replica_health(view: &View, group: GroupId, member: &Member) -> ReplicaHealth {
    let status = member.server.replicated().status();
    let stays =
        view.replica_set(group).is_none_or(|replica_set| !replica_set.has_dropped(member.id));
    let counts = status.configuration.voters().contains(&member.id) && status.trouble.is_none();
    let runs = member.server.replicated().raft().stopped().is_none();
    let is_keeping_up = member.server.client().is_keeping_up();
    if stays && counts && runs && is_keeping_up {
        ReplicaHealth::Healthy
    } else {
        ReplicaHealth::Doubtful
    }
}

//! A gateway's periodic task. It runs on the heartbeat thread, polls the nodes, and passes their reports on to the
//! router, the `GroupClient`s and the front end.
//!
//! The nodes are normally polled twice per second, and ten times per second while a request or a node is slow to
//! respond. So an idle gateway causes little load, but a gateway whose leader hangs learns of the new leader soon after
//! the election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use oarlock_keyspace::users::{DEFAULT_USER, PasswordHash};
use oarlock_kvserver::heartbeat::{self, BEAT, Heartbeat, Section};
use oarlock_kvserver::resp::gateway::GatewayProfile;
use oarlock_kvserver::resp::{CaughtUp, FrontEnd};
use oarlock_kvserver::sharding::{FEED_AGE_MAX, LeaderHint};
use oarlock_kvserver::{ExecuteError, KeyCounts, NodeRole, NodeStatus, Settings};
use oarlock_raft::{PeerId, Term};
use oarlock_rpc::{Completion, End as _, codec};
use parking_lot::Mutex;

use super::coordinator::CoordinatorCalls;
use super::ends::GroupEnds;
use super::messages::{self, ANNOUNCE, Beat, CROSS_SLOT, CrossSlotCommands, FENCED, Report};
use super::nodes::{Nodes, Outage, Round};
use crate::config::{FIRST, GroupId};
use crate::controller::cluster::ClusterController;
use crate::node::group_clients::GroupClients;
use crate::node::view::View;

const REST_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct NodePoller {
    pub(super) name: String,
    pub(super) logins: Mutex<ClientLogins>,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(super) nodes: Arc<Nodes>,
    pub(super) ends: Arc<GroupEnds>,
    pub(super) coordinator: Arc<CoordinatorCalls>,
    pub(super) clients: Arc<GroupClients>,
    pub(super) front: OnceLock<Weak<FrontEnd>>,
    pub(super) known: KnownState,
    pub(super) pending_work: PendingWork,
}

/// The passwords with which a client may log in to the gateway under the name of the gateway's user.
///
/// If a password is configured for clients, only that one is valid. Otherwise the gateway's own password is, and
/// the front end asks a node about any other.
///
/// If no node decides, the password that the gateway has replaced is valid too, because an application cannot change
/// its URL at the same instant. Accepting the previous password grants nothing: such a gateway gives a client the same
/// permissions without a login.
pub(super) struct ClientLogins {
    current: Option<PasswordHash>,
    previous: Option<PasswordHash>,
    is_configured: bool,
    /// The latest settings as a node has sent them, from which the front end's settings are derived.
    received: Option<Settings>,
}

impl ClientLogins {
    pub(super) fn new(configured: Option<PasswordHash>, own: Option<PasswordHash>) -> Self {
        let is_configured = configured.is_some();
        Self { current: configured.or(own), previous: None, is_configured, received: None }
    }

    /// The current password must come first: the front end accepts only the first one without asking a node.
    fn apply_to(&self, received: &Settings) -> Settings {
        received.clone().at_gateway(self.current.into_iter().chain(self.previous))
    }
}

/// The cluster state that the gateway has learned from the nodes' reports. The front end reads it.
#[derive(Default)]
pub(super) struct KnownState {
    /// `None` before the first report.
    settings: Mutex<Option<Settings>>,
    /// How often `settings` was replaced.
    settings_version: AtomicU64,
    /// The report with the highest commit index.
    report: Mutex<Option<Arc<Report>>>,
    is_refused: AtomicBool,
    /// The latest term in which each group is known to have had a leader, and the node that led in it.
    leaders: Mutex<BTreeMap<GroupId, (Term, PeerId)>>,
    failovers: AtomicU64,
}

/// The work in progress that the `NodePoller` must complete, or that makes it poll more often.
#[derive(Default)]
pub(super) struct PendingWork {
    /// The last request number that was assigned, and a map from the number of each outstanding request to its start
    /// time.
    requests: Mutex<(u64, BTreeMap<u64, Instant>)>,
    /// Reports that `catch_up` has fetched, each with the callback to run after the heartbeat thread has applied it.
    current_reports: Mutex<Vec<(Arc<Report>, CaughtUp)>>,
    /// The number of calls to `kill_clients` that have not finished. A call finishes when the clients that it
    /// disconnects can no longer write.
    kills: Arc<AtomicUsize>,
    /// Forces the next regular heartbeat round to poll all nodes.
    must_poll_all: AtomicBool,
}

impl KnownState {
    pub(super) fn settings(&self) -> Settings {
        self.settings.lock().clone().unwrap_or_else(|| Settings::default().at_gateway(None))
    }

    pub(super) fn settings_version(&self) -> u64 {
        self.settings_version.load(Ordering::Acquire)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Acquire)
    }

    /// How often the leadership of a group has moved to another node.
    pub(super) fn failovers(&self) -> u64 {
        self.failovers.load(Ordering::Relaxed)
    }

    /// Counts each change of leader once, although several nodes report it, and some reports are stale.
    fn count_failovers(&self, reports: &[Arc<Report>]) {
        let mut leaders = self.leaders.lock();
        for group in reports.iter().flat_map(|report| &report.groups) {
            let Some((term, node)) = group.leader else { continue };
            let (known_term, known_node) = *leaders.entry(group.group).or_insert((term, node));
            if term > known_term {
                leaders.insert(group.group, (term, node));
                self.failovers.fetch_add(u64::from(node != known_node), Ordering::Relaxed);
            }
        }
    }

    pub(super) fn key_counts(&self) -> KeyCounts {
        self.report.lock().as_ref().map_or_default(|it| it.key_counts.clone())
    }

    /// The cluster's status, presented as if the gateway were a follower that is not a member. The members' client
    /// addresses are removed, so that clients stay with the gateway.
    pub(super) fn status(&self, leader: Option<PeerId>) -> NodeStatus {
        let report = self.report.lock().clone();
        let mut status = report.map_or_else(NodeStatus::empty, |it| it.status.clone());
        status.members.iter_mut().for_each(|member| member.client_addr = None);
        // Any `trouble` would be shown to clients as a lost disk.
        status.trouble.take_if(|trouble| trouble.as_str() == FENCED);
        NodeStatus { id: PeerId(0), role: NodeRole::Follower, leader, ..status }
    }
}

impl PendingWork {
    /// Notes that a request begins, and returns its number.
    pub(super) fn begin_request(&self) -> u64 {
        let (last, open) = &mut *self.requests.lock();
        *last += 1;
        open.insert(*last, Instant::now());
        *last
    }

    pub(super) fn end_request(&self, number: u64) {
        self.requests.lock().1.remove(&number);
    }

    fn is_any_request_late(&self) -> bool {
        self.requests.lock().1.first_key_value().is_some_and(|(_, began)| began.elapsed() >= BEAT)
    }
}

impl NodePoller {
    /// Calls `done` once the gateway knows every change of settings, users and groups that was acknowledged before this
    /// call.
    pub(super) fn catch_up(self: &Arc<Self>, done: CaughtUp) {
        let poller = Arc::downgrade(self);
        let on_reply = move |reply: Result<Vec<u8>, ExecuteError>| {
            let report = reply.and_then(|it| codec::decode(&it).map_err(|_| ExecuteError::Busy));
            match (report, poller.upgrade()) {
                (Ok(report), Some(poller)) => {
                    poller.pending_work.current_reports.lock().push((Arc::new(report), done));
                    poller.heartbeat.hurry();
                }
                (report, _) => done(report.and(Err(ExecuteError::Stopped))),
            }
        };
        self.coordinator.call(messages::BEAT, self.beat(true).to_args(), Box::new(on_reply));
    }

    /// Lets clients log in with the gateway's new `password`; see [`ClientLogins`]. No permission changes, so the
    /// settings keep their version, and existing logins stay valid.
    pub(super) fn accept_password(&self, password: PasswordHash) {
        let mut known = self.known.settings.lock();
        let mut logins = self.logins.lock();
        if !logins.is_configured && logins.current != Some(password) {
            logins.previous = logins.current.replace(password);
            *known = logins.received.as_ref().map(|it| logins.apply_to(it));
        }
    }

    fn front(&self) -> Option<Arc<FrontEnd>> {
        self.front.get()?.upgrade()
    }

    fn beat(&self, must_be_current: bool) -> Beat {
        Beat {
            profile: GatewayProfile {
                name: self.name.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                clients: self.front().map_or(0, |front| front.client_count() as u64),
                unreached: self.nodes.unreached(),
            },
            settings_changes: self.known.settings.lock().as_ref().map(Settings::changes),
            is_killing: self.pending_work.kills.load(Ordering::Acquire) > 0,
            must_be_current,
        }
    }

    /// Applies those parts of `report` that are newer than the gateway's own copy.
    fn adopt(&self, report: &Arc<Report>) {
        self.clients.context().hear_level(report.level);
        self.adopt_controller(report);

        let mut known = self.known.settings.lock();
        let is_newer = |it: &&Settings| Some(it.changes()) > known.as_ref().map(Settings::changes);
        if let Some(settings) = report.settings.as_ref().filter(is_newer) {
            let mut logins = self.logins.lock();
            logins.received = Some(settings.clone());
            let settings = known.insert(logins.apply_to(settings));
            drop(logins);
            let user = settings.users().get(DEFAULT_USER.as_bytes());
            let is_restricted = !user.is_some_and(|user| user.is_unrestricted());
            self.clients.is_restricted.store(is_restricted, Ordering::Relaxed);
            drop(known);
            self.known.settings_version.fetch_add(1, Ordering::AcqRel);
            self.front().iter().for_each(|front| front.on_new_settings());
        }
    }

    fn adopt_controller(&self, report: &Report) {
        let before = self.clients.view.get();
        let (controller, state) = &report.controller;
        // Reports arrive from several nodes in any order, so this one may be stale. Every log entry that affects
        // routing increases the tuple below, so the controller state with the greater tuple is the newer one.
        let age = |it: &ClusterController, version| {
            (it.placement.settled.num(), it.placement.next.is_some(), version)
        };
        if age(controller, state.roster.version)
            <= age(&before.controller, before.controller.desired().version)
        {
            return;
        }

        let controller = ClusterController { oversight: state.clone(), ..controller.clone() };
        for group in before.skipped_groups(&controller) {
            self.catch_up_with_missed(&before, group);
        }
        self.clients.view.set_controller(controller);
    }

    /// Handles a `group` that was added and removed again since the last `view`, so that the gateway has never read its
    /// change feed.
    ///
    /// The gateway may have missed events of that group. So blocked clients retry their commands, and client-side
    /// caches are invalidated.
    ///
    /// Pub/sub messages can still be recovered, because the nodes keep a removed group's feed for some seconds. If
    /// there are subscribers, this starts a `GroupClient` for the group. That client reads the rest of the feed, and
    /// disconnects the subscribers if it cannot.
    fn catch_up_with_missed(&self, view: &View, group: GroupId) {
        let listeners = self.clients.context().listeners();
        listeners.wake_all();
        listeners.caches.invalidate_all();
        if listeners.feeds.are_open()
            && let Some(client) =
                self.clients.get_or_start(view, group, || self.ends.for_group(group))
        {
            client.calls.count_subscribers();
            self.clients.others.write().insert(group, client);
        }
    }

    /// Starts a `GroupClient` for each group that lacks one, and tells every client where to send its calls. Also
    /// updates the router's view of slot owners and leaderless groups.
    fn update_groups(&self, reports: &[Arc<Report>]) {
        let now = Instant::now();
        let view = self.clients.view.get();
        self.clients.retire_outdated(&view);

        for group in view.groups() {
            let client = if group == FIRST {
                Arc::clone(&self.clients.first)
            } else if let Some(client) =
                self.clients.get_or_start(&view, group, || self.ends.for_group(group))
            {
                self.clients.others.write().insert(group, client.clone());
                client.calls
            } else {
                continue;
            };
            let hint = hint_of(group, reports);
            if group == FIRST
                && let Some((_, leader)) = hint.leader
            {
                self.nodes.set_leader(leader);
            }
            client.hear(hint);
            if view.is_open(group) {
                client.maintain(now);
            }
        }

        for (group, client) in self.clients.lingering(&view) {
            client.hear(hint_of(group, reports));
        }

        let mut leaderless = view.open_groups();
        leaderless.retain(|group| !self.clients.has_leader(*group));
        let groups = view.groups();
        let group_reports = reports.iter().flat_map(|report| &report.groups);
        let mut group_reports: Vec<_> =
            group_reports.filter(|it| groups.contains(&it.group)).collect();
        group_reports.sort_by_key(|it| it.applied);
        let owned: BTreeMap<_, _> =
            group_reports.iter().map(|it| (it.group, it.owned.clone())).collect();
        if view.leaderless != leaderless || view.owned != owned {
            self.clients.view.update(|view| (view.leaderless, view.owned) = (leaderless, owned));
        }
    }

    /// Disconnects all clients when the nodes begin to refuse this gateway. Redis does the same with the connections of
    /// a deleted user.
    fn handle_refusal(&self) {
        let refusal = self.nodes.outage().filter(|it| matches!(it, Outage::Refused(_)));
        let was_refused = self.known.is_refused.swap(refusal.is_some(), Ordering::AcqRel);
        if let Some(refusal) = refusal.filter(|_| !was_refused) {
            log::error!(target: "NETW", "{refusal}");
            if self.known.settings_version() > 0 {
                self.kill_clients("the nodes refuse this gateway");
            }
        }
    }

    /// Fences the gateway's front end while any node reports that it is fenced. Without reports, nothing changes.
    ///
    /// The nodes refuse a gateway's writes themselves. But a pop that is blocked on an empty key sends no write, so it
    /// would never get that error.
    fn adopt_fence(&self, reports: &[Arc<Report>]) {
        if let Some(front) = self.front().filter(|_| !reports.is_empty()) {
            front.set_replaced(reports.iter().any(|report| report.is_fenced()));
        }
    }

    /// Passes on to one node which commands would fail with several groups. `oarlock group add` asks all nodes.
    fn report_cross_slot_commands(&self) {
        let Some((front, node)) = self.front().zip(self.nodes.coordinator()) else { return };
        let names = front.take_cross_slot_commands();
        if !names.is_empty()
            && let Ok(args) = codec::encode(&CrossSlotCommands(names))
        {
            node.start(CROSS_SLOT, args, Completion::new(drop));
        }
    }

    fn kill_clients(&self, why: &str) {
        let Some(front) = self.front() else { return };
        let kills = Arc::clone(&self.pending_work.kills);
        kills.fetch_add(1, Ordering::AcqRel);
        self.pending_work.must_poll_all.store(true, Ordering::Release);
        front.kill_all_clients(why, move || _ = kills.fetch_sub(1, Ordering::AcqRel));
    }
}

impl Section for NodePoller {
    fn on_beat(self: Arc<Self>, beat: &heartbeat::Beat<'_>) {
        let is_regular = beat.is_every(BEAT);
        let must_poll_all = || {
            self.pending_work.must_poll_all.swap(false, Ordering::AcqRel)
                || self.pending_work.is_any_request_late()
                || self.pending_work.kills.load(Ordering::Acquire) > 0
        };
        let asks_all = beat.is_every(REST_INTERVAL) || (is_regular && must_poll_all());
        let args = self.beat(false).to_args();
        let findings = self.nodes.run_round(Round {
            heartbeat: beat.heartbeat,
            args: &args,
            is_regular,
            asks_all,
        });
        self.pending_work.must_poll_all.fetch_or(findings.is_any_late, Ordering::AcqRel);
        if findings.is_killed {
            self.kill_clients("a client of a node sent CLIENT KILL for this gateway");
        }
        self.handle_refusal();
        self.adopt_fence(&findings.reports);

        let current = std::mem::take(&mut *self.pending_work.current_reports.lock());
        findings
            .reports
            .iter()
            .chain(current.iter().map(|(report, _)| report))
            .for_each(|it| self.adopt(it));
        if let Some(furthest) = findings.reports.iter().max_by_key(|it| it.status.commit_index) {
            *self.known.report.lock() = Some(Arc::clone(furthest));
        }
        self.known.count_failovers(&findings.reports);
        self.update_groups(&findings.reports);
        for (_, done) in current {
            done(Ok(()));
        }

        // Remove the keys and channels that no client needs any more from the filter of the change feed. The interval,
        // `FEED_AGE_MAX`, is also the time after which an unused feed is no longer read.
        if beat.is_every(FEED_AGE_MAX) {
            self.clients.context().listeners().renew_interest();
        }
        self.ends.renew_questions();
        if beat.is_every(REST_INTERVAL) {
            self.report_cross_slot_commands();
        }
        if is_regular && hint_of(FIRST, &findings.reports).leader.is_some() {
            self.coordinator.note_transfer();
        }
        if is_regular && self.coordinator.has_failed_calls() {
            // A call may have failed because the coordinator node lacks this gateway's subscriber counts. A gateway
            // without subscribers does not send its counts periodically, so send them now, before the retry.
            self.front().iter().for_each(|front| front.probe_nodes());
            self.coordinator.repeat();
        }
        self.front().iter().for_each(|front| front.announce_at_nodes(beat, ANNOUNCE));
    }
}

/// Computes where the client of `group` should send its calls, from the `reports` of the nodes that serve this gateway.
///
/// Of the leaders that the reports name, the one with the highest term is chosen. If the gateway cannot reach that
/// leader, it sends its calls to a node that reported the leader. That node forwards them.
fn hint_of(group: GroupId, reports: &[Arc<Report>]) -> LeaderHint {
    let nodes: BTreeSet<_> = reports.iter().map(|report| report.status.id).collect();
    let reports_for_group = || {
        reports
            .iter()
            .filter_map(|it| Some((it.status.id, it.groups.iter().find(|it| it.group == group)?)))
    };
    let leaders = reports_for_group().filter_map(|(node, report)| Some((report.leader?, node)));

    let mut hint = LeaderHint::default();
    hint.leader = leaders.max().map(|((term, leader), told_by)| {
        (term, if nodes.contains(&leader) { leader } else { told_by })
    });
    hint.applied = reports_for_group().map(|(_, report)| report.applied).max().unwrap_or(0);
    hint.replicas = nodes.into_iter().collect();
    hint.is_cut_off = hint.leader.is_some_and(|(_, node)| is_cut_off(node, reports));
    hint
}

/// Whether `node` knows no leader of some group, although another node does.
fn is_cut_off(node: PeerId, reports: &[Arc<Report>]) -> bool {
    let has_leader = |group| {
        let mut groups = reports.iter().flat_map(|report| &report.groups);
        groups.any(|it| it.group == group && it.leader.is_some())
    };
    let own = reports.iter().filter(|report| report.status.id == node);
    own.flat_map(|report| &report.groups).any(|it| it.leader.is_none() && has_leader(it.group))
}

#[cfg(test)]
mod tests {
    use oarlock_keyspace::users::User;

    use super::*;

    #[test]
    fn the_gateways_user_has_the_current_password_first_and_then_the_previous_one() {
        let [previous, current] = ["previous", "current"].map(|it| PasswordHash::of(it.as_bytes()));
        let logins =
            ClientLogins { previous: Some(previous), ..ClientLogins::new(None, Some(current)) };
        let received = Settings::default().for_gateway_of(&User::with_all_rights("app"));

        let settings = logins.apply_to(&received);
        let user = settings.users().get(b"app").unwrap();
        assert_eq!(user.passwords(), Some(&[current, previous][..]));
    }
}

//! A gateway's node discovery and connection management: where the nodes are, and which of them currently serve the
//! gateway.
//!
//! The gateway sends a heartbeat to each seed address (`--join`) to find out which node is there, and learns the other
//! members from the replies. It then keeps a connection to every node. When it connects, it tries a node's seed address
//! before the address that the node advertises. It keeps a connection that works, even if it learns the node's seed
//! address only afterwards.
//!
//! If the transport finds a node [silent](TcpEnd::check_silence), the gateway closes its connection. That fails all
//! outstanding calls to the node, so their callers retry elsewhere. If the node was only paused, it finds the
//! connection closed when it resumes.
//!
//! A node checks a connection's password at every call, so a connection stops working when its password is removed from
//! the user. When the gateway gets a new password, it therefore opens a new connection to each node. It closes the old
//! one only after the node has accepted the new password, which may not have been added to the user yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_kvserver::MemberStatus;
use oarlock_kvserver::heartbeat::Heartbeat;
use oarlock_raft::PeerId;
use oarlock_rpc::End;
use oarlock_rpc::tcp::{Credentials, Identity, TcpEnd};
use parking_lot::{Mutex, RwLock};

use super::contact::{Contact, NodeAccess, ServingState};
use super::messages::{ClusterKey, Report};

/// After this many regular heartbeat rounds without a report, a node counts as unreachable. Its seed address is then
/// probed again, because the node may have been replaced.
const UNREACHED_AFTER_BEATS: u64 = 30;

/// While no node serves the gateway, a seed address is probed again after only this many rounds. It may be the address
/// of a load balancer, which already leads to another node.
///
/// The number must not be zero. The connection to the node that a probe has found needs time for its first report, and
/// behind a load balancer, the next probe could find another node and so close that connection.
const OUTAGE_PROBE_AFTER_BEATS: u64 = 3;

/// After a node has served this gateway for this many consecutive regular heartbeat rounds, all other gateways are
/// assumed to have connected to it too. The node then knows their subscribers, and may be chosen as the coordinator.
const SETTLED_AFTER_BEATS: u64 = 15;

const OTHER_CLUSTER: &str = "the node there is of another cluster than the one that this gateway has served; \
    restart the gateway to serve that one";

/// Why no node serves a gateway.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Outage {
    #[error("the nodes refuse this gateway: {0}")]
    Refused(String),
    #[error("no node serves this gateway at {0}; see `oarlock health`")]
    Unreached(String),
    /// Like `Unreached`, if no node has replied since the gateway started.
    #[error(
        "no node serves this gateway at {0}; check that --join has the nodes' client addresses, and see `oarlock health`"
    )]
    NeverReached(String),
    #[error("a node refuses this gateway, and no other serves it: {0}")]
    RefusedByFew(String),
}

/// The parameters of one heartbeat round.
#[derive(Clone, Copy)]
pub(super) struct Round<'a> {
    pub(super) heartbeat: &'a Arc<Heartbeat>,
    pub(super) args: &'a [u8],
    pub(super) is_regular: bool,
    /// Whether to poll every node. Otherwise the nodes that already serve the gateway are skipped.
    pub(super) asks_all: bool,
}

pub(super) struct Nodes {
    access: Mutex<NodeAccess>,
    /// Only the heartbeat's thread takes this lock.
    search: Mutex<Search>,
    /// Which nodes serve the gateway, as found by the last heartbeat round. Other threads read this. No `TcpEnd` may be
    /// dropped under this lock, because dropping one runs the callbacks of its calls and joins threads.
    serving: RwLock<Serving>,
}

struct Search {
    seeds: Vec<Seed>,
    members: BTreeMap<PeerId, Member>,
    /// The identity of the cluster, taken from the first node that replied. Nodes of any other cluster are not used.
    cluster: Option<ClusterKey>,
}

/// One address of `--join`.
struct Seed {
    address: String,
    /// The node that last replied at this address.
    node: Option<PeerId>,
    /// A temporary connection that finds out which node is at this address. It exists only while that node is unknown,
    /// or has stopped serving the gateway.
    probe: Option<Contact>,
}

#[derive(Default)]
struct Member {
    announced: Option<String>,
    contact: Option<Contact>,
    /// A connection with the current credentials, while `contact` still works with earlier ones.
    successor: Option<Contact>,
    /// The number of regular heartbeat rounds since the node last served this gateway.
    unserved_for: u64,
    /// The number of consecutive regular heartbeat rounds in which the node has served this gateway.
    served_for: u64,
}

#[derive(Default)]
struct Serving {
    ends: BTreeMap<PeerId, Arc<TcpEnd>>,
    /// The nodes that may be chosen as the coordinator, which executes cluster-wide commands. These are the nodes that
    /// have served this gateway for `SETTLED_AFTER_BEATS` rounds, and so should know the subscribers of all gateways.
    /// If there is no such node, the list has the nodes that have served longest.
    settled: Vec<PeerId>,
    leader: Option<PeerId>,
    outage: Option<Outage>,
    unreached: Vec<u64>,
    is_cluster_replaced: bool,
}

/// The results of one heartbeat round.
#[derive(Default)]
pub(super) struct Findings {
    /// The latest report of each node that serves.
    pub(super) reports: Vec<Arc<Report>>,
    pub(super) is_killed: bool,
    /// Whether a connected node has not yet replied to an earlier heartbeat.
    pub(super) is_any_late: bool,
}

impl Nodes {
    pub(super) fn new(addresses: &[String], access: NodeAccess) -> Self {
        let seed = |address: &String| Seed { address: address.clone(), node: None, probe: None };
        let search = Search {
            seeds: addresses.iter().map(seed).collect(),
            members: BTreeMap::new(),
            cluster: None,
        };
        let outage = Some(Outage::NeverReached(addresses.join(", ")));
        Self {
            access: Mutex::new(access),
            search: Mutex::new(search),
            serving: RwLock::new(Serving { outage, ..Serving::default() }),
        }
    }

    /// Replaces the credentials. The following heartbeat rounds replace the connections.
    pub(super) fn set_credentials(&self, credentials: Credentials) {
        self.access.lock().credentials = Some(credentials);
    }

    /// The connection to `node`, if that node serves the gateway. The caller must not hold a lock when it drops the
    /// result.
    pub(super) fn end_to(&self, node: PeerId) -> Option<Arc<TcpEnd>> {
        self.serving.read().ends.get(&node).cloned()
    }

    pub(super) fn is_connected(&self, node: PeerId) -> bool {
        self.serving.read().ends.get(&node).is_some_and(|end| end.is_connected())
    }

    pub(super) fn is_transferring(&self, node: PeerId) -> bool {
        self.serving.read().ends.get(&node).is_some_and(|end| end.is_transferring())
    }

    /// The connection to the coordinator, the node that executes the gateway's cluster-wide commands. The leader of
    /// group 1 is preferred, because any other node may be partitioned from that leader.
    pub(super) fn coordinator(&self) -> Option<Arc<TcpEnd>> {
        let Serving { ends, settled, leader, .. } = &*self.serving.read();
        let coordinator = leader.filter(|it| settled.contains(it)).or(settled.first().copied())?;
        ends.get(&coordinator).cloned()
    }

    /// The ends to all nodes that serve.
    pub(super) fn ends(&self) -> BTreeMap<PeerId, Arc<TcpEnd>> {
        self.serving.read().ends.clone()
    }

    /// Notes the node that leads group 1.
    pub(super) fn set_leader(&self, leader: PeerId) {
        self.serving.write().leader = Some(leader);
    }

    pub(super) fn outage(&self) -> Option<Outage> {
        self.serving.read().outage.clone()
    }

    pub(super) fn serving_count(&self) -> usize {
        self.serving.read().ends.len()
    }

    /// The members that have not served this gateway for about 3 s.
    pub(super) fn unreached(&self) -> Vec<u64> {
        self.serving.read().unreached.clone()
    }

    /// See [`Search::is_cluster_replaced`].
    pub(super) fn is_cluster_replaced(&self) -> bool {
        self.serving.read().is_cluster_replaced
    }

    /// Runs one heartbeat round: opens missing connections, closes unresponsive ones, sends the heartbeats that are
    /// due, and publishes which nodes serve the gateway.
    pub(super) fn run_round(&self, round: Round<'_>) -> Findings {
        let access = self.access.lock().clone();
        let mut search = self.search.lock();
        search.probe_seeds(round, &access);
        search.follow_members();

        let mut findings = Findings::default();
        let members: Vec<_> = search.members.keys().copied().collect();
        for node in members {
            search.poll_member(node, round, &access, &mut findings);
            // See `poll_member` for why no heartbeat may be sent after a `CLIENT KILL`.
            if !findings.is_killed {
                search.renew_login(node, round, &access);
            }
        }
        self.publish(&search);
        findings
    }

    /// Closes all connections.
    pub(super) fn close(&self) {
        let mut search = self.search.lock();
        search.seeds.clear();
        search.members.clear();
        self.publish(&search);
    }

    fn publish(&self, search: &Search) {
        let serving_end = |(node, member): (&PeerId, &Member)| {
            Some((*node, Arc::clone(&member.contact.as_ref().filter(|it| search.serves(it))?.end)))
        };
        let ends: BTreeMap<_, _> = search.members.iter().filter_map(serving_end).collect();
        let unreached =
            search.members.iter().filter(|(_, it)| it.unserved_for >= UNREACHED_AFTER_BEATS);

        let age_of = |node: &PeerId| search.members[node].served_for.min(SETTLED_AFTER_BEATS);
        let oldest = ends.keys().map(age_of).max();
        let leader = self.serving.read().leader;
        let serving = Serving {
            settled: ends.keys().copied().filter(|node| Some(age_of(node)) == oldest).collect(),
            leader,
            outage: ends.is_empty().then(|| search.outage()),
            unreached: unreached.map(|(node, _)| node.0).collect(),
            is_cluster_replaced: search.is_cluster_replaced(),
            ends,
        };
        let former = std::mem::replace(&mut *self.serving.write(), serving);
        drop(former);
    }
}

impl Search {
    fn report_of(&self, contact: &Contact) -> Option<Arc<Report>> {
        contact.report().filter(|report| Some(report.cluster) == self.cluster)
    }

    fn serves(&self, contact: &Contact) -> bool {
        self.report_of(contact).is_some()
    }

    /// Probes each seed address whose node is unknown, or has stopped serving this gateway.
    fn probe_seeds(&mut self, round: Round<'_>, access: &NodeAccess) {
        let is_served =
            self.members.values().filter_map(|it| it.contact.as_ref()).any(|it| self.serves(it));
        let probe_after = if is_served { UNREACHED_AFTER_BEATS } else { OUTAGE_PROBE_AFTER_BEATS };

        for seed in &mut self.seeds {
            if let Some(report) = seed.probe.as_ref().and_then(Contact::report)
                && *self.cluster.get_or_insert(report.cluster) == report.cluster
            {
                seed.node = Some(report.status.id);
                seed.probe = None;
                self.members.entry(report.status.id).or_default().unserved_for = 0;
            }

            let member = seed.node.and_then(|node| self.members.get(&node));
            let is_settled = member.is_some_and(|it| it.unserved_for < probe_after);
            seed.probe
                .take_if(|probe| is_settled || probe.is_silent() || probe.is_outdated(access));
            if !is_settled && seed.probe.is_none() {
                seed.probe = connect(vec![seed.address.clone()], None, access);
            }

            let Some(probe) = &seed.probe else { continue };
            if round.is_regular || !probe.has_been_asked() {
                probe.ask(round.args, round.heartbeat);
            }
        }
    }

    /// Adopts the member list of the report with the highest commit index. A node that is not in that list is forgotten
    /// once it has stopped serving the gateway.
    fn follow_members(&mut self) {
        let contacts = self.members.values().filter_map(|member| member.contact.as_ref());
        let reports: Vec<_> = contacts.filter_map(|it| self.report_of(it)).collect();
        let Some(latest) = reports.iter().max_by_key(|it| it.status.commit_index) else { return };

        let is_member = |node: &PeerId| latest.status.members.iter().any(|it| it.id == *node);
        self.members.retain(|node, it| is_member(node) || it.unserved_for < UNREACHED_AFTER_BEATS);
        let all_members = reports.iter().flat_map(|report| &report.status.members);
        for status in all_members.filter(|it| is_member(&it.id)) {
            let announced = &mut self.members.entry(status.id).or_default().announced;
            *announced = address_of(status).or(announced.take());
        }
    }

    fn poll_member(
        &mut self,
        node: PeerId,
        round: Round<'_>,
        access: &NodeAccess,
        findings: &mut Findings,
    ) {
        let Some(cluster) = self.cluster else { return };
        let report = self.members[&node].contact.as_ref().and_then(|it| self.report_of(it));
        let member = self.members.get_mut(&node).expect("the caller has taken the node from these");
        let seeds = self.seeds.iter().filter(|seed| seed.node == Some(node));
        let mut addresses: Vec<_> =
            seeds.map(|it| it.address.clone()).chain(member.announced.clone()).collect();
        addresses.dedup();

        let is_silent = member.contact.as_ref().is_some_and(Contact::is_silent);
        if is_silent {
            log::warn!(target: "NETW", "node {node} has not answered for a second; this gateway continues without it");
        }
        let has_changed = |it: &Contact| it.addresses != addresses || it.is_outdated(access);
        member.contact.take_if(|it| is_silent || (report.is_none() && has_changed(it)));
        if member.contact.is_none() && !addresses.is_empty() {
            let wanted = Identity { cluster_id: cluster.id, node_id: node.0 };
            member.contact = connect(addresses, Some(wanted), access);
        }

        let report = report.filter(|_| !is_silent);
        member.unserved_for =
            if report.is_some() { 0 } else { member.unserved_for + u64::from(round.is_regular) };
        member.served_for =
            if report.is_some() { member.served_for + u64::from(round.is_regular) } else { 0 };
        let Some(contact) = &member.contact else { return };
        findings.is_killed |= contact.take_kill();
        findings.is_any_late |=
            round.is_regular && contact.has_open_beat() && contact.end.is_connected();

        // If a node has reported a `CLIENT KILL` for this gateway, send no heartbeat in this round. The heartbeat was
        // encoded before the gateway knew of the kill, so its `is_killing` may be false. The node would take that to
        // mean that all clients are already disconnected.
        let is_due =
            round.asks_all || (round.is_regular && report.is_none()) || !contact.has_been_asked();
        if is_due && !findings.is_killed {
            contact.ask(round.args, round.heartbeat);
        }
        findings.reports.extend(report);
    }

    /// If the connection to `node` has outdated credentials, opens its successor, and switches to that once the node
    /// serves it. Calls that are outstanding on the old connection then fail, and their callers retry them.
    fn renew_login(&mut self, node: PeerId, round: Round<'_>, access: &NodeAccess) {
        let Some(cluster) = self.cluster else { return };
        let member = self.members.get_mut(&node).expect("the caller has taken the node from these");
        let Some(contact) = member.contact.as_mut().filter(|it| it.is_outdated(access)) else {
            member.successor = None;
            return;
        };

        member.successor.take_if(|it| it.is_silent() || it.is_outdated(access));
        if let Some(successor) = member.successor.take_if(|it| it.report().is_some()) {
            log::info!(target: "NETW", "node {node} has accepted this gateway's new password");
            *contact = successor;
            return;
        }

        if member.successor.is_none() {
            let wanted = Identity { cluster_id: cluster.id, node_id: node.0 };
            member.successor = connect(contact.addresses.clone(), Some(wanted), access);
        }
        let Some(successor) = &member.successor else { return };
        if round.is_regular || !successor.has_been_asked() {
            successor.ask(round.args, round.heartbeat);
        }
    }

    /// Whether another cluster has taken the place of the gateway's own, as after a restore: all members are
    /// unreachable, and most seed addresses lead to another cluster.
    ///
    /// A restarted gateway serves the cluster that replies first. So a single stray node, such as one that was wiped
    /// and has bootstrapped an empty cluster, must not cause a restart while the other nodes are merely down.
    fn is_cluster_replaced(&self) -> bool {
        let reports = self.seeds.iter().filter_map(|seed| seed.probe.as_ref()?.report());
        let foreign = reports.filter(|it| self.cluster.is_some_and(|own| own != it.cluster));
        2 * foreign.count() > self.seeds.len()
            && self.members.values().all(|it| it.unserved_for >= UNREACHED_AFTER_BEATS)
    }

    /// Explains why no node serves this gateway.
    ///
    /// The result `Refused` makes the gateway disconnect all its clients, but a single node may refuse the gateway for
    /// a reason that is local to that node. So once the members are known, the result is `Refused` only if a majority
    /// of them refuses.
    fn outage(&self) -> Outage {
        let refusal = |contact: &Contact| match contact.serving_state() {
            ServingState::Refuses(why) => Some(why),
            ServingState::Serves(_) if self.cluster.is_some() && !self.serves(contact) => {
                Some(format!("{}: {OTHER_CLUSTER}", contact.addresses[0]))
            }
            _ => None,
        };
        let member_refusals: Vec<_> =
            self.members.values().filter_map(|it| refusal(it.contact.as_ref()?)).collect();
        let is_of_most = self.members.is_empty() || 2 * member_refusals.len() > self.members.len();
        let seed_refusals = self.seeds.iter().filter_map(|seed| refusal(seed.probe.as_ref()?));

        let addresses = || self.seeds.iter().map(|it| &*it.address).collect::<Vec<_>>().join(", ");
        match member_refusals.into_iter().chain(seed_refusals).next() {
            Some(why) if is_of_most => Outage::Refused(why),
            Some(why) => Outage::RefusedByFew(why),
            None if self.cluster.is_none() => Outage::NeverReached(addresses()),
            None => Outage::Unreached(addresses()),
        }
    }
}

fn connect(
    addresses: Vec<String>,
    wanted: Option<Identity>,
    access: &NodeAccess,
) -> Option<Contact> {
    let first = addresses[0].clone();
    let contact = Contact::connect(addresses, wanted, access);
    contact.map_err(|error| log::warn!(target: "NETW", "cannot connect to {first}: {error}")).ok()
}

/// The client address of `member`. A member that listens on all interfaces advertises only a port, so the host is taken
/// from its peer address.
fn address_of(member: &MemberStatus) -> Option<String> {
    let address = member.client_addr.as_ref()?;
    if !address.starts_with(':') {
        return Some(address.clone());
    }
    let (host, _) = member.peer_addr.as_ref()?.rsplit_once(':')?;
    Some(format!("{host}{address}"))
}

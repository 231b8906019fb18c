//! Computes the health from a node's view of the cluster. [`assess`] is a pure function: it uses no clock, lock or I/O.
//!
//! It first assigns a `State` to each replica of each group. From those states it derives the findings (the problems to
//! report), the verdict (which nodes may be stopped) and this node's readiness for clients. A replica counts as healthy
//! only if it replied to the latest request. A finding, in contrast, is raised only once a fault has persisted for a
//! short time.

pub(super) mod bucket;
mod findings;
mod listing;
mod maxmemory;
mod placement;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_kvserver::{MemberRole, NodeStatus};
use oarlock_raft::PeerId;

use super::assessment::{Group, Health, Member, Node, Readiness, State, Verdict};
use super::finding::{Finding, Kind, Severity};
use super::view::{ClusterView, FIRST, Resources};
use oarlock_sync::display::listed;

/// A node that has not replied for this long is considered down. By then it has missed two rounds of reports.
pub(super) const DEAD_AFTER: Duration = Duration::from_millis(2500);

/// A member that has not known the leader for this long is cut off. An election takes less.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

const DISK_FREE_BYTES_MIN: u64 = 1 << 20;

/// The health of the cluster in `view`.
pub(crate) fn assess(view: &ClusterView) -> Health {
    let slots = view.slots();
    let groups: Vec<Group> = slots.iter().map(|(&id, &slots)| group(view, id, slots)).collect();
    let nodes = nodes(view, &groups);
    let verdict = verdict(view, &nodes, &groups);
    let mut findings = findings::all(view, &groups, &verdict.may_stop);
    for finding in &mut findings {
        name_machine(finding, view);
    }
    Health {
        gateways: Vec::new(),
        backups: None,
        node: view.me,
        summary: summary(&findings, &nodes, &groups),
        verdict,
        readiness: readiness(view, &groups),
        findings,
        advice: view.reports().flat_map(|(_, report)| report.advice.clone()).collect(),
        under_way: placement::under_way(view),
        nodes,
        groups,
    }
}

/// Adds the address of the finding's node to its advice. Operators know machines by address, and a node's id changes
/// when it is replaced.
fn name_machine(finding: &mut Finding, view: &ClusterView) {
    let Some(node) = finding.node else { return };
    let listings =
        || view.statuses(FIRST).flat_map(|status| &status.members).filter(|it| it.id.0 == node);
    let any_client_addr = listings().find_map(|member| member.client_addr.as_ref());
    if let Some(address) =
        any_client_addr.or_else(|| listings().find_map(|member| member.peer_addr.as_ref()))
    {
        finding.fix = format!("Node {node} is at {address}. {}", finding.fix);
    }
}

/// The status with the latest configuration of `group`: the leader's, or that of the longest log.
fn best_status(view: &ClusterView, group: u64) -> Option<&NodeStatus> {
    let informed = view.statuses(group).filter(|status| !status.members.is_empty());
    informed.max_by_key(|status| (status.term, status.leader == Some(status.id), status.last_index))
}

fn group(view: &ClusterView, id: u64, slots: usize) -> Group {
    let led = view.statuses(id).filter(|status| status.leader.is_some());
    let leader = led.max_by_key(|status| status.term).and_then(|status| status.leader);
    let leader = leader.map(|leader| leader.0);
    let best = best_status(view, id);

    let wanted =
        view.reconciliation.as_ref().and_then(|reconciliation| reconciliation.nodes_of(id));
    let member = |node: PeerId, role: MemberRole, match_index: Option<u64>| Member {
        node: node.0,
        role,
        state: state(view, id, (node.0, role), leader.is_some()),
        lag_entries: best
            .filter(|best| best.leader == Some(best.id))
            .map(|leader| match_index.map_or(0, |index| leader.commit_index.saturating_sub(index))),
        is_leaving: wanted.is_some_and(|wanted| !wanted.contains(&node)),
    };
    let members: Vec<Member> = if let Some(best) = best {
        best.members.iter().map(|it| member(it.id, it.role, it.match_index)).collect()
    } else {
        // No replica answers, so only the controller knows where they are.
        let nodes = wanted.filter(|_| slots > 0).into_iter().flatten();
        nodes.map(|node| member(*node, MemberRole::Voter, None)).collect()
    };

    // A follower may receive messages from a leader that its own requests cannot reach.
    let is_reached = |leader: u64| view.silence(leader) < DEAD_AFTER;
    let is_served_here = if relies_on_own_member(view, id, &members) {
        let own = view.status(view.me, id);
        own.and_then(|own| own.leader).is_some_and(|leader| is_reached(leader.0))
    } else {
        leader.is_some_and(is_reached)
    };
    Group {
        id,
        slots,
        leader,
        is_served_here,
        term: best.map_or(0, |best| best.term),
        keys: best.map_or(0, |best| best.keys),
        data_bytes: best.map_or(0, |best| best.data_bytes),
        members,
    }
}

/// Whether this node sends its requests for `group` through its own replica of that group, as opposed to directly to
/// another node. A local replica that is being added or removed is not used.
fn relies_on_own_member(view: &ClusterView, group: u64, members: &[Member]) -> bool {
    let own = members.iter().find(|member| member.node == view.me);
    if view.is_reconciled(group) {
        own.is_some_and(|own| own.role != MemberRole::Learner && !own.is_leaving)
    } else {
        own.is_some() || view.status(view.me, group).is_some()
    }
}

/// The state of the member of `group` on `node`.
fn state(
    view: &ClusterView,
    group: u64,
    (node, role): (u64, MemberRole),
    has_leader: bool,
) -> State {
    let Some(report) = view.report(node) else {
        return if view.silence(node) < DEAD_AFTER { State::Unknown } else { State::Dead };
    };
    if role == MemberRole::Learner && view.is_reconciled(group) {
        let lacks_room = view.status(node, group).is_some_and(|status| !status.has_room);
        return if lacks_room { State::Full } else { State::Copying };
    }
    let Some(status) = view.status(node, group) else { return State::Missing };

    let trend = view.trends.get(&group);
    let leaderless_for = trend.and_then(|trend| trend.leaderless_for.get(&node));
    let lacks_leader = has_leader && status.leader.is_none();
    // Detect a replica that has lost its data while the group has no leader. Normally only a leader can tell a replica
    // of that loss. But a replica that the controller has added always has log entries by the time it becomes a voter,
    // so a voter with an empty log must have lost them.
    let is_emptied = !has_leader && view.is_reconciled(group) && status.last_index == 0;
    if status.trouble.is_some() || is_emptied || view.is_diverged(node, group) {
        State::Lost
    } else if !status.has_room || report.resources.is_some_and(is_disk_full) {
        State::Full
    } else if lacks_leader && leaderless_for.is_some_and(|time| *time >= CUT_OFF_AFTER) {
        State::CutOff
    } else if has_leader && lags(view, group, status) {
        State::Lagging
    } else if report.is_stopping {
        State::Stopping
    } else if lacks_leader {
        State::Unknown
    } else {
        State::Healthy
    }
}

/// Whether the node's file system is full. Raft's own status does not show that in time, because the log has
/// preallocated segment files and keeps working for a while without free space.
fn is_disk_full(resources: Resources) -> bool {
    resources.disk_bytes > 0 && resources.disk_free_bytes < DISK_FREE_BYTES_MIN
}

fn lags(view: &ClusterView, group: u64, status: &NodeStatus) -> bool {
    view.trends.get(&group).is_some_and(|trend| status.last_applied < trend.due_index)
}

/// All nodes that are a member of any group.
fn nodes(view: &ClusterView, groups: &[Group]) -> Vec<Node> {
    let mut states: BTreeMap<u64, State> = BTreeMap::new();
    for member in groups.iter().flat_map(|group| &group.members) {
        let worst = states.entry(member.node).or_insert(member.state);
        *worst = member.state.min(*worst);
    }

    let node = |(id, state): (u64, State)| {
        let statuses = view.status(id, FIRST).into_iter().chain(view.statuses(FIRST));
        let mut listings = statuses.flat_map(|status| &status.members).filter(|it| it.id.0 == id);
        let report = view.report(id);
        let overview = view.reconciliation.as_ref().map(|reconciliation| &reconciliation.overview);
        Node {
            id,
            state,
            client_addr: listings.find_map(|member| member.client_addr.clone()),
            version: report.and_then(|report| report.version.clone()),
            resources: report.and_then(|report| report.resources),
            zone: overview.and_then(|it| it.zones.get(&PeerId(id)).cloned()),
            is_leaving: overview.is_some_and(|it| it.leaving.contains(&PeerId(id))),
        }
    };
    states.into_iter().map(node).collect()
}

fn unhealthy_among(nodes: &[Node]) -> Vec<u64> {
    nodes.iter().filter(|node| node.state != State::Healthy).map(|node| node.id).collect()
}

fn summary(findings: &[Finding], nodes: &[Node], groups: &[Group]) -> String {
    let counted = |count: usize, noun: &str| match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    };
    let unhealthy = unhealthy_among(nodes);
    let is_outage = |it: &&Finding| it.severity == Severity::Critical && !it.kind.is_damage();
    let (expired, outages): (Vec<_>, Vec<_>) =
        findings.iter().filter(is_outage).partition(|it| it.kind == Kind::CertificateExpired);
    if !outages.is_empty() {
        "Not all keys are served.".to_owned()
    } else if !expired.is_empty() {
        let nodes: Vec<u64> = expired.iter().filter_map(|it| it.node).collect();
        format!("Clients cannot connect to {} with TLS.", listed("node", &nodes))
    } else if findings.iter().any(|finding| finding.kind.is_damage()) {
        "All keys are served, but not every copy of them is sound.".to_owned()
    } else if findings.is_empty() && !unhealthy.is_empty() {
        format!("All keys are served, but the state of {} is unclear.", listed("node", &unhealthy))
    } else if findings.is_empty() {
        let nodes = counted(nodes.len(), "node");
        format!("All is well: {nodes}, {}.", counted(groups.len(), "group"))
    } else {
        let verb = if findings.len() == 1 { "needs" } else { "need" };
        format!("All keys are served, but {} {verb} attention.", counted(findings.len(), "thing"))
    }
}

fn verdict(view: &ClusterView, nodes: &[Node], groups: &[Group]) -> Verdict {
    // A node with a damaged file may stop when it needs that file, and not start again.
    let is_damaged = |node: u64| {
        let mut reports = groups.iter().filter_map(|group| view.integrity(node, group.id));
        reports.any(|it| !it.damaged_files.is_empty())
    };
    let does_without = |group: &Group, node: u64| {
        let stays = |member: &Member| {
            member.state == State::Healthy && member.node != node && !is_damaged(member.node)
        };
        let could_lead = |leader: &Member| {
            let follows = |it: &Member| stays(it) && !view.is_link_cut(leader.node, it.node);
            leader.role != MemberRole::Learner && stays(leader) && group.has_majority(follows)
        };
        group.member(node).is_none()
            || (group.leader.is_some() && group.members.iter().any(could_lead))
    };
    let cannot_start =
        view.reports().filter(|(_, it)| it.findings.iter().any(Finding::prevents_start));
    let cannot_start: Vec<u64> = cannot_start.map(|(node, _)| node).collect();
    let (spare, needed): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|node| {
        !cannot_start.contains(&node.id) && groups.iter().all(|group| does_without(group, node.id))
    });
    let running = |nodes: &[&Node]| -> Vec<u64> {
        let is_running = |node: &&&Node| !matches!(node.state, State::Dead | State::Unknown);
        nodes.iter().filter(is_running).map(|node| node.id).collect()
    };

    let may_stop_one_more = needed.is_empty() && !nodes.is_empty();
    let is_unhealthy = |node: &&Node| node.state != State::Healthy || is_damaged(node.id);
    let unhealthy: Vec<u64> = nodes.iter().filter(is_unhealthy).map(|node| node.id).collect();
    let mut pairs = nodes.iter().flat_map(|one| nodes.iter().map(|other| (one.id, other.id)));
    let why = if groups.iter().any(|group| group.leader.is_none()) {
        "a group has no leader".to_owned()
    } else if unhealthy.is_empty() && !cannot_start.is_empty() {
        format!(
            "{} could not serve again with the present files for TLS",
            listed("node", &cannot_start)
        )
    } else if let Some((one, other)) = pairs.find(|&(one, other)| view.is_link_cut(one, other)) {
        format!("nodes {one} and {other} cannot reach each other")
    } else if unhealthy.is_empty() {
        "it takes three voters to do without one".to_owned()
    } else {
        format!("a majority would be lost, since it cannot count on {}", listed("node", &unhealthy))
    };
    let sentence = match running(&spare).as_slice() {
        _ if may_stop_one_more => "Any one node may be stopped.".to_owned(),
        [] => format!("No node may be stopped: {why}."),
        spare => format!("No node but {} may be stopped: {why}.", listed("node", spare)),
    };
    Verdict { may_stop_one_more, may_stop: spare.iter().map(|node| node.id).collect(), sentence }
}

/// Decides whether this node should receive client traffic: it should if it serves clients as well as any other node.
///
/// A learner or a member that has lost its data can be ready too, because it forwards requests to the leader. A group
/// without a leader does not make the node unready, as long as the node can serve some other group. No other node could
/// serve the leaderless group either.
fn readiness(view: &ClusterView, groups: &[Group]) -> Readiness {
    let me = view.me;
    let own_members = || groups.iter().filter_map(|group| group.member(me));
    let needed = || groups.iter().filter(|group| group.is_needed());
    let where_true = |holds: &dyn Fn(&Group) -> bool| -> Vec<u64> {
        needed().filter(|group| holds(group)).map(|group| group.id).collect()
    };
    let cut_off = where_true(&|group| group.leader.is_some() && !group.is_served_here);
    let behind = where_true(&|group| {
        let own = view.status(me, group.id).filter(|_| group.leader.is_some());
        // A replica that is executing a slow command does not count as lagging, because the same command may take
        // seconds longer on one machine than on another.
        let works_long = view.member(me, group.id).is_some_and(|it| it.long_command.is_some());
        relies_on_own_member(view, group.id, &group.members)
            && !works_long
            && own.is_some_and(|own| lags(view, group.id, own))
    });

    let obstacle = if view.report(me).is_some_and(|own| own.is_stopping) {
        Some("is stopping".to_owned())
    } else if own_members().next().is_none() {
        Some("is not a member of a cluster".to_owned())
    } else if groups.iter().any(|group| view.is_diverged(me, group.id)) {
        Some("has data that differs from that of the other replicas".to_owned())
    } else if !needed().any(|group| group.is_served_here) {
        let empty = view.status(me, FIRST).filter(|own| own.last_index == 0);
        let advice = empty.and_then(|own| own.trouble.as_deref());
        Some(advice.map_or("reaches no leader".to_owned(), |it| format!("reaches no leader: {it}")))
    } else if !cut_off.is_empty() {
        Some(format!("does not reach the leader of {}", listed("group", &cut_off)))
    } else if view.is_stalled {
        Some("does not get the entries that its leader has committed".to_owned())
    } else if !behind.is_empty() {
        Some(format!("is far behind in {}", listed("group", &behind)))
    } else {
        None
    };

    let counts =
        |member: &Member| member.state == State::Healthy && member.role != MemberRole::Learner;
    let is_healthy_voter = obstacle.is_none() && own_members().all(counts);
    let predicate = match &obstacle {
        Some(obstacle) => obstacle,
        None if is_healthy_voter => "is ready",
        None => {
            "is ready for clients, but does not count towards the majority of each of its groups"
        }
    };
    let sentence = format!("Node {me} {predicate}.");
    Readiness { is_ready: obstacle.is_none(), is_healthy_voter, sentence }
}

/// Whether a group has a leader that this node has not reached for longer than an election takes.
///
/// The Redis front end calls this frequently while the cluster is not [steady](is_steady), so it skips the findings
/// and the verdict that `assess` would also compute.
pub(crate) fn is_cut_off(view: &ClusterView) -> bool {
    let groups = view.slots().into_iter().map(|(id, slots)| group(view, id, slots));
    groups.filter(Group::is_needed).any(|group| {
        group.leader.is_some() && !group.is_served_here && !may_be_electing(view, &group)
    })
}

/// Whether all nodes reply, all replicas on this node know a leader, and this node reaches the leader of every group.
///
/// A silent leader and a replica without a leader make this node [cut off](is_cut_off) only after [`DEAD_AFTER`] and
/// [`CUT_OFF_AFTER`]. A round of reports sees either fault before that time has passed. So after a round with a steady
/// view, neither can make this node cut off before the next round.
pub(crate) fn is_steady(view: &ClusterView) -> bool {
    let all_reply = view.nodes.keys().all(|node| view.report(*node).is_some());
    let knows_leader = |id: u64| view.status(view.me, id).is_none_or(|own| own.leader.is_some());
    let mut groups = view.slots().into_iter().map(|(id, slots)| group(view, id, slots));
    all_reply
        && groups
            .all(|group| knows_leader(group.id) && (group.is_served_here || !group.is_needed()))
}

/// Whether this node's replica of `group` has only just lost its leader. The other nodes' reports may predate that, and
/// still name the old leader.
fn may_be_electing(view: &ClusterView, group: &Group) -> bool {
    let trend = view.trends.get(&group.id);
    let leaderless_for = trend.and_then(|trend| trend.leaderless_for.get(&view.me));
    view.status(view.me, group.id).is_some_and(|own| own.leader.is_none())
        && leaderless_for.is_none_or(|time| *time < CUT_OFF_AFTER)
}

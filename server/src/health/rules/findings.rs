//! Turns the states of all members into findings. A fault that shows in several groups is one finding.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oarlock_kvserver::{MemberRole, SLOTS};

use super::placement::{self, STUCK_AFTER};
use super::{bucket, listing, maxmemory, workload};
use crate::health::assessment::{Group, Member, State};
use crate::health::finding::{Finding, Kind, Severity, capitalized};
use crate::health::view::{ClusterView, FIRST};
use oarlock_sync::display::listed;

/// A disk is slow if its last writes took this long on average, or one write takes four times as long.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// Returns all findings, the most severe first. Their advice never tells the operator to stop a working node, unless
/// that node is in `may_stop`, the list of nodes that every group can do without.
pub(super) fn all(view: &ClusterView, groups: &[Group], may_stop: &[u64]) -> Vec<Finding> {
    let mut faults: BTreeMap<(Kind, Option<u64>), Vec<&Group>> = BTreeMap::new();
    for group in groups {
        for kind in faults_of_group(view, group) {
            faults.entry((kind, None)).or_default().push(group);
        }
        for member in &group.members {
            for kind in faults_of_member(view, group, member) {
                faults.entry((kind, Some(member.node))).or_default().push(group);
            }
        }
    }

    let mut findings = Vec::new();
    let mut unused_id = view.unused_id;
    for ((kind, node), affected) in faults {
        let fault = Fault { view, all_groups: groups, affected, may_stop, unused_id };
        let mut finding = match node {
            Some(node) => fault.node_finding(kind, node),
            None => fault.empty_nodes_finding(kind).unwrap_or_else(|| fault.group_finding(kind)),
        };
        // If a finding about one node suggests a command, that command replaces the node by a new one with `unused_id`.
        // The next finding must therefore propose a different id.
        unused_id += u64::from(node.is_some() && finding.command.is_some());
        if kind.is_damage() {
            finding.severity = Severity::Critical;
        }
        finding.node = node;
        finding.groups = fault.group_ids();
        findings.push(finding);
    }

    // One `StuckChange` finding is enough, because it lists everything that is being waited for.
    if findings.iter().all(|finding| finding.kind != Kind::StuckChange) {
        findings.extend(placement::stuck_replicas(view, groups));
    }
    findings.extend(placement::ownerless_slots(view));
    findings.extend(placement::stuck_move(view));
    findings.extend(placement::missing_zones(view));
    findings.extend(maxmemory::findings(view, groups));
    findings.extend(workload::findings(view, groups));
    findings.extend(workload::small_nodes(view, groups));
    findings.extend(listing::findings(view, groups));
    let is_member = groups.iter().any(|group| group.member(view.me).is_some());
    if !is_member && !view.is_apart(view.me) {
        findings.push(not_a_member(view));
    }
    findings.extend(bucket::reported_findings(view));
    findings.sort_by_key(|finding| (finding.severity, finding.kind, finding.node));
    // Every node finds the same promotion marker, so keep only the first node's report of it.
    findings.dedup_by(|later, first| {
        later.kind == Kind::WritesRefused
            && later.node.is_some()
            && later.sentence == first.sentence
    });
    findings
}

fn faults_of_group(view: &ClusterView, group: &Group) -> impl Iterator<Item = Kind> {
    let may_vote = |it: &Member| match it.state {
        State::Dead | State::Missing => false,
        // A replica that has only diverged still votes, and stores the log.
        State::Lost => {
            view.is_diverged(it.node, group.id)
                && view.status(it.node, group.id).is_some_and(|status| status.trouble.is_none())
        }
        _ => true,
    };
    let lacks_room = |it: &Member| view.status(it.node, group.id).is_some_and(|it| !it.has_room);
    let may_write = |it: &Member| may_vote(it) && !lacks_room(it);
    let has_full_disk = group.members.iter().any(lacks_room);
    let outage = match group.leader {
        None if group.members.is_empty() || group.has_majority(may_vote) => Some(Kind::NoLeader),
        None => Some(Kind::LostMajority),
        Some(_) => (has_full_disk && !group.has_majority(may_write)).then_some(Kind::WritesRefused),
    };

    let is_stuck = view.trends.get(&group.id).is_some_and(|it| it.changing_for >= STUCK_AFTER);
    let is_stuck = is_stuck && !view.is_reconciled(group.id);
    let is_disputed = view.latest_comparison(group.id).is_some_and(|it| !it.disputed.is_empty());
    let others =
        [is_stuck.then_some(Kind::StuckChange), is_disputed.then_some(Kind::ReplicasDisagree)];
    outage.into_iter().chain(others.into_iter().flatten())
}

fn faults_of_member(
    view: &ClusterView,
    group: &Group,
    member: &Member,
) -> impl Iterator<Item = Kind> {
    // Use the node's state in group 1 to interpret its other replicas. If it has lost the data of group 1, it has lost
    // all groups, because they share one data directory. If it has not yet learnt of this group from group 1's log, a
    // missing replica is not a fault.
    let first = view.status(member.node, FIRST);
    let has_lost_all = first.is_some_and(|first| first.trouble.is_some());
    let is_informed = view
        .report(member.node)
        .is_some_and(|report| report.version.is_none() || report.slots.contains_key(&group.id));
    let is_diverged = view.is_diverged(member.node, group.id);
    let by_state = match member.state {
        // This node only appears faulty because it and other nodes refuse each other's connections. It may be the only
        // node with the data, so raise no finding that suggests removing or replacing it.
        State::Dead | State::Lost | State::Missing if view.is_apart(member.node) => None,
        State::Dead => Some(Kind::DeadNode),
        State::Lost if is_diverged => None,
        State::Lost | State::Missing if has_lost_all => Some(Kind::LostNode),
        State::Lost => Some(Kind::LostGroup),
        State::Missing if is_informed => Some(Kind::MissingGroup),
        State::Full => Some(Kind::FullDisk),
        State::CutOff => Some(Kind::CutOff),
        State::Lagging => Some(Kind::LaggingMember),
        State::Missing | State::Stopping | State::Unknown | State::Healthy | State::Copying => None,
    };

    let report = view.report(member.node).and_then(|report| report.members.get(&group.id));
    let is_slow = report
        .is_some_and(|it| it.status.write_takes >= SLOW_WRITE || it.writing_for >= 4 * SLOW_WRITE);
    // If the state has also diverged, the damaged file is the cause. The fix is the same, so only the file is reported.
    let has_damaged_file = report.is_some_and(|it| !it.integrity.damaged_files.is_empty());
    let damage = has_damaged_file.then_some(Kind::DamagedFile);
    let damage = damage.or(is_diverged.then_some(Kind::DivergedReplica));
    [by_state, damage, is_slow.then_some(Kind::SlowDisk)].into_iter().flatten()
}

/// One kind of fault, and the groups that it affects.
struct Fault<'a> {
    view: &'a ClusterView,
    all_groups: &'a [Group],
    affected: Vec<&'a Group>,
    may_stop: &'a [u64],
    /// An id that no node has had, and that no earlier finding proposes.
    unused_id: u64,
}

impl Fault<'_> {
    /// Builds the finding for a lost majority in the special case that all responding nodes are empty. The usual
    /// advice, to recover from a surviving node's directory, does not apply then. The finding uses the advice from a
    /// node's own Raft status instead.
    fn empty_nodes_finding(&self, kind: Kind) -> Option<Finding> {
        let statuses = || self.view.statuses(FIRST);
        if kind != Kind::LostMajority || statuses().any(|status| status.last_index > 0) {
            return None;
        }

        let own = self.view.status(self.view.me, FIRST);
        let advice = own.into_iter().chain(statuses()).find_map(|it| it.trouble.as_deref())?;
        let sentence = "All reachable nodes are empty, and are not allowed to bootstrap a new cluster: \
                        no key is served.";
        let finding = Finding::new(kind, sentence, capitalized(advice));
        Some(Finding { severity: Severity::Critical, ..finding })
    }

    fn group_finding(&self, kind: Kind) -> Finding {
        let is_plural = self.affected.len() > 1 && self.affected.len() < self.all_groups.len();
        let has = if is_plural { "have" } else { "has" };
        let subject = capitalized(&self.groups());
        let keys = self.keys();
        let absent = self.nodes_where(|it| {
            !matches!(it.state, State::Healthy | State::Unknown | State::Copying)
        });

        let is_needed = self.affected.iter().any(|group| group.is_needed());
        let loss =
            format!("{subject} {has} lost the majority, for lack of {absent}: {keys} served.");
        let mut finding = match kind {
            Kind::LostMajority if !is_needed && self.view.reconciliation.is_some() => Finding::new(
                kind,
                loss,
                "Start the nodes that are down. A group that is being added can also be withdrawn:",
            )
            .with_command("oarlock group cancel"),
            Kind::LostMajority if placement::is_placed(self.view) => Finding::new(
                kind,
                loss,
                "Bring those nodes back, with their directories and the folders of their groups. Only if those are \
                 permanently lost, stop all nodes and create a new cluster from the remaining directories, which may \
                 lack acknowledged writes. Add a backup for a group that none of them has:",
            )
            .with_command("oarlock log new-cluster DIRECTORY ID=HOST:PORT/HOST:PORT --with OTHER_DIRECTORY…"),
            Kind::LostMajority => Finding::new(
                kind,
                loss,
                "Start the nodes that are down, with their directories. Only if those are permanently lost, stop all \
                 nodes and create a new cluster from the directory with the latest log, which may lack acknowledged \
                 writes. If there is an archive, `oarlock restore BACKUP_DIR --with DIRECTORY` recovers more. \
                 Otherwise run:",
            )
            .with_command("oarlock log new-cluster DIRECTORY ID=HOST:PORT/HOST:PORT"),
            Kind::WritesRefused => Finding::new(
                kind,
                format!("{subject} {has} no majority with free disk space: writes are refused."),
                "Free space on the full disks, or enlarge them. Writes then resume automatically.",
            ),
            Kind::StuckChange => return self.stuck_change(),
            Kind::ReplicasDisagree => return self.disagreement(),
            _ => Finding::new(
                kind,
                format!("{subject} {has} no leader: {keys} served."),
                "An election takes about a second. If this lasts, check that the nodes reach each \
                 other's peer addresses:",
            )
            .with_command("oarlock member list"),
        };
        if kind == Kind::LostMajority {
            finding.fix.insert_str(
                0,
                "If those nodes run, check the network, and that all have the same --secret-file. ",
            );
        }
        if is_needed {
            finding.severity = Severity::Critical;
        }
        finding
    }

    fn stuck_change(&self) -> Finding {
        let changing = self.nodes_where(|member| member.role != MemberRole::Voter);
        let sentence = format!(
            "A membership change{} has not completed within a minute. It concerns {changing}.",
            self.in_groups()
        );
        let fix = "A new node may still be catching up. Otherwise repeat the `oarlock member` \
                    command that began the change, or withdraw a new node:";
        Finding::new(Kind::StuckChange, sentence, fix).with_command("oarlock member remove ID")
    }

    fn disagreement(&self) -> Finding {
        let latest = self.affected.iter().filter_map(|it| self.view.latest_comparison(it.id));
        let nodes: BTreeSet<u64> = latest.flat_map(|it| it.disputed.iter().copied()).collect();
        let sentence = format!(
            "The data of {} differs{}, and no majority says which is right.",
            listed("node", &Vec::from_iter(nodes)),
            self.in_groups()
        );
        let first = "If a replica is down, start it and run `oarlock verify`. If the difference stays undecided, \
             take a backup at each of those nodes, and decide which one is correct.";
        let (then, command) = if self.all_groups.len() == 1 {
            (
                "Remove the others, and then add nodes with empty directories:",
                "oarlock member remove ID",
            )
        } else {
            (
                "Stop all nodes, and create a new cluster from that node's backup:",
                "oarlock log new-cluster DIRECTORY ID=HOST:PORT/HOST:PORT",
            )
        };
        Finding::new(Kind::ReplicasDisagree, sentence, format!("{first} {then}"))
            .with_command(command)
    }

    fn damaged_file(&self, node: u64) -> Finding {
        let reports = self.affected.iter().filter_map(|it| self.view.integrity(node, it.id));
        let files: Vec<&str> =
            reports.flat_map(|it| &it.damaged_files).map(String::as_str).collect();
        let count = match files.len() {
            1 => "a damaged file".to_owned(),
            count => format!("{count} damaged files, among them"),
        };
        let sentence = format!("Node {node} has {count}: {}.", files.first().unwrap_or(&""));
        let finding = |fix| Finding::new(Kind::DamagedFile, sentence, fix);

        let has_other_voter = |group: &&Group| {
            group.members.iter().any(|it| it.node != node && it.role != MemberRole::Learner)
        };
        if self.affected.iter().all(has_other_voter) {
            return self.replacing(finding("Check its disk."), node);
        }
        finding(
            "No other node has that data, and this one may not start again. Take a backup now, and restore it on a \
             healthy disk. If the backup fails, restart the node, which replaces a damaged snapshot from its log if \
             it can, and try again. An earlier backup is the last resort:",
        )
        .with_command("oarlock backup DIRECTORY")
    }

    /// Appends advice on how to replace `node`, which is still running.
    fn replacing(&self, mut finding: Finding, node: u64) -> Finding {
        if self.view.has_member_list && self.has_leaders() && !self.may_stop.contains(&node) {
            finding.fix.push_str(
                " Do not stop it yet, because there is no healthy majority without it. Take a backup. Then repair \
                 the other nodes, or list and start additional ones, until it may be stopped. If it stops by itself, \
                 start it again with its directory.",
            );
            return finding;
        }
        let verb = if self.view.has_member_list { " Stop it, and start" } else { " Start" };
        self.with_replacement(finding, node, verb)
    }

    fn dead_node(&self, node: u64) -> Finding {
        let seconds = self.view.silence(node).as_secs();
        let me = self.view.me;
        let replicas = placement::fate_of_replicas(self.view, self.all_groups, node);
        let fix = &format!(
            "Start it. If it runs, give both nodes the same --secret-file, or fix the network; their logs \
             say which.{replicas}"
        );
        let summary = format!("Node {node} has not answered node {me} for {seconds} s.");
        let dead = Finding::new(Kind::DeadNode, summary, fix);
        let unlisted = listing::advice_for_unlisted(self.view, self.all_groups, node);
        let displaced = listing::advice_for_displaced(self.view, node, self.has_leaders());
        if let Some(fix) = displaced.or(unlisted.filter(|_| self.has_leaders())) {
            return Finding { fix, ..dead };
        }
        let verb = format!(
            " If it is permanently lost, shrink the cluster with `oarlock member remove {node}`; or start"
        );
        self.with_replacement(dead, node, &verb)
    }

    fn node_finding(&self, kind: Kind, node: u64) -> Finding {
        let in_groups = self.in_groups();
        let groups = self.groups();
        let finding = |predicate: String, fix: &str| {
            Finding::new(kind, format!("Node {node} {predicate}."), fix)
        };
        match kind {
            Kind::DeadNode => self.dead_node(node),
            Kind::DivergedReplica => {
                let predicate = format!("has data that differs from the majority's{in_groups}");
                let fix = "It does not become leader, and does not send its data to other nodes. Replace it.";
                self.replacing(finding(predicate, fix), node)
            }
            Kind::DamagedFile => self.damaged_file(node),
            Kind::LostNode => {
                let predicate = "has lost its data, and neither votes nor counts".to_owned();
                self.lost(finding(predicate, ""), node)
            }
            Kind::LostGroup => {
                let predicate = format!("has lost its folder of {groups}, and has no vote there");
                if self.view.reconciliation.is_some() {
                    return finding(
                        predicate,
                        placement::advice_for_lost_replica(self.has_leaders()),
                    );
                }
                self.lost(finding(predicate, ""), node)
            }
            Kind::MissingGroup => finding(
                format!("does not run {groups}"),
                "A group starts within seconds. If this lasts, the node's log says why it cannot.",
            ),
            Kind::FullDisk => finding(
                "has a full disk".to_owned(),
                "Free space on that disk, or enlarge it. Until then the node cannot be relied on to take \
                 new entries. If its own data leaves no room for the leader's snapshot, delete keys or replace the node.",
            ),
            Kind::CutOff => finding(
                format!("does not hear the leader{in_groups}"),
                "Check the network between the peer addresses of that node and of the leader.",
            ),
            Kind::SlowDisk => finding(
                "needs more than half a second for a write to its log".to_owned(),
                "Check its disk, and the other programs that use that disk.",
            ),
            _ if self.is_joining(node) => finding(
                format!("is joining, and {}", self.progress_of(node)),
                "No action is needed. If these numbers stop advancing, check its network and its disk.",
            ),
            _ => finding(
                format!("is more than three seconds behind the other members{in_groups}"),
                "After a restart it catches up automatically. If this lasts, check its CPU, its disk and its network.",
            ),
        }
    }

    /// Whether `node` is still a learner in group 1, or has not applied any of that group's entries.
    fn is_joining(&self, node: u64) -> bool {
        let member = self
            .affected
            .iter()
            .find(|group| group.id == FIRST)
            .and_then(|group| group.member(node));
        let is_empty = self.view.status(node, FIRST).is_some_and(|status| status.last_applied == 0);
        member.is_some_and(|member| member.role == MemberRole::Learner || is_empty)
    }

    /// Describes how much of group 1's data the joining `node` has, as the second half of a sentence.
    fn progress_of(&self, node: u64) -> String {
        let applied = self.view.status(node, FIRST).map_or(0, |status| status.last_applied);
        let received_mib = self.view.report(node).map_or(0, |report| report.snapshot_bytes >> 20);
        let furthest = self.view.statuses(FIRST).max_by_key(|status| status.last_applied);
        let (last, data_mib) =
            furthest.map_or((0, 0), |status| (status.last_applied, status.data_bytes >> 20));
        match applied {
            0 => format!("has {received_mib} MiB of a snapshot with {data_mib} MiB of data"),
            _ => format!("has applied {applied} of {last} entries"),
        }
    }

    /// Adds advice to the finding for a node that has lost its data. The usual advice is to replace the node. That is
    /// impossible without a leader, so in that case the advice from the node's own Raft status is used instead.
    fn lost(&self, finding: Finding, node: u64) -> Finding {
        let statuses = self.affected.iter().filter_map(|group| self.view.status(node, group.id));
        let mut unled = statuses.filter(|status| status.leader.is_none());
        match unled.find_map(|status| status.trouble.as_deref()) {
            Some(advice) if !self.has_leaders() => Finding { fix: capitalized(advice), ..finding },
            _ if self.view.has_member_list => {
                self.with_replacement(finding, node, "If this lasts, stop it, and start")
            }
            _ => self.with_replacement(finding, node, "Start"),
        }
    }

    /// Appends advice on how to replace `node`. `verb` is the start of that sentence.
    ///
    /// A replacement needs a leader in every affected group. If one is missing and the finding already has other
    /// advice, the finding is returned unchanged.
    fn with_replacement(&self, mut finding: Finding, node: u64, verb: &str) -> Finding {
        if !self.has_leaders() && !finding.fix.is_empty() {
            return finding;
        }
        if self.view.has_member_list {
            let rest =
                " a node with an empty directory at its address, which then takes its place.";
            finding.fix.extend([verb, rest]);
            return finding;
        }

        let new = self.unused_id;
        let rest = format!(" a node {new} with an empty directory and --join, and then:");
        finding.fix.extend([verb, &rest]);
        finding.with_command(format!("oarlock member replace {node} {new}=HOST:PORT/HOST:PORT"))
    }

    fn has_leaders(&self) -> bool {
        self.affected.iter().all(|group| group.leader.is_some())
    }

    fn group_ids(&self) -> Vec<u64> {
        self.affected.iter().map(|group| group.id).collect()
    }

    /// The affected groups, as the subject or the object of a sentence.
    fn groups(&self) -> String {
        match self.all_groups.len() {
            1 => "the cluster".to_owned(),
            all if all == self.affected.len() => "every group".to_owned(),
            _ => listed("group", &self.group_ids()),
        }
    }

    fn in_groups(&self) -> String {
        if self.all_groups.len() == 1 { String::new() } else { format!(" in {}", self.groups()) }
    }

    /// The keys of the affected groups, as the beginning of a sentence that ends with "served".
    fn keys(&self) -> String {
        match self.affected.iter().map(|group| group.slots).sum::<usize>() {
            0 => "no slots are affected yet, and all keys are".to_owned(),
            slots if slots == usize::from(SLOTS) => "no key is".to_owned(),
            slots => format!("the keys of {slots} slots are not"),
        }
    }

    /// Names the nodes whose member of an affected group meets `condition`.
    fn nodes_where(&self, condition: impl Fn(&Member) -> bool) -> String {
        let members = self.affected.iter().flat_map(|group| &group.members);
        let mut nodes: Vec<u64> = members.filter(|it| condition(it)).map(|it| it.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        listed("node", &nodes)
    }
}

fn not_a_member(view: &ClusterView) -> Finding {
    let me = view.me;
    let sentence = format!("Node {me} is not a member of a cluster.");
    let finding = if view.has_member_list {
        let fix =
            "The leader adds it if --members names it. The node's log says what it waits for.";
        Finding::new(Kind::NotAMember, sentence, fix)
    } else {
        Finding::new(Kind::NotAMember, sentence, "If it is new, add it at any member:")
            .with_command(format!("oarlock member add {me}=HOST:PORT/HOST:PORT"))
    };
    Finding { node: Some(me), ..finding }
}

//! Tests of the findings and verdicts that the rules compute from cluster views.

use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::{MemberStatus, NodeRole};
use oarlock_shards::GroupId;
use oarlock_shards::node::SlotOwnership;

use super::*;
use crate::health::finding::{Finding, Kind};
use crate::health::trends::Trends;
use crate::health::view::{Contact, Integrity, Listing, MemberReport, NodeReport, Reconciliation};

const LONG: Duration = Duration::from_secs(100);

fn status(node: u64, members: &[u64]) -> NodeStatus {
    let member = |id: &u64| MemberStatus {
        id: PeerId(*id),
        role: MemberRole::Voter,
        peer_addr: Some(format!("m{id}:1")),
        client_addr: None,
        match_index: None,
        last_contact: None,
    };
    NodeStatus {
        id: PeerId(node),
        role: if node == members[0] { NodeRole::Leader } else { NodeRole::Follower },
        term: 1,
        leader: Some(PeerId(members[0])),
        commit_index: 100,
        last_applied: 100,
        last_index: 100,
        first_index: 1,
        raft_state_bytes: 0,
        has_room: true,
        trouble: None,
        write_takes: Duration::ZERO,
        keys: 0,
        data_bytes: 0,
        sessions: 0,
        members: members.iter().map(member).collect(),
    }
}

/// A healthy cluster as node 1 sees it. Each group has these members, and its first member leads.
fn cluster(groups: &[&[u64]]) -> ClusterView {
    let mut view = ClusterView { me: 1, unused_id: 9, ..ClusterView::default() };
    for &node in groups[0] {
        let mut report = NodeReport { version: Some("0.5.0".to_owned()), ..NodeReport::default() };
        for (group, members) in (1..).zip(groups) {
            report.slots.insert(group, 16384 / groups.len());
            view.trends.entry(group).or_default().due_index = 90;
            if members.contains(&node) {
                let status = status(node, members);
                let tenure = Some(SlotOwnership::default());
                report
                    .members
                    .insert(group, MemberReport { tenure, ..MemberReport::from_status(status) });
            }
        }
        view.nodes.insert(node, Contact::Answers(Arc::new(report)));
    }
    view
}

fn report(view: &mut ClusterView, node: u64) -> &mut NodeReport {
    let Some(Contact::Answers(report)) = view.nodes.get_mut(&node) else { panic!("{node}") };
    Arc::make_mut(report)
}

fn member(view: &mut ClusterView, node: u64, group: u64) -> &mut NodeStatus {
    &mut report(view, node).members.get_mut(&group).unwrap().status
}

fn kinds(view: &ClusterView) -> Vec<(Kind, Option<u64>)> {
    assess(view).findings.iter().map(|finding| (finding.kind, finding.node)).collect()
}

fn ready_nodes(view: &ClusterView) -> Vec<u64> {
    let is_ready = |me: &u64| assess(&ClusterView { me: *me, ..view.clone() }).readiness.is_ready;
    view.reports().map(|(node, _)| node).filter(is_ready).collect()
}

#[test]
fn a_healthy_cluster_needs_three_nodes_before_one_may_be_stopped() {
    let health = assess(&cluster(&[&[1, 2, 3], &[2, 1, 3]]));
    assert_eq!(health.summary, "All is well: 3 nodes, 2 groups.");
    assert!(health.verdict.may_stop_one_more && health.readiness.is_healthy_voter);

    let health = assess(&cluster(&[&[1, 2]]));
    assert!(health.findings.is_empty() && health.verdict.may_stop.is_empty());
}

#[test]
fn no_finding_advises_removing_a_node_that_belongs_to_another_cluster() {
    let mut view = cluster(&[&[1, 2, 3]]);
    view.nodes.insert(3, Contact::Silent(LONG));
    member(&mut view, 2, 1).trouble = Some("founded apart".to_owned());
    assert_eq!(kinds(&view), [(Kind::DeadNode, Some(3)), (Kind::LostNode, Some(2))]);

    report(&mut view, 2).apart = [2, 3].into();
    report(&mut view, 2).findings = vec![Finding::new(Kind::ForeignNode, "", "")];
    assert_eq!(kinds(&view), [(Kind::ForeignNode, Some(2))]);

    // Node 2 takes the other cluster's members for the latest ones.
    member(&mut view, 1, 1).members.truncate(1);
    view.me = 2;
    assert_eq!(kinds(&view), [(Kind::ForeignNode, Some(2))]);
}

#[test]
fn one_missed_poll_forbids_stopping_another_node_but_is_not_yet_a_finding() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    view.nodes.insert(3, Contact::Silent(Duration::from_secs(1)));
    assert_eq!((kinds(&view), assess(&view).verdict.may_stop), (vec![], vec![3]));
    assert_eq!(assess(&view).summary, "All keys are served, but the state of node 3 is unclear.");

    view.nodes.insert(3, Contact::Silent(DEAD_AFTER));
    let health = assess(&view);
    assert_eq!(kinds(&view), [(Kind::DeadNode, Some(3))]);
    assert_eq!(health.findings[0].groups, [1, 2]);
    assert!(health.serves_all_keys() && !health.verdict.may_stop_one_more);
}

#[test]
fn only_the_nodes_with_a_replica_of_a_group_count_for_its_majority() {
    let mut view = cluster(&[&[1, 2, 3, 4, 5], &[3, 4, 5]]);
    view.nodes.insert(2, Contact::Silent(LONG));
    assert!(assess(&view).verdict.may_stop_one_more);
    assert_eq!(ready_nodes(&view), [1, 3, 4, 5]);

    let mut view = cluster(&[&[1, 2, 3, 4, 5], &[3, 4, 5]]);
    view.nodes.insert(5, Contact::Silent(LONG));
    assert_eq!(assess(&view).verdict.may_stop, [1, 2, 5]);
}

#[test]
fn a_member_that_lost_its_data_is_ready_for_clients_but_is_not_a_healthy_voter() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    member(&mut view, 3, 2).trouble = Some("lost".to_owned());
    assert_eq!(kinds(&view), [(Kind::LostGroup, Some(3))]);
    assert_eq!(assess(&view).verdict.may_stop, [3]);
    assert_eq!(ready_nodes(&view), [1, 2, 3]);
    assert!(!assess(&ClusterView { me: 3, ..view.clone() }).readiness.is_healthy_voter);

    member(&mut view, 3, 1).trouble = Some("lost".to_owned());
    assert_eq!(kinds(&view), [(Kind::LostNode, Some(3))]);
    let command = assess(&view).findings[0].command.clone().unwrap();
    assert!(command.starts_with("oarlock member replace 3 9="), "{command}");

    view.has_member_list = true;
    assert_eq!(assess(&view).findings[0].command, None);
}

#[test]
fn nodes_stay_ready_while_one_of_two_groups_has_lost_its_majority() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    view.nodes.insert(2, Contact::Silent(LONG));
    member(&mut view, 3, 2).trouble = Some("lost".to_owned());
    member(&mut view, 3, 2).leader = None;
    member(&mut view, 1, 2).leader = None;

    let health = assess(&view);
    let expected = "Group 2 has lost the majority, for lack of nodes 2 and 3: \
                    the keys of 8192 slots are not served.";
    assert_eq!(health.findings[0].sentence, expected);
    assert_eq!(health.for_redis_clients().slots_without_leader, 8192);
    assert!(!health.serves_all_keys() && health.verdict.may_stop.is_empty());
    assert_eq!(ready_nodes(&view), [1, 3]);
}

#[test]
fn a_node_counts_as_cut_off_neither_in_an_election_nor_while_a_group_has_no_leader() {
    let mut view = cluster(&[&[1, 2, 3], &[2, 1, 3]]);
    view.nodes.insert(2, Contact::Silent(LONG));
    member(&mut view, 1, 2).leader = None;
    assert!(!is_cut_off(&view), "the report of node 3 may be from before the election");

    view.trends.get_mut(&2).unwrap().leaderless_for.insert(1, CUT_OFF_AFTER);
    assert!(is_cut_off(&view));
    member(&mut view, 3, 2).leader = None;
    assert!(!is_cut_off(&view), "no other node would do better");

    let mut without_replica = cluster(&[&[1, 2, 3, 4], &[2, 3, 4]]);
    for (silence, expected) in [(Duration::from_secs(1), false), (DEAD_AFTER, true)] {
        without_replica.nodes.insert(2, Contact::Silent(silence));
        assert_eq!(is_cut_off(&without_replica), expected);
    }
}

#[test]
fn a_view_stops_being_steady_before_the_node_counts_as_cut_off() {
    let healthy = || cluster(&[&[1, 2, 3, 4], &[2, 1, 3], &[4, 2, 3]]);
    assert!(is_steady(&healthy()));

    for leader in [2, 4] {
        let mut view = healthy();
        view.nodes.insert(leader, Contact::Silent(Duration::ZERO));
        assert!(!is_steady(&view) && !is_cut_off(&view), "node {leader} is silent");
    }

    let mut view = healthy();
    member(&mut view, 1, 2).leader = None;
    assert!(!is_steady(&view) && !is_cut_off(&view));
}

#[test]
fn a_node_that_is_cut_off_lags_or_stops_is_not_ready() {
    let healthy = cluster(&[&[1, 2, 3], &[1, 2, 3]]);

    let mut view = healthy.clone();
    member(&mut view, 2, 2).leader = None;
    assert_eq!((kinds(&view), ready_nodes(&view)), (vec![], vec![1, 3]));
    view.trends.get_mut(&2).unwrap().leaderless_for.insert(2, CUT_OFF_AFTER);
    assert_eq!(kinds(&view), [(Kind::CutOff, Some(2))]);

    let mut view = healthy.clone();
    member(&mut view, 3, 2).last_applied = 89;
    assert_eq!(kinds(&view), [(Kind::LaggingMember, Some(3))]);
    assert_eq!(ready_nodes(&view), [1, 2]);

    let mut view = healthy.clone();
    report(&mut view, 1).is_stopping = true;
    assert_eq!((ready_nodes(&view), assess(&view).verdict.may_stop), (vec![2, 3], vec![1]));

    let mut view = healthy;
    view.nodes.insert(1, Contact::Silent(LONG));
    assert_eq!(ready_nodes(&view), [0_u64; 0]);
}

#[test]
fn full_disks_are_critical_once_they_leave_no_majority() {
    let mut view = cluster(&[&[1, 2, 3]]);
    member(&mut view, 2, 1).has_room = false;
    assert_eq!(kinds(&view), [(Kind::FullDisk, Some(2))]);
    assert!(assess(&view).serves_all_keys());

    // This log still has its prepared segments.
    report(&mut view, 3).resources =
        Some(Resources { disk_bytes: 1 << 30, ..Resources::default() });
    assert_eq!(kinds(&view), [(Kind::FullDisk, Some(2)), (Kind::FullDisk, Some(3))]);

    member(&mut view, 3, 1).has_room = false;
    assert_eq!(kinds(&view)[0], (Kind::WritesRefused, None));
    assert!(!assess(&view).serves_all_keys());
    assert_eq!(ready_nodes(&view), [1, 2, 3]);
}

#[test]
fn a_joint_configuration_needs_both_majorities() {
    let mut view = cluster(&[&[1, 2, 3, 4]]);
    member(&mut view, 1, 1).members[2].role = MemberRole::Leaving;
    member(&mut view, 1, 1).members[3].role = MemberRole::Joining;
    view.nodes.insert(4, Contact::Silent(LONG));
    assert_eq!(assess(&view).verdict.may_stop, [3, 4]);

    view.trends.get_mut(&1).unwrap().changing_for = LONG;
    assert_eq!(kinds(&view), [(Kind::DeadNode, Some(4)), (Kind::StuckChange, None)]);
}

#[test]
fn a_missing_group_a_slow_disk_and_a_stuck_move_are_found() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    report(&mut view, 2).members.remove(&2);
    report(&mut view, 3).members.get_mut(&1).unwrap().writing_for = LONG;
    view.move_stalled_for = LONG;
    let expected =
        [(Kind::MissingGroup, Some(2)), (Kind::SlowDisk, Some(3)), (Kind::StuckMove, None)];
    assert_eq!(kinds(&view), expected);
    assert_eq!(ready_nodes(&view), [1, 3]);
}

#[test]
fn the_advice_for_each_dead_node_is_removal_or_a_distinct_replacement_id() {
    let mut view = cluster(&[&[1, 2, 3, 4, 5]]);
    view.nodes.extend([4, 5].map(|node| (node, Contact::Silent(LONG))));

    let findings = assess(&view).findings;
    for (finding, (node, new)) in findings.iter().zip([(4, 9), (5, 10)]) {
        let Finding { fix, command, .. } = finding;
        let expected = format!("oarlock member replace {node} {new}=HOST:PORT/HOST:PORT");
        assert_eq!(*command, Some(expected));
        assert!(fix.contains(&format!("a node {new} ")), "{fix}");
        assert!(fix.contains(&format!("`oarlock member remove {node}`")), "{fix}");
    }
    assert_eq!(findings.len(), 2);
}

#[test]
fn a_group_near_its_share_of_maxmemory_is_a_warning_and_beyond_it_critical() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    member(&mut view, 1, 2).data_bytes = 5000;
    assert_eq!(kinds(&view), []);

    report(&mut view, 1).maxmemory = 2000;
    let near = vec![(Kind::MaxmemoryNear, None)];
    let reached = vec![(Kind::MaxmemoryReached, None)];
    for (bytes, expected) in [(900, vec![]), (901, near.clone()), (1000, near), (1001, reached)] {
        member(&mut view, 1, 2).data_bytes = bytes;
        assert_eq!(kinds(&view), expected, "{bytes}");
        assert_eq!(assess(&view).serves_all_keys(), bytes <= 1000);
    }
    assert_eq!(assess(&view).findings[0].groups, [2]);
    assert!(assess(&view).findings[0].fix.contains("reserve-users"));
}

/// A list of the first `count` machines.
fn listing(count: u64, expect: usize) -> Listing {
    let addresses = Some((1..=count).map(|id| format!("m{id}:1")).collect());
    Listing { addresses, expect, ..Listing::default() }
}

#[test]
fn a_listed_node_of_another_cluster_and_a_lack_of_voters_are_found() {
    let mut view = cluster(&[&[1, 2]]);
    report(&mut view, 1).listing = Some(listing(2, 2));
    assert_eq!(kinds(&view), []);

    let strangers = ["m3:1".to_owned()].into();
    report(&mut view, 2).listing = Some(Listing { strangers, ..listing(3, 3) });
    assert_eq!(kinds(&view), [(Kind::ForeignNode, None), (Kind::TooFewVoters, None)]);
}

#[test]
fn a_dead_node_that_no_node_lists_need_not_be_started() {
    let fix_with = |listings: [Listing; 3]| {
        let mut view = cluster(&[&[1, 2, 3, 4]]);
        view.nodes.insert(4, Contact::Silent(LONG));
        for (node, listing) in (1..).zip(listings) {
            report(&mut view, node).listing = Some(listing);
        }
        assess(&view).findings[0].fix.clone()
    };
    assert!(fix_with([3, 3, 3].map(|it| listing(it, 3))).contains("the leader removes it"));
    assert!(fix_with([3, 3, 3].map(|it| listing(it, 4))).contains("stays a member"));
    assert!(fix_with([3, 3, 4].map(|it| listing(it, 3))).contains("Start it"));
}

#[test]
fn a_dead_node_at_whose_address_a_new_one_answers_is_not_to_be_started() {
    let mut view = cluster(&[&[1, 2, 3, 4]]);
    view.nodes.insert(3, Contact::Silent(LONG));
    for node in [1, 2, 4] {
        member(&mut view, node, 1).members[3].peer_addr = Some("m3:1".to_owned());
    }
    let fix = &assess(&view).findings[0].fix;
    assert!(fix.contains("with an empty directory, as node 4"), "{fix}");
}

/// Four nodes at level 2. Group 2 is wanted on the nodes 2 to 4, and has these `members`.
fn placed(members: &[u64]) -> ClusterView {
    let mut view = cluster(&[&[1, 2, 3, 4], members]);
    let overview = &mut view.reconciliation.insert(Reconciliation::default()).overview;
    overview.replicas = Some(3);
    overview.nodes_of.insert(GroupId(2), [2, 3, 4].map(PeerId).into());
    overview.is_at_rest = true;
    report(&mut view, 1).replace_after = Some(3 * LONG);
    view
}

#[test]
fn a_replica_that_is_copied_or_drained_is_no_fault_and_only_the_drained_one_counts() {
    let mut view = placed(&[2, 3, 1, 4]);
    member(&mut view, 2, 2).members[3].role = MemberRole::Learner;
    let copy = member(&mut view, 4, 2);
    copy.last_applied = 0;
    copy.leader = None;
    copy.trouble = Some("waits".to_owned());
    view.trends.get_mut(&2).unwrap().changing_for = LONG;
    let reconciliation = view.reconciliation.as_mut().unwrap();
    reconciliation.overview.waits = vec!["group 2 is being copied to node 4".to_owned()];
    reconciliation.overview.is_at_rest = false;
    reconciliation.unchanged_for = LONG;

    let health = assess(&view);
    assert_eq!(health.summary, "All is well: 4 nodes, 2 groups.");
    assert_eq!(health.groups[1].members[3].state, State::Copying);
    assert!(health.groups[1].members[2].is_leaving && health.verdict.may_stop_one_more);
    assert_eq!(ready_nodes(&view), [1, 2, 3, 4]);

    view.nodes.insert(3, Contact::Silent(LONG));
    assert_eq!(assess(&view).verdict.may_stop, [3]);
}

#[test]
fn the_findings_say_what_the_controller_does_about_lost_and_dead_replicas() {
    let mut view = placed(&[2, 3, 4]);
    member(&mut view, 3, 2).trouble = Some("lost".to_owned());
    let lost = &assess(&view).findings[0];
    assert!(lost.fix.contains("being rebuilt") && lost.command.is_none(), "{lost:?}");

    let fix_with = |silent: &[u64], silence| {
        let mut view = placed(&[2, 3, 4]);
        view.nodes.extend(silent.iter().map(|node| (*node, Contact::Silent(silence))));
        assess(&view).findings[0].fix.clone()
    };
    assert!(fix_with(&[4], LONG).contains("once it has been unreachable for 5m."));
    assert!(fix_with(&[4], 3 * LONG).contains("are being rebuilt"));
    assert!(fix_with(&[3, 4], LONG).contains("No other node is free"));
    assert!(fix_with(&[2, 3, 4], LONG).contains("--secret-file. Bring those nodes back"));
}

#[test]
fn an_empty_replica_that_no_leader_has_reached_does_not_count() {
    let mut view = placed(&[2, 3, 4]);
    view.nodes.insert(2, Contact::Silent(LONG));
    member(&mut view, 3, 2).leader = None;
    member(&mut view, 4, 2).leader = None;
    assert_eq!(kinds(&view)[0].0, Kind::NoLeader);

    member(&mut view, 4, 2).last_index = 0;
    assert_eq!(kinds(&view)[0].0, Kind::LostMajority);

    report(&mut view, 1).slots.insert(2, 0);
    assert_eq!(assess(&view).findings[0].command.as_deref(), Some("oarlock group cancel"));
}

#[test]
fn a_missing_zone_is_a_finding_only_if_other_nodes_have_one() {
    let mut view = placed(&[2, 3, 4]);
    report(&mut view, 4).lacks_zone = true;
    assert_eq!(kinds(&view), []);

    view.reconciliation.as_mut().unwrap().overview.zones.insert(PeerId(2), "a".to_owned());
    assert_eq!(kinds(&view), [(Kind::MissingZone, Some(4))]);
}

#[test]
fn a_stalled_change_names_what_it_waits_for_and_the_way_out() {
    const WAIT: &str = "group 2 waits for node 4";

    let mut view = placed(&[2, 3, 4]);
    let reconciliation = view.reconciliation.as_mut().unwrap();
    reconciliation.overview.waits = vec![WAIT.to_owned()];
    reconciliation.overview.leaving.insert(PeerId(3));
    reconciliation.overview.is_at_rest = false;
    reconciliation.unchanged_for = LONG;

    for (stalled_for, kind) in [(Duration::ZERO, Kind::StuckChange), (LONG, Kind::StuckMove)] {
        view.move_stalled_for = stalled_for;
        assert_eq!(kinds(&view), [(kind, None)]);
        let Finding { sentence, command, .. } = &assess(&view).findings[0];
        assert!(sentence.contains(WAIT), "{sentence}");
        assert_eq!(command.as_deref(), Some("oarlock group cancel"));
    }
}

fn integrity(view: &mut ClusterView, node: u64, group: u64) -> &mut Integrity {
    &mut report(view, node).members.get_mut(&group).unwrap().integrity
}

#[test]
fn a_diverged_replica_is_critical_and_its_node_is_neither_ready_nor_counted_on() {
    let mut view = cluster(&[&[1, 2, 3], &[1, 2, 3]]);
    integrity(&mut view, 3, 2).is_diverged = true;
    assert_eq!(kinds(&view), [(Kind::DivergedReplica, Some(3))]);
    assert_eq!(ready_nodes(&view), [1, 2]);

    let health = assess(&view);
    assert_eq!(health.summary, "All keys are served, but not every copy of them is sound.");
    assert_eq!(
        (health.findings[0].severity, health.verdict.may_stop),
        (Severity::Critical, vec![3])
    );
    let command = health.findings[0].command.as_deref();
    assert_eq!(command, Some("oarlock member replace 3 9=HOST:PORT/HOST:PORT"));
}

#[test]
fn a_diverged_replica_counts_for_the_majority_that_elects_and_writes() {
    let has = |view: &ClusterView, kind: Kind| kinds(view).contains(&(kind, None));
    let mut view = cluster(&[&[1, 2, 3]]);
    integrity(&mut view, 3, 1).is_diverged = true;
    member(&mut view, 2, 1).has_room = false;
    assert!(!has(&view, Kind::WritesRefused), "{:?}", kinds(&view));

    view.nodes.insert(2, Contact::Silent(LONG));
    for node in [1, 3] {
        let status = member(&mut view, node, 1);
        status.role = NodeRole::Follower;
        status.leader = None;
    }
    assert!(!has(&view, Kind::LostMajority), "{:?}", kinds(&view));

    member(&mut view, 3, 1).trouble = Some("lost".to_owned());
    assert!(has(&view, Kind::LostMajority), "{:?}", kinds(&view));
}

#[test]
fn replicas_that_differ_without_a_majority_are_all_named_and_all_stay_ready() {
    let mut view = cluster(&[&[1, 2]]);
    for node in [1, 2] {
        integrity(&mut view, node, 1).disputed = vec![1, 2];
    }
    assert_eq!(kinds(&view), [(Kind::ReplicasDisagree, None)]);
    assert_eq!(ready_nodes(&view), [1, 2]);
    let sentence = "The data of nodes 1 and 2 differs, and no majority says which is right.";
    assert_eq!(assess(&view).findings[0].sentence, sentence);
}

#[test]
fn the_only_replica_is_not_replaced_for_a_damaged_file() {
    for (members, command) in [(&[1][..], "oarlock backup"), (&[1, 2], "oarlock member replace 1")]
    {
        let mut view = cluster(&[members]);
        integrity(&mut view, 1, 1).damaged_files = vec!["f is damaged".to_owned()];
        assert_eq!(kinds(&view), [(Kind::DamagedFile, Some(1))]);
        assert_eq!(ready_nodes(&view), members);
        assert!(assess(&view).findings[0].command.as_ref().unwrap().starts_with(command));
    }
}

#[test]
fn no_finding_advises_stopping_a_node_that_the_verdict_says_must_run() {
    for (members, damaged, may_stop) in [
        (&[1, 2, 3][..], &[1][..], true),
        (&[1, 2, 3], &[1, 2], false),
        (&[1, 2, 3, 4, 5], &[1, 2], true),
    ] {
        let mut view = ClusterView { has_member_list: true, ..cluster(&[members]) };
        for &node in damaged {
            integrity(&mut view, node, 1).damaged_files = vec!["f is damaged".to_owned()];
        }

        let health = assess(&view);
        assert_eq!(health.findings.len(), damaged.len());
        for Finding { node, fix, .. } in health.findings {
            assert_eq!(health.verdict.may_stop.contains(&node.unwrap()), may_stop);
            assert_eq!(fix.contains("Stop it"), may_stop, "{fix}");
        }
    }
}

fn tenure(view: &mut ClusterView, node: u64, group: u64) -> &mut Option<SlotOwnership> {
    &mut report(view, node).members.get_mut(&group).unwrap().tenure
}

/// Group 1 has released the slots 256 to 511, and group 2, which is on node 3 alone, lacks them.
fn cluster_amid_a_move() -> ClusterView {
    let mut view = cluster(&[&[1, 2, 3], &[3]]);
    for node in 1..=3 {
        tenure(&mut view, node, 1).as_mut().unwrap().released.push(256..512);
    }
    view
}

/// The sentence on slots without an owner, after a round with each of the `views`, a second apart.
fn ownerless_after(views: &[&ClusterView]) -> Option<String> {
    let mut trends = Trends::default();
    let mut now = Instant::now();
    for view in views {
        now += Duration::from_secs(1);
        trends.observe(view, true, now);
    }

    let mut last = views[views.len() - 1].clone();
    trends.add_to(&mut last, now);
    let health = assess(&last);
    let finding = health.findings.iter().find(|finding| finding.kind == Kind::OwnerlessSlots)?;
    assert_eq!(health.summary, "Not all keys are served.");
    Some(finding.sentence.clone())
}

#[test]
fn slots_that_stay_between_two_owners_are_a_critical_finding() {
    let amid = &cluster_amid_a_move();
    assert_eq!(
        ownerless_after(&[amid; 4]).unwrap(),
        "The slots 256-511 have left group 1, and no group has taken them over for 3 s: their keys \
         are not served."
    );
    assert_eq!(ownerless_after(&[amid; 3]), None, "every move has such slots for a moment");

    let mut arrived = amid.clone();
    tenure(&mut arrived, 3, 2).as_mut().unwrap().owned.push(0..512);
    assert_eq!(ownerless_after(&[amid, amid, amid, &arrived]), None);
    assert_eq!(ownerless_after(&[amid, amid, &arrived, amid]), None);

    let mut without_new_group = amid.clone();
    without_new_group.nodes.insert(3, Contact::Silent(LONG));
    assert!(ownerless_after(&[&without_new_group; 4]).is_some());
}

#[test]
fn neither_a_member_that_lags_nor_an_earlier_version_makes_slots_look_ownerless() {
    let mut lagging = cluster_amid_a_move();
    member(&mut lagging, 2, 1).last_applied += 1;
    *tenure(&mut lagging, 2, 1) = Some(SlotOwnership::default());
    assert_eq!(ownerless_after(&[&lagging; 4]), None);

    let mut mixed = cluster_amid_a_move();
    *tenure(&mut mixed, 3, 2) = None;
    assert_eq!(ownerless_after(&[&mixed; 4]), None);
}

#[test]
fn a_node_that_could_not_start_again_may_not_be_stopped() {
    let mut view = cluster(&[&[1, 2, 3]]);
    report(&mut view, 2).findings.push(Finding::new(Kind::RenewalRefused, "", ""));
    assert_eq!(assess(&view).verdict.may_stop, [1, 3]);

    let expired = Finding::new(Kind::CertificateExpired, "", "");
    report(&mut view, 3).findings.push(Finding { severity: Severity::Critical, ..expired });
    let health = assess(&view);
    assert_eq!(health.verdict.may_stop, [1]);
    assert_eq!(health.summary, "Clients cannot connect to node 3 with TLS.");
}

#[test]
fn one_nodes_report_of_a_broken_link_suffices_only_if_the_other_runs_an_older_version() {
    let mut view = cluster(&[&[2, 1, 3]]);
    report(&mut view, 1).unheard = Some([3].into());
    assert_eq!(assess(&view).verdict.may_stop, [1, 3]);

    report(&mut view, 3).unheard = Some([].into());
    assert_eq!(assess(&view).verdict.may_stop, [1, 2, 3]);
}

#[test]
fn a_fault_of_a_shared_bucket_is_one_finding_that_lists_the_nodes() {
    let mut view = cluster(&[&[1, 2, 3]]);
    for (node, kind, symptom) in [
        (1, Kind::ArchiveFailed, "cannot archive its log: s3://shop does not keep up"),
        (2, Kind::BackupPlaceFails, "cannot use its backup destination: 403"),
        (3, Kind::ArchiveFailed, "cannot archive its log: 403"),
    ] {
        let report = report(&mut view, node);
        report.backup_bucket = Some("s3://shop".to_owned());
        report.findings = vec![
            Finding::new(kind, format!("Node {node} {symptom}."), ""),
            Finding::new(Kind::BackupPlaceFails, format!("Here node {node} has seen writes."), ""),
            Finding::new(Kind::ArchiveGap, "The archive of group 1 has a gap.", ""),
        ];
    }
    let expected = [
        (Kind::BackupPlaceFails, Some(1)),
        (Kind::ArchiveFailed, Some(3)),
        (Kind::ArchiveGap, Some(1)),
    ];
    assert_eq!(kinds(&view), expected);
    assert_eq!(
        assess(&view).findings[1].sentence,
        "Node 3 cannot archive its log: 403. Nodes 1, 2 and 3 use s3://shop and are affected."
    );

    // The faults of different destinations are independent.
    report(&mut view, 2).backup_bucket = Some("s3://other".to_owned());
    report(&mut view, 3).backup_bucket = None;
    assert_eq!(kinds(&view).len(), 9);
}

#[test]
fn a_lagging_archive_is_not_hidden_by_another_nodes_overdue_backup() {
    let mut view = cluster(&[&[1, 2, 3]]);
    for (node, kind, symptom) in [
        (1, Kind::ArchiveFailed, "cannot archive its log: s3://shop does not keep up"),
        (2, Kind::ArchiveFailed, "cannot archive its log: s3://shop does not keep up"),
        (3, Kind::BackupOverdue, "knows of no scheduled backup from the last two periods"),
    ] {
        let report = report(&mut view, node);
        report.backup_bucket = Some("s3://shop".to_owned());
        report.findings = vec![Finding::new(kind, format!("Node {node} {symptom}."), "")];
    }
    let found = kinds(&view);
    assert!(found.len() == 2 && found.contains(&(Kind::ArchiveFailed, Some(1))), "{found:?}");
}

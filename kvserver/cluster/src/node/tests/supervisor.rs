//! The supervisor: which replicas it creates, starts again and deletes, and when it stops the node.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::Ordering;

use oarlock_raft::PeerId;

use super::nodes::{Nodes, SECOND};
use crate::node::messages::ShardCommand;
use crate::replicas::desired::PlacementStep;

/// Stops the only replica of the second group, as the end of its process would. Returns its node.
fn stop_only_replica(nodes: &mut Nodes) -> u64 {
    let holder = nodes.holders().pop_first().unwrap();
    nodes.node(holder).groups.remove(SECOND).unwrap().kill();
    holder
}

#[virtual_time::test]
fn replicas_are_created_on_the_wanted_nodes_only_and_all_vote_before_the_group_opens() {
    let mut nodes = Nodes::with_second_group(2);
    let holders: BTreeSet<PeerId> = nodes.holders().into_iter().map(PeerId).collect();
    assert_eq!(holders.len(), 2);

    let view = &nodes.node(1).groups.view;
    assert_eq!(view.get().replica_set(SECOND).unwrap().nodes(), holders);

    for holder in &holders {
        let member = nodes.node(holder.0).groups.member(SECOND).unwrap();
        assert!(member.server.replicated().raft().configuration().is_voter(member.id));
    }
}

#[virtual_time::test]
fn a_drained_node_deletes_its_replica_only_after_another_one_votes() {
    let mut nodes = Nodes::with_second_group(1);
    let old = nodes.holders().pop_first().unwrap();
    let groups = &nodes.node(old).groups;
    let version = groups.view.get().controller.desired().version;
    let step = PlacementStep::Drain([PeerId(old)].into());
    groups.clients.ask_controller(&ShardCommand::Reconcile { version, step }).unwrap();

    nodes.run_until("the old replica is deleted", |nodes| !nodes.holders().contains(&old));
    let new = nodes.holders().pop_first().expect("another node has the group");
    let member = nodes.node(new).groups.member(SECOND).unwrap();
    assert!(member.server.replicated().raft().configuration().is_voter(member.id));
    assert!(nodes.node(old).failures.is_empty(), "a removal is no failure");
}

#[virtual_time::test]
fn a_node_that_cannot_create_a_replica_goes_on_and_reports_that_it_is_unfit() {
    let mut nodes = Nodes::start();
    fs::write(nodes.node(2).dir_of(SECOND), "").unwrap();
    nodes.want_second_group(3);
    nodes.run_until("the attempt fails", |nodes| nodes.node(2).groups.host.has_lacked_room());
    assert!(nodes.node(2).groups.member(SECOND).is_none() && nodes.node(2).failures.is_empty());

    let node = nodes.node(1);
    node.update_clients();
    assert!(node.hears(2) && !node.groups.look(|input| input.is_fit(PeerId(2))));
}

#[virtual_time::test]
fn a_stored_replica_starts_again_with_its_log() {
    let mut nodes = Nodes::with_second_group(1);
    let holder = stop_only_replica(&mut nodes);
    let node = nodes.node(holder);
    node.hosting.start_stored_replicas();
    assert!(node.groups.member(SECOND).unwrap().server.status().last_index > 0);
    assert!(node.failures.is_empty());
}

#[virtual_time::test]
fn a_damaged_replica_stops_the_node_permanently_and_the_error_names_the_fix() {
    let mut nodes = Nodes::with_second_group(1);
    let holder = stop_only_replica(&mut nodes);
    let node = nodes.node(holder);
    for file in fs::read_dir(node.dir_of(SECOND)).unwrap() {
        fs::write(file.unwrap().path(), [0xff; 4096]).unwrap();
    }

    node.hosting.start_stored_replicas();
    let reason = node.failures.try_recv().unwrap();
    assert!(reason.starts_with("group 2: ") && reason.contains("recreated"), "{reason}");
    assert!(node.alarm.is_lasting.load(Ordering::SeqCst));
}

#[virtual_time::test]
fn a_replica_that_stops_by_itself_stops_the_node() {
    let mut nodes = Nodes::with_second_group(1);
    let holder = nodes.holders().pop_first().unwrap();
    let node = nodes.node(holder);
    node.groups.member(SECOND).unwrap().server.kill();

    node.hosting.report_failed_replicas();
    assert!(node.failures.try_recv().unwrap().starts_with("group 2: "));
    assert!(!node.alarm.is_lasting.load(Ordering::SeqCst));
}

//! Tests the client updater, which keeps a node's group clients up to date. They cover which nodes' reports it
//! receives, and what it passes on to those clients.

use std::assert_matches;
use std::sync::{Arc, mpsc};

use oarlock_kvserver::Op;
use oarlock_raft::PeerId;

use super::nodes::{Nodes, Questions, SECOND, WAIT_TIMEOUT};
use crate::controller::cluster::ClusterController;
use crate::node::messages::{ShardCommand, ShardOutput};

#[virtual_time::test]
fn the_observed_placement_follows_a_node_that_stops_answering_and_comes_back() {
    let mut nodes = Nodes::start();
    for (questions, is_heard) in
        [(Questions::Arrive, true), (Questions::Fail, false), (Questions::Arrive, true)]
    {
        *nodes.node(3).wire.questions.lock() = questions;
        let node = nodes.node(1);
        node.update_clients();
        assert_eq!([1, 2, 3].map(|id| node.hears(id)), [true, true, is_heard]);
    }
}

#[virtual_time::test]
fn a_node_is_polled_successfully_during_a_reconnect_back_off() {
    let mut nodes = Nodes::start();
    *nodes.node(3).wire.questions.lock() = Questions::FindLinkPaused;
    nodes.node(1).update_clients();
    assert!(nodes.node(1).hears(3));
}

#[virtual_time::test]
fn a_hanging_node_has_one_outstanding_poll_and_delays_no_other_node() {
    let mut nodes = Nodes::start();
    let wire = Arc::clone(&nodes.node(2).wire);
    *wire.questions.lock() = Questions::Hang;
    let node = nodes.node(1);
    (0..3).for_each(|_| node.update_clients());
    assert!(node.hears(3) && node.groups.observed.lock().is_unheard(PeerId(2)));

    let hanging = std::mem::take(&mut *wire.hanging.lock());
    assert_eq!(hanging.len(), 1);
    drop(hanging);
    *wire.questions.lock() = Questions::Arrive;
    node.update_clients();
    assert!(node.hears(2));
}

#[virtual_time::test]
fn a_node_without_a_replica_reaches_the_leader_and_notices_when_that_is_silent() {
    let mut nodes = Nodes::with_second_group(1);
    let holder = nodes.holders().pop_first().unwrap();
    let other = holder % 3 + 1;

    let node = nodes.node(other);
    node.update_clients();
    assert_eq!(node.groups.leader(SECOND), Some(PeerId(holder)));
    assert!(!node.groups.view.get().leaderless.contains(&SECOND));
    let (sender, outputs) = mpsc::channel();
    node.groups
        .clients
        .call(SECOND, &ShardCommand::Broadcast(Op::DbSize), move |it| _ = sender.send(it));
    let output = outputs.recv_timeout(WAIT_TIMEOUT).unwrap();
    assert_matches!(output, Ok(ShardOutput::Broadcast { .. }));

    *nodes.node(holder).wire.questions.lock() = Questions::Fail;
    let node = nodes.node(other);
    node.update_clients();
    assert_eq!(node.groups.leader(SECOND), None);
    assert!(node.groups.view.get().leaderless.contains(&SECOND));
}

#[virtual_time::test]
fn a_group_has_a_client_only_while_it_is_in_the_cluster() {
    let mut nodes = Nodes::start();
    nodes.want_second_group(1);
    let node = nodes.node(1);
    node.update_clients();
    assert!(node.groups.clients.others.read().keys().eq([&SECOND]));

    let without_group = ClusterController { last_group: SECOND.0, ..ClusterController::new() };
    node.groups.view.update(|view| view.controller = Arc::new(without_group));
    node.update_clients();
    assert!(node.groups.clients.others.read().is_empty());
}

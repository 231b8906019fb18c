//! What tools are told about a node that is up, but from which the queried node has no report yet.

use std::assert_matches;
use std::sync::Arc;

use oarlock_raft::{Change, ChangeError, ChangeState, PeerId};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Call, Method, Service as _};

use super::nodes::{Node, Nodes, Questions};
use crate::config::FIRST;
use crate::controller::cluster::GroupChange;
use crate::node::messages::{GROUPS_CALL, GROUPS_OVERVIEW, GroupsCall, GroupsReply, Overview};
use crate::node::operator_service::OperatorService;

fn ask<T: Wire>(node: &Node, method: Method, args: &[u8]) -> T {
    let (call, slot) = Call::pair();
    OperatorService { groups: Arc::clone(&node.groups) }.handle(method.name, args, slot).unwrap();
    codec::decode(&call.wait().unwrap()).unwrap()
}

#[virtual_time::test]
fn a_new_group_is_refused_if_a_node_is_down_but_not_during_a_reconnect_back_off() {
    let mut nodes = Nodes::start();
    let args = codec::encode(&GroupsCall(Some((1, GroupChange::Add(1))))).unwrap();

    *nodes.node(3).wire.questions.lock() = Questions::Fail;
    let GroupsReply(report) = ask(nodes.node(1), GROUPS_CALL, &args);
    let refusal = report.unwrap_err().to_string();
    assert!(refusal.contains("node 3 does not answer") && !refusal.contains("node 2"), "{refusal}");

    *nodes.node(3).wire.questions.lock() = Questions::FindLinkPaused;
    let GroupsReply(report) = ask(nodes.node(1), GROUPS_CALL, &args);
    assert_eq!(report.unwrap().groups.len(), 2);
}

#[virtual_time::test]
fn an_overview_does_not_advise_removing_a_node_that_has_started_since_the_last_poll() {
    let mut nodes = Nodes::start();
    nodes.want_second_group(3);
    *nodes.node(3).wire.questions.lock() = Questions::Fail;
    let wait_for_advice = |nodes: &mut Nodes, advice: &str| {
        nodes.wait_until(advice, |nodes| {
            let node = nodes.node(1);
            node.update_clients();
            let Overview { waits, .. } = ask(node, GROUPS_OVERVIEW, &[]);
            !node.hears(3) && waits.iter().any(|wait| wait.contains(advice))
        });
    };
    wait_for_advice(&mut nodes, "oarlock member remove 3");

    *nodes.node(3).wire.questions.lock() = Questions::FailForReports;
    wait_for_advice(&mut nodes, "group 2 waits for a report of node 3");
}

#[virtual_time::test]
fn a_node_removal_waits_for_the_first_poll_and_is_refused_only_after_it() {
    let mut nodes = Nodes::start();
    nodes.want_second_group(3);
    let remove_at_leader = |nodes: &mut Nodes, updates_clients: bool| {
        let mut outcome = None;
        nodes.wait_until("a leader takes the change", |nodes| {
            let Some(leader) = nodes.node(1).groups.leader(FIRST) else { return false };
            let node = nodes.node(leader.0);
            if updates_clients {
                node.update_clients();
            }
            let change = Change::default().removing(PeerId(leader.0 % 3 + 1));
            outcome = Some(node.groups.pursue_change(&change));
            !matches!(outcome, Some(Err(ChangeError::NotLeader { .. })))
        });
        outcome.unwrap()
    };

    let outcome = remove_at_leader(&mut nodes, false);
    assert_matches!(outcome, Ok(ChangeState::Committing(_)));

    (1..=3).for_each(|id| *nodes.node(id).wire.questions.lock() = Questions::Fail);
    let outcome = remove_at_leader(&mut nodes, true);
    assert_eq!(outcome, Err(ChangeError::Unreachable { voters: 2, reachable: 1 }));
}

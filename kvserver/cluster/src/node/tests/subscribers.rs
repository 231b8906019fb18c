//! Tests what happens to a node's pub/sub subscribers if the node does not observe every change to the list of groups.
//! That occurs when a lagging node applies several changes at once.

use std::assert_matches;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::{Arc, mpsc};

use oarlock_kvserver::ExecuteError;
use oarlock_kvserver::resp::{FrontEnd, RespListener, RespOptions};
use oarlock_kvserver::sharding::ShardState;

use super::nodes::{Node, Nodes, SECOND, WAIT_TIMEOUT};
use crate::config::{Change, FIRST};
use crate::controller::cluster::ClusterController;
use crate::node::shard_state::GroupShardState;
use crate::node::view::SharedView;

struct Subscriber {
    stream: BufReader<TcpStream>,
    _listener: RespListener,
}

impl Subscriber {
    fn at(node: &Node) -> Self {
        let front = FrontEnd::new(node.groups.first_client.clone(), RespOptions::default());
        let port = oarlock_rpc::tcp::Listener::bind("127.0.0.1:0").unwrap();
        let listener = RespListener::start(port, front, None).unwrap();
        let stream = TcpStream::connect(listener.local_addr()).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();

        let mut subscriber = Self { stream: BufReader::new(stream), _listener: listener };
        assert!(subscriber.is_answered("SUBSCRIBE news", ":1"));
        subscriber
    }

    /// False if the node has ended the connection.
    fn is_answered(&mut self, command: &str, wanted: &str) -> bool {
        // A connection that the node has closed shows in the replies.
        _ = self.stream.get_mut().write_all(format!("{command}\r\n").as_bytes());
        for line in (&mut self.stream).lines() {
            match line {
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                line => {
                    if line.unwrap() == wanted {
                        return true;
                    }
                }
            }
        }
        false
    }
}

fn leave(node: &Node) {
    node.groups
        .view
        .set_controller(ClusterController { last_group: SECOND.0, ..ClusterController::new() });
}

/// Like [`leave`], but the node learns of the removal from a snapshot of group 1.
fn leave_in_a_snapshot(node: &Node) {
    let mut controller = ClusterController { last_group: SECOND.0, ..ClusterController::new() };
    for change in [Change::join(SECOND, ["a:1"]), Change::Leave(vec![SECOND])] {
        controller.placement.settled = controller.placement.settled.changed(&change).unwrap();
    }
    let leader = GroupShardState::with_controller(FIRST, controller, SharedView::unwatched());
    let mut follower = GroupShardState::new(FIRST, Arc::clone(&node.groups.view));
    follower.restore(&leader.snapshot_extension()).unwrap();
}

fn catch_up(node: &Node) -> Result<(), ExecuteError> {
    let (sender, results) = mpsc::channel();
    node.groups.catch_up(Box::new(move |result| _ = sender.send(result)));
    results.recv_timeout(WAIT_TIMEOUT).unwrap()
}

/// Tells `node` that the group [`SECOND`] has finished its bootstrap. `first_generation` identifies the bootstrap
/// attempt.
fn open(node: &Node, first_generation: u16) {
    let mut controller = ClusterController::clone(&node.groups.view.get().controller);
    controller.oversight.roster.groups.entry(SECOND).or_default().first_generation =
        first_generation;
    node.groups.view.set_controller(controller);
}

/// Whether a subscriber stays connected in this scenario: `story` runs for a new group, and the group is then removed
/// without having replied to the node.
fn stays_connected(story: impl FnOnce(&mut Node)) -> bool {
    let mut nodes = Nodes::start();
    let mut subscriber = Subscriber::at(nodes.node(1));
    nodes.want_second_group(1);
    let node = nodes.node(1);
    story(node);

    leave(node);
    node.update_clients();
    for (_, client) in node.groups.clients.departed.lock().iter() {
        client.calls.close();
    }
    subscriber.is_answered("PING", "pong")
}

#[virtual_time::test]
fn a_group_that_never_opened_disconnects_no_subscriber() {
    assert!(stays_connected(Node::update_clients));
}

#[virtual_time::test]
fn subscribers_are_disconnected_if_a_group_was_added_and_removed_between_two_polls() {
    assert!(!stays_connected(|node| open(node, 0)));
}

#[virtual_time::test]
fn subscribers_are_disconnected_if_a_group_was_opened_and_removed_between_two_polls() {
    for first_generation in [0, 1] {
        assert!(!stays_connected(|node| {
            node.update_clients();
            open(node, first_generation);
        }));
    }
}

#[virtual_time::test]
fn subscribers_are_disconnected_if_a_snapshot_skips_the_opening_and_removal_of_a_group() {
    for has_seen_the_bootstrap in [false, true] {
        let mut nodes = Nodes::start();
        let mut subscriber = Subscriber::at(nodes.node(1));
        if has_seen_the_bootstrap {
            nodes.want_second_group(1);
        }
        let node = nodes.node(1);
        node.update_clients();

        leave_in_a_snapshot(node);
        node.update_clients();
        assert!(!subscriber.is_answered("PING", "pong"), "{has_seen_the_bootstrap}");
    }
}

#[virtual_time::test]
fn a_snapshot_disconnects_no_subscriber_for_a_removal_that_the_node_has_already_seen() {
    let mut nodes = Nodes::start();
    let node = nodes.node(1);
    leave_in_a_snapshot(node);
    catch_up(node).unwrap();
    let mut subscriber = Subscriber::at(node);

    leave_in_a_snapshot(node);
    node.update_clients();
    assert!(subscriber.is_answered("PING", "pong"));
}

#[virtual_time::test]
fn no_subscription_begins_with_the_client_of_a_groups_earlier_bootstrap() {
    let mut nodes = Nodes::with_second_group(1);
    let node = nodes.node(1);
    node.groups.clients.others.write().get_mut(&SECOND).unwrap().first_generation += 1;

    let result = catch_up(node);
    assert_matches!(result, Err(ExecuteError::NoLeader { .. }));
}

#[virtual_time::test]
fn a_group_that_left_before_a_subscription_does_not_end_it() {
    let mut nodes = Nodes::start();
    nodes.want_second_group(1);
    let node = nodes.node(1);
    open(node, 0);
    leave(node);

    catch_up(node).unwrap();
    let mut subscriber = Subscriber::at(node);
    node.update_clients();
    assert!(subscriber.is_answered("PING", "pong"));
}

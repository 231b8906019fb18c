//! Clients that wait for a list or subscribe at a follower, while leaders die and slots move.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use redis::{Commands as _, Connection, ErrorKind, RedisResult, ServerErrorKind};

use crate::groups::wait_for_keys_per_group;
use crate::support::processes::{Nodes, run_ok, wait_for};

/// Starts three nodes at a feature level that supports lists. Returns the nodes, the leader's id,
/// and a follower's id.
fn cluster() -> (Nodes, usize, usize) {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let follower = leader % 3 + 1;
    wait_for("lists", || nodes.redis(follower).llen::<_, usize>("none").ok());
    (nodes, leader, follower)
}

/// A connection whose replies may take as long as a fail-over or a move.
fn patient(nodes: &Nodes, id: usize) -> Connection {
    let connection = nodes.redis(id);
    connection.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    connection
}

/// Starts a thread that waits at node `id` for an element of the list `key`.
fn worker(
    nodes: &Nodes,
    id: usize,
    key: &'static str,
) -> JoinHandle<RedisResult<(String, String)>> {
    let mut connection = patient(nodes, id);
    let worker = thread::spawn(move || connection.blpop(key, 0.0));
    let mut redis = nodes.redis(id);
    wait_for("the worker to wait", || {
        let info: redis::InfoDict = redis::cmd("INFO").arg("clients").query(&mut redis).ok()?;
        (info.get("blocked_clients") == Some(1)).then_some(())
    });
    worker
}

#[virtual_time::test]
fn listeners_outlive_the_leader_and_are_told_when_no_other_is_elected() {
    let (mut nodes, leader, follower) = cluster();
    let third = follower % 3 + 1;
    let mut connection = patient(&nodes, follower);
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe("news").unwrap();
    let waiting = worker(&nodes, follower, "jobs");

    let () = nodes.redis(leader).publish("news", "first").unwrap();
    nodes.kill(leader);
    let mut producer = nodes.redis(third);
    wait_for("a new leader", || producer.llen::<_, usize>("jobs").ok());
    let () = producer.publish("news", "second").unwrap();
    let () = producer.rpush("jobs", "job").unwrap();

    assert_eq!(waiting.join().unwrap().unwrap().1, "job");
    for expected in ["first", "second"] {
        assert_eq!(subscriber.get_message().unwrap().get_payload_bytes(), expected.as_bytes());
    }

    let waiting = worker(&nodes, follower, "jobs");
    nodes.kill(third);
    let error = waiting.join().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Server(ServerErrorKind::ClusterDown));
    assert!(subscriber.get_message().unwrap_err().is_connection_dropped());
}

#[virtual_time::test]
fn a_restarted_node_replays_no_message() {
    let (mut nodes, leader, follower) = cluster();
    let mut publisher = nodes.redis(leader);
    nodes.kill(follower);
    for _ in 0..20 {
        let () = publisher.publish("news", "old").unwrap();
    }

    nodes.start_node(follower);
    let mut connection = patient(&nodes, follower);
    let mut subscriber = connection.as_pubsub();
    wait_for("the subscription", || subscriber.subscribe("news").ok());
    let () = publisher.publish("news", "new").unwrap();
    assert_eq!(subscriber.get_message().unwrap().get_payload_bytes(), b"new");
}

#[virtual_time::test]
fn subscribers_count_at_a_restarted_node_and_no_longer_when_their_own_has_died() {
    let (mut nodes, leader, follower) = cluster();
    let third = follower % 3 + 1;
    let wait_for_count = |nodes: &Nodes, id, expected: usize| {
        wait_for(&format!("{expected} receivers at node {id}"), || {
            nodes.redis(id).publish("news", "hello").ok().filter(|it: &usize| *it == expected)
        });
    };
    let mut connection = patient(&nodes, follower);
    let mut subscriber = connection.as_pubsub();
    subscriber.subscribe("news").unwrap();
    wait_for_count(&nodes, leader, 1);

    nodes.kill(third);
    nodes.start_node(third);
    wait_for_count(&nodes, third, 1);
    wait_for("the channel is listed", || {
        let channels = redis::cmd("PUBSUB").arg("CHANNELS").query(&mut nodes.redis(third));
        channels.ok().filter(|it: &Vec<String>| it == &["news"])
    });

    nodes.kill(follower);
    wait_for_count(&nodes, third, 0);
}

/// With two groups, the key `a` is in the second.
#[virtual_time::test]
fn listeners_follow_their_slot_to_another_group() {
    let (nodes, leader, follower) = cluster();
    let waiting = worker(&nodes, follower, "a");
    run_ok(&["group", "add", "--addr", &nodes.client_addr(leader)]);

    let mut connection = patient(&nodes, follower);
    let mut subscriber = connection.as_pubsub();
    wait_for("the subscription", || subscriber.subscribe("__keyspace@0__:a").ok());
    let mut producer = nodes.redis(leader);
    let switch_on = ["SET", "notify-keyspace-events", "Kl"];
    let () = redis::cmd("CONFIG").arg(&switch_on).query(&mut producer).unwrap();
    let () = producer.rpush("a", "job").unwrap();

    assert_eq!(waiting.join().unwrap().unwrap().1, "job");
    for expected in ["rpush", "lpop"] {
        assert_eq!(subscriber.get_message().unwrap().get_payload_bytes(), expected.as_bytes());
    }

    // The slot did move.
    let () = producer.set("a", "value").unwrap();
    wait_for_keys_per_group(&nodes, &["0", "1"]);
}

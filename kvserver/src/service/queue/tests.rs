//! Waits at the leader, on whole nodes and the simulated network.

use std::sync::mpsc::{self, Receiver};
use std::thread::sleep;
use std::time::Duration;

use oarlock_keyspace::Op;
use oarlock_sessions::table::ClientId;

use super::*;
use crate::server::tests::{Cluster, append, get, steady, text};
use crate::service::node::Node;
use crate::service::request::Action;

const LONG: Duration = Duration::from_secs(10);

fn steady_cluster() -> Cluster {
    let cluster = Cluster::new(3, steady());
    cluster.servers[cluster.leader()].client().execute(append("k", "v")).unwrap();
    cluster
}

fn batch(takes_slow_slot: bool) -> Batch {
    let mut batch = Batch::default();
    batch.takes_slow_slot = takes_slow_slot;
    batch.push(1, false);
    batch
}

/// Makes one attempt of a front end's write at `leader`. [`Cluster::leader`] must not be called while a node is cut
/// off, because it may ask that node.
fn attempt_write(leader: &Node, ops: Vec<Op>) -> Receiver<KvReply> {
    let mut request = ServiceRequest::new(Action::Execute(ops), Some(batch(false)));
    request.client = ClientId::random(0);
    request.number = 1;
    let (sender, reply) = mpsc::channel();
    leader.execute_here(Arc::new(request), move |it| _ = sender.send(it));
    reply
}

#[virtual_time::test]
fn a_write_behind_a_slow_command_is_sent_back_within_a_second_and_never_executed() {
    let cluster = steady_cluster();
    let leader = cluster.node(cluster.leader());
    leader.workload.set_slow_request(true);
    let reply = attempt_write(leader, append("k", "late"));
    assert!(reply.recv_timeout(QUEUE_WAIT_MAX / 2).is_err());
    assert_eq!(reply.recv_timeout(QUEUE_WAIT_MAX / 2), Ok(KvReply::Superseded));

    leader.workload.set_slow_request(false);
    sleep(QUEUE_WAIT_MAX);
    assert_eq!(
        text(&cluster.servers[cluster.leader()].client().execute(get("k")).unwrap()[0]),
        "v"
    );
}

#[virtual_time::test]
fn a_write_that_no_tick_has_timed_out_is_not_appended_either() {
    let cluster = steady_cluster();
    let leader = cluster.node(cluster.leader());
    leader.workload.set_slow_request(true);
    let reply = attempt_write(leader, append("k", "late"));

    // No thread checks the queue, as in a paused process.
    leader.queue.state.lock().is_checking = true;
    sleep(2 * QUEUE_WAIT_MAX);
    leader.workload.set_slow_request(false);
    leader.queue.state.lock().is_checking = false;
    assert_eq!(reply.recv_timeout(LONG), Ok(KvReply::Superseded));
}

/// The test tries a range of durations for the first slow command. For some of them, the command ends just after the
/// short write has timed out in the queue, and before its retry has arrived.
#[virtual_time::test]
fn a_short_write_that_has_timed_out_still_waits_for_only_one_slow_command() {
    let cluster = steady_cluster();
    let leader = &cluster.servers[cluster.leader()];
    for millis in (800..1100).step_by(10) {
        sleep(QUEUE_WAIT_MAX);
        leader.replicated().read_with(move |_| sleep(Duration::from_millis(millis)));

        let (sender, executed) = mpsc::channel();
        let execute = |name, is_slow| {
            let sender = sender.clone();
            let done = move |result: Result<_, _>| sender.send((name, result.is_ok())).unwrap();
            leader.client().submit(
                ServiceRequest::new(
                    crate::sharding::Action::Execute(append(name, "x")),
                    Some(batch(is_slow)),
                ),
                done,
            );
        };
        execute("first slow", true);
        execute("short", false);
        sleep(QUEUE_WAIT_MAX / 2);
        execute("second slow", true);

        let order = [(); 3].map(|()| executed.recv_timeout(LONG).unwrap());
        let expected = ["first slow", "short", "second slow"].map(|name| (name, true));
        assert_eq!(order, expected, "the first command took {millis} ms");
    }
}

#[virtual_time::test]
fn a_follower_names_its_leader_even_if_the_line_for_its_slot_is_full() {
    let cluster = steady_cluster();
    // Wait until the follower has applied the feature level. Before that, it would reply without reaching the code that
    // claims a slot.
    sleep(2 * QUEUE_WAIT_MAX);
    let follower = cluster.node(cluster.a_follower());
    let slow = Arc::new(ServiceRequest::new(Action::Execute(get("k")), Some(batch(true))));
    let claims: Vec<_> = (0..250).map(|_| follower.queue.claim_slot(&slow)).collect();
    assert_eq!(claims[249].state(), ClaimState::Refused);

    let (sender, reply) = mpsc::channel();
    follower.execute_here(slow, move |it| _ = sender.send(it));
    let leader = Some(cluster.node(cluster.leader()).me);
    assert_eq!(reply.recv_timeout(LONG), Ok(KvReply::NotLeader { leader }));
}

/// Returns a cluster in which the write `ops` has been uncommitted for too long. One follower confirms the leader but
/// accepts no entries, and the other is disconnected. Also returns the indexes of the leader and of the disconnected
/// follower.
fn cluster_with_write_in_doubt(ops: Vec<Op>) -> (Cluster, usize, usize) {
    let cluster = steady_cluster();
    let leader = cluster.leader();
    let cut_off = (leader + 2) % 3;
    cluster.starve(cluster.a_follower());
    cluster.connect(cut_off, false);
    assert!(attempt_write(cluster.node(leader), ops).recv_timeout(2 * QUEUE_WAIT_MAX).is_err());
    (cluster, leader, cut_off)
}

#[virtual_time::test]
fn only_reads_that_may_touch_its_keys_wait_for_a_write_in_doubt() {
    let (cluster, leader, cut_off) = cluster_with_write_in_doubt(append("doubtful", "x"));
    let client = cluster.servers[leader].client();
    assert!(client.execute(vec![Op::DbSize]).is_err());

    let (sender, waiting_read) = mpsc::channel();
    client.execute_with(get("doubtful"), move |it| _ = sender.send(it));
    assert_eq!(text(&client.execute(get("k")).unwrap()[0]), "v");
    assert!(waiting_read.recv_timeout(TICK).is_err());

    cluster.connect(cut_off, true);
    assert_eq!(text(&waiting_read.recv_timeout(LONG).unwrap().unwrap()[0]), "x");
}

#[virtual_time::test]
fn reads_wait_within_five_seconds_for_a_write_that_was_delayed_by_its_link_and_by_the_queue() {
    let cluster = steady_cluster();
    let leader = cluster.leader();
    cluster.starve(cluster.a_follower());
    cluster.connect((leader + 2) % 3, false);

    let promised = Duration::from_secs(5);
    let time_on_link = Duration::from_secs(3);
    let time_in_log = promised.checked_sub(time_on_link + QUEUE_WAIT_MAX).unwrap();
    assert!(
        attempt_write(cluster.node(leader), append("doubtful", "x"))
            .recv_timeout(time_in_log)
            .is_err()
    );

    assert!(cluster.servers[leader].client().execute(get("doubtful")).is_err());
}

#[virtual_time::test]
fn a_read_does_not_wait_for_writes_that_fall_into_doubt_after_its_arrival() {
    let (cluster, leader, cut_off) = cluster_with_write_in_doubt(append("busy", "x"));
    let in_doubt = &cluster.node(leader).queue.in_doubt;
    let read = ServiceRequest::new(Action::Execute(get("busy")), None);
    let mut awaited = None;
    assert!(in_doubt.holds(&read, &mut awaited, Instant::now()));

    // The first write commits, and a second one becomes overdue before the read is checked again.
    cluster.connect(cut_off, true);
    assert!(cluster.servers[leader].client().execute(get("busy")).is_ok());
    cluster.connect(cut_off, false);
    assert!(
        attempt_write(cluster.node(leader), append("busy", "y"))
            .recv_timeout(2 * QUEUE_WAIT_MAX)
            .is_err()
    );

    assert!(!in_doubt.holds(&read, &mut awaited, Instant::now()));
    assert!(in_doubt.holds(&read, &mut None, Instant::now()), "a new read waits for it");
}

/// The read must wait within a single attempt. A retry would also wait for later writes, so a read of a frequently
/// written key would never be served while commits are slow.
#[virtual_time::test]
fn a_read_waits_for_a_write_in_doubt_within_one_attempt_until_its_request_deadline() {
    let (cluster, leader, cut_off) = cluster_with_write_in_doubt(append("busy", "x"));
    let read = Arc::new(ServiceRequest::new(Action::Execute(get("busy")), None));
    let attempt_read = || {
        let (sender, reply) = mpsc::channel();
        cluster.node(leader).execute_here(Arc::clone(&read), move |it| _ = sender.send(it));
        reply
    };
    assert_eq!(attempt_read().recv_timeout(LONG), Ok(KvReply::Superseded), "the wait has a limit");

    let default_deadline = Duration::from_secs(2);
    let reply = attempt_read();
    assert_eq!(reply.recv_timeout(default_deadline), Err(mpsc::RecvTimeoutError::Timeout));

    cluster.connect(cut_off, true);
    match reply.recv_timeout(LONG).unwrap() {
        KvReply::Answers(answers) => assert_eq!(text(&answers[0]), "x"),
        other => panic!("the read got {other:?}"),
    }
}

#[virtual_time::test]
fn a_slow_read_releases_its_slot_while_it_waits_for_a_write_in_doubt() {
    let (cluster, leader, _) = cluster_with_write_in_doubt(append("busy", "x"));
    let queue = &cluster.node(leader).queue;
    let slow_read =
        |key| Arc::new(ServiceRequest::new(Action::Execute(get(key)), Some(batch(true))));
    let mut call = Call::new(slow_read("busy"), Box::new(drop));
    call.claim = Some(queue.claim_slot(&call.request));
    let next = queue.claim_slot(&slow_read("k"));
    assert_eq!(next.state(), ClaimState::Waiting);

    assert!(matches!(queue.check(&mut call, Instant::now()), Verdict::Wait(Wait::WriteInDoubt)));
    assert!(matches!(next.state(), ClaimState::Granted { .. }));
}

#[virtual_time::test]
fn reads_wait_for_each_of_several_writes_that_fall_into_doubt_one_after_another() {
    let (cluster, leader, _) = cluster_with_write_in_doubt(append("first", "x"));
    let client = cluster.servers[leader].client();
    assert!(client.execute(get("second")).is_ok());

    assert!(
        attempt_write(cluster.node(leader), append("second", "x"))
            .recv_timeout(2 * QUEUE_WAIT_MAX)
            .is_err()
    );
    let is_served = ["second", "first", "k"].map(|key| client.execute(get(key)).is_ok());
    assert_eq!(is_served, [false, false, true]);
}

#[cfg(feature = "scripts")]
#[virtual_time::test]
fn all_reads_wait_for_a_write_in_doubt_that_may_touch_unnamed_keys() {
    for command in ["FLUSHALL", "EVAL return 1 other"] {
        let words = command.split(' ').map(Into::into).collect();
        let write =
            Op::Command { db: 0, protocol: oarlock_keyspace::Protocol::Resp2, writes: true, words };
        let (cluster, leader, _) = cluster_with_write_in_doubt(vec![write]);
        assert!(cluster.servers[leader].client().execute(get("k")).is_err(), "{command}");
    }
}

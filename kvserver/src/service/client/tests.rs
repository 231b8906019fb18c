//! Tests of `LocalClient` on complete nodes, with requests that are answered, lost, rejected or abandoned.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, unbounded};
use oarlock_keyspace::Answer;
use oarlock_sessions::request_ids::WINDOW;

use super::*;
use crate::server::KvOptions;
use crate::server::tests::{Cluster, append, disturbed_client, get, steady, text};
use crate::service::pending::REQUESTS_MAX;

type Results = Receiver<Result<Answers, ExecuteError>>;

/// Starts `count` appends of one byte, without waiting for them.
fn begin_appends(client: &LocalClient, count: usize) -> Results {
    let (sender, results) = unbounded();
    for _ in 0..count {
        let sender = sender.clone();
        client.execute_with(append("k", "x"), move |result| sender.send(result).unwrap());
    }
    results
}

/// Waits for `count` results, and checks that no further result comes.
#[track_caller]
fn collect_results(results: &Results, count: usize) -> Vec<Result<Answers, ExecuteError>> {
    let deadline = Instant::now() + Duration::from_secs(20);
    let found = (0..count).map(|n| {
        results.recv_deadline(deadline).unwrap_or_else(|error| panic!("result {n}: {error}"))
    });
    let found = found.collect();
    assert!(results.recv().is_err(), "each callback is called once");
    found
}

/// The lengths that the appends returned, in ascending order.
fn sorted_lengths(found: Vec<Result<Answers, ExecuteError>>) -> Vec<i64> {
    let length = |result: Result<Answers, _>| match result.unwrap()[0] {
        Answer::Integer(length) => length,
        ref other => panic!("{other:?}"),
    };
    let mut lengths: Vec<i64> = found.into_iter().map(length).collect();
    lengths.sort_unstable();
    lengths
}

#[virtual_time::test]
fn requests_beyond_the_window_of_request_ids_are_each_executed_once() {
    let cluster = Cluster::new(3, KvOptions::default());
    let count = usize::try_from(WINDOW).unwrap() + 200;
    let mut before = 0;
    for node in [cluster.leader(), cluster.a_follower()] {
        let found = collect_results(&begin_appends(&cluster.servers[node].client(), count), count);
        let expected: Vec<i64> = (1..=i64::try_from(count).unwrap()).map(|n| before + n).collect();
        assert_eq!(sorted_lengths(found), expected);
        before = *expected.last().unwrap();
    }
}

#[virtual_time::test]
fn requests_wait_for_the_first_leader() {
    let cluster = Cluster::start(3, KvOptions::default());
    let begun: Vec<Results> =
        cluster.servers.iter().map(|server| begin_appends(&server.client(), 10)).collect();
    let found = begun.iter().flat_map(|begun| collect_results(begun, 10)).collect();
    assert_eq!(sorted_lengths(found), (1..=30).collect::<Vec<i64>>());
}

#[virtual_time::test]
fn requests_that_found_no_leader_are_sent_when_the_same_leader_returns() {
    let cluster = Cluster::new(3, KvOptions::default());
    let follower = cluster.a_follower();
    let replicated = cluster.servers[follower].replicated();
    let client = cluster.servers[follower].client();
    client.execute(append("k", "a")).unwrap();

    cluster.connect(follower, false);
    let deadline = Instant::now() + Duration::from_secs(10);
    let before = replicated.leader();
    while replicated.leader().1.is_some() {
        assert!(Instant::now() < deadline, "the cut-off node never notices it");
        std::thread::yield_now();
    }

    let begun = begin_appends(&client, 3);
    cluster.connect(follower, true);
    assert_eq!(sorted_lengths(collect_results(&begun, 3)), [2, 3, 4]);
    assert_eq!(replicated.leader(), before, "the same leader in the same term");
}

#[virtual_time::test]
fn error_at_the_deadline_says_whether_a_request_may_take_effect() {
    let options = KvOptions { request_timeout: Duration::from_millis(700), ..steady() };
    let cluster = Cluster::new(3, options);
    let leader = cluster.leader();
    let client = cluster.servers[leader].client();
    client.execute(append("k", "a")).unwrap();

    (0..3).for_each(|node| cluster.connect(node, false));
    let begun = Instant::now();
    let writes = begin_appends(&client, 5);
    let (sender, reads) = unbounded();
    client.execute_with(get("k"), move |result| sender.send(result).unwrap());

    for result in collect_results(&writes, 5) {
        assert!(result.unwrap_err().may_have_taken_effect(), "it was appended");
    }
    let read = collect_results(&reads, 1).pop().unwrap();
    assert_matches!(read, Err(ExecuteError::NoLeader { .. }));
    let took = begun.elapsed();
    assert!(took >= Duration::from_millis(700), "given up after {took:?}");
}

#[virtual_time::test]
fn requests_beyond_the_limit_are_rejected_at_once() {
    let cluster = Cluster::new(3, steady());
    let leader = cluster.leader();
    let client = cluster.servers[leader].client();
    client.execute(append("k", "a")).unwrap();

    (0..3).for_each(|node| cluster.connect(node, false));
    let begun = begin_appends(&client, REQUESTS_MAX + 3);
    for _ in 0..3 {
        assert_eq!(begun.try_recv().unwrap(), Err(ExecuteError::Busy));
    }

    cluster.servers[leader].kill();
    let found = collect_results(&begun, REQUESTS_MAX);
    let errors = found.into_iter().filter_map(Result::err);
    let (sent, unsent): (Vec<_>, Vec<_>) = errors.partition(ExecuteError::may_have_taken_effect);
    assert!(sent.len() >= usize::try_from(WINDOW).unwrap(), "only {} were sent", sent.len());
    assert!(unsent.iter().all(|error| *error == ExecuteError::Stopped));
    assert_eq!(sent.len() + unsent.len(), REQUESTS_MAX);
}

#[virtual_time::test]
fn request_whose_reply_is_lost_is_retried_and_executed_once() {
    let cluster = Cluster::new(3, KvOptions::default());
    let client = disturbed_client(&cluster, |_, leader, args, done| {
        // The leader executes the request, but its reply is dropped.
        let lost = oarlock_rpc::Completion::new(move |_| drop(done));
        leader.start(crate::service::messages::KV_REQUEST, args, lost);
    });
    assert_eq!(sorted_lengths(collect_results(&begin_appends(&client, 3), 3)), [1, 2, 3]);
    assert_eq!(text(&client.execute(get("k")).unwrap()[0]), "xxx");
}

#[virtual_time::test]
fn killing_a_node_fails_its_pending_requests() {
    let cluster = Cluster::new(3, steady());
    let leader = cluster.leader();
    let client = cluster.servers[leader].client();
    client.execute(append("k", "a")).unwrap();

    (0..3).for_each(|node| cluster.connect(node, false));
    let begun = begin_appends(&client, 10);
    cluster.servers[leader].kill();
    for result in collect_results(&begun, 10) {
        assert!(result.unwrap_err().may_have_taken_effect());
    }
    assert_eq!(collect_results(&begin_appends(&client, 1), 1), [Err(ExecuteError::Stopped)]);
}

#[virtual_time::test]
fn client_may_be_dropped_in_its_own_callback() {
    let cluster = Cluster::new(3, steady());
    let client = Arc::new(disturbed_client(&cluster, |_, _, _, done| std::mem::forget(done)));
    let (sender, results) = unbounded();
    let last = Arc::clone(&client);
    client.execute_with(append("k", "x"), move |result| {
        drop(last);
        sender.send(result).unwrap();
    });
    drop(client);
    let result = results.recv_timeout(Duration::from_secs(20)).unwrap();
    assert!(result.unwrap_err().may_have_taken_effect(), "the reply was lost for good");
}

#[virtual_time::test]
fn a_follower_that_hears_its_leader_reports_it_as_busy_when_replies_are_lost() {
    let cluster = Cluster::new(3, steady());
    let client = disturbed_client(&cluster, |_, _, _, done| drop(done));
    client.execute(append("k", "a")).unwrap();
    assert_eq!(
        client.group.leader_cache.why_unanswered(None, Duration::from_secs(5)),
        ExecuteError::Busy
    );
}

//! Callers that wait for the state, at the leader and at followers.

use std::assert_matches;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use oarlock::{Node, ReadError};

use crate::{Account, Change, Cluster, LONG};

/// Waits at `node` for a balance of at least `wanted`, and calls `act` once the first check has found a
/// lower balance.
fn wait_while(
    node: &Node<Account>,
    wanted: u64,
    act: impl FnOnce(),
) -> Result<Option<u64>, ReadError> {
    let (looked, looks) = mpsc::channel();
    let condition = move |account: &Account| {
        looked.send(()).unwrap();
        (account.0 >= wanted).then_some(account.0)
    };
    thread::scope(|scope| {
        let waiter = scope.spawn(|| node.wait_for_state(condition, Instant::now() + LONG));
        looks.recv().unwrap();
        act();
        waiter.join().unwrap()
    })
}

#[virtual_time::test]
fn a_command_at_any_node_ends_a_wait_at_any_other() {
    let cluster = Cluster::<Account>::start();
    let mut balance = 0;
    for waiting in cluster.nodes.values() {
        for acting in cluster.nodes.values() {
            balance += 1;
            let put = || assert_eq!(acting.submit(&Change::Put(1)), Ok(Ok(balance)));
            assert_eq!(wait_while(waiting, balance, put), Ok(Some(balance)));
        }
    }
}

#[virtual_time::test]
fn the_first_check_of_a_wait_sees_every_acknowledged_command() {
    let cluster = Cluster::<Account>::start();
    let (_, followers) = cluster.settled();
    let node = &cluster.nodes[&followers[0]];
    for balance in 1..20 {
        node.submit(&Change::Put(1)).unwrap().unwrap();
        let seen = node.wait_for_state(|account| Some(account.0), Instant::now() + LONG);
        assert_eq!(seen, Ok(Some(balance)));
    }
}

#[virtual_time::test]
fn an_idle_wait_checks_its_condition_once_and_ends_at_its_deadline() {
    let cluster = Cluster::<Account>::start();
    let (_, followers) = cluster.settled();
    let node = &cluster.nodes[&followers[0]];
    let before = node.status().last_applied;

    let mut looks = 0;
    let never = |_: &Account| {
        looks += 1;
        None::<()>
    };
    let deadline = Instant::now() + Duration::from_secs(2);
    assert_eq!(node.wait_for_state(never, deadline), Ok(None));
    assert!(Instant::now() >= deadline);

    // An election would add an entry.
    let entries = node.status().last_applied - before;
    assert!(looks <= 1 + entries, "{looks} looks at {entries} entries");
}

#[virtual_time::test]
fn a_wait_outlasts_its_leader_and_ends_when_its_node_stops() {
    let cluster = Cluster::<Account>::start();
    let (leader, followers) = cluster.settled();
    let node = &cluster.nodes[&followers[0]];
    let put_at_next_leader = || {
        let (term, _) = node.replicated().leader();
        cluster.nodes[&leader].stop();
        node.replicated().wait_for_leader((term, Some(leader)), Instant::now() + LONG);
        node.submit(&Change::Put(1)).unwrap().unwrap();
    };
    assert_eq!(wait_while(node, 1, put_at_next_leader), Ok(Some(1)));

    let began = Instant::now();
    assert_matches!(wait_while(node, 2, || node.stop()), Err(ReadError::Stopped(_)));
    assert!(began.elapsed() < LONG);
}

#[virtual_time::test]
fn a_wait_without_a_leader_fails_only_if_it_lasts_as_long_as_a_read() {
    let mut cluster = Cluster::<Account>::start();
    let (leader, followers) = cluster.settled();
    cluster.nodes.remove(&leader);
    cluster.nodes.remove(&followers[1]);
    let node = &cluster.nodes[&followers[0]];

    let wait = |duration| node.wait_for_state(|_| Some(()), Instant::now() + duration);
    assert_eq!(wait(Duration::from_millis(100)), Ok(None));
    assert_eq!(wait(2 * LONG), Err(ReadError::TimedOut));
}

//! How a gateway retries a request that the group's leader has not answered.

use std::assert_matches;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::Op;
use oarlock_processes::Signal;
use redis::{Commands as _, Value};

use super::as_app;
use crate::links::Links;
use crate::support::commands::{clerk, execute, run_at};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, PATIENCE, info_number};

/// Longer than a write may wait before it counts as late.
const OUTAGE: Duration = Duration::from_secs(4);

#[virtual_time::test]
fn after_an_outage_only_the_writes_of_connected_clients_are_executed() {
    for has_groups in [false, true] {
        let mut nodes = Nodes::start();
        if has_groups {
            run_at(&nodes, 1, "group add");
        }
        let gateway = Gateway::to(&nodes, "");
        let [mut leaving, mut flushing, mut staying] = [(); 3].map(|()| gateway.redis());
        execute(&mut leaving, "SET {a}kept 1");
        execute(&mut flushing, "SET {b}kept 1");
        execute(&mut staying, "GET {a}kept");

        (1..=3).for_each(|id| nodes.kill(id));
        thread::sleep(OUTAGE);
        leaving.send_packed_command(b"INCR {a}count\r\nINCR {b}count\r\n").unwrap();
        flushing.send_packed_command(b"FLUSHALL\r\n").unwrap();
        staying.send_packed_command(b"INCR {a}count\r\nINCR {b}count\r\n").unwrap();
        thread::sleep(OUTAGE);
        drop((leaving, flushing));
        (1..=3).for_each(|id| nodes.start_node(id));

        for _ in 0..2 {
            assert_eq!(staying.recv_response(), Ok(Value::Int(1)), "groups: {has_groups}");
        }
        thread::sleep(OUTAGE);
        for key in ["{a}count", "{b}count", "{a}kept", "{b}kept"] {
            assert_eq!(staying.get(key), Ok(1), "{key}, groups: {has_groups}");
        }
    }
}

#[virtual_time::test]
fn a_late_write_with_an_unknown_outcome_is_executed_once() {
    for has_groups in [false, true] {
        let nodes = Nodes::start();
        if has_groups {
            run_at(&nodes, 1, "group add");
        }
        let gateway = Gateway::to(&nodes, "");
        let [mut counting, mut configuring] = [(); 2].map(|()| gateway.redis());
        execute(&mut counting, "SET {b}count 0");

        // Stop the followers. The leader appends both writes, but cannot commit them until they are
        // overdue at the gateway.
        let leader = nodes.leader();
        let followers = (1..=3).filter(|id| *id != leader);
        followers.clone().for_each(|id| nodes.signal(id, Signal::STOP));
        counting.send_packed_command(b"INCR {b}count\r\n").unwrap();
        configuring.send_packed_command(b"CONFIG SET confirm-pops next-command\r\n").unwrap();
        thread::sleep(OUTAGE);
        followers.for_each(|id| nodes.signal(id, Signal::CONT));

        assert_eq!(counting.recv_response(), Ok(Value::Int(1)), "groups: {has_groups}");
        assert_eq!(configuring.recv_response(), Ok(Value::Okay), "groups: {has_groups}");
        assert_eq!(counting.get("{b}count"), Ok(1), "groups: {has_groups}");
    }
}

#[virtual_time::test]
fn a_write_outlasts_a_hung_leader_although_its_session_was_evicted() {
    const CLERKS: usize = 18;
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let gateway = Gateway::to(&nodes, "");
    let mut idle = [gateway.redis(), nodes.redis(leader % 3 + 1)];
    for client in &mut idle {
        execute(client, "INCR count");
    }

    // Evict the idle clients' sessions from the deduplication table. The table holds 16 MiB, and
    // the session of each new clerk stores a reply of almost 1 MiB.
    for _ in 0..CLERKS {
        execute(&mut nodes.redis(leader), "SETRANGE large 1000000 x");
        let take = vec![Op::GetDel { key: "large".into() }];
        clerk(&nodes, [leader]).execute_until(take, Instant::now() + PATIENCE).unwrap();
    }
    thread::sleep(Duration::from_secs(1));

    nodes.signal(leader, Signal::STOP);
    for client in &mut idle {
        client.send_packed_command(b"INCR count\r\n").unwrap();
    }
    for client in &mut idle {
        let reply = client.recv_response();
        assert_matches!(reply, Ok(Value::Int(3 | 4)));
    }
    assert_eq!(idle[0].get("count"), Ok(4));
}

#[virtual_time::test]
fn large_replies_to_gateways_evict_no_session() {
    const GATEWAYS: u64 = 18;
    let nodes = Nodes::start();
    let mut at_leader = nodes.redis(nodes.leader());
    execute(&mut at_leader, "SETRANGE large 1000000 x");

    for _ in 0..GATEWAYS {
        let gateway = Gateway::to(&nodes, "");
        execute(&mut gateway.redis(), "GETEX large EX 900");
        thread::sleep(Duration::from_millis(200));
    }
    let sessions = info_number(&mut at_leader, "raft_sessions");
    assert!(sessions > Some(GATEWAYS), "{sessions:?}");
}

/// Each execution of a restricted user's `CONFIG SET` opens a new session in group 1. So the test
/// counts the sessions to detect a repeated execution.
#[virtual_time::test]
fn a_restricted_users_change_of_settings_is_not_repeated_because_it_is_slow() {
    let (nodes, links) = Links::start();
    run_at(&nodes, 1, "group add");
    let mut admin = nodes.redis(nodes.leader());
    let flags = as_app(&nodes, &mut admin, "~own* +@all");
    let gateway = Gateway::to(&nodes, &flags);
    let mut client = gateway.redis();
    execute(&mut client, "CONFIG SET notify-keyspace-events Ex");
    thread::sleep(OUTAGE);
    let sessions = info_number(&mut admin, "raft_sessions").unwrap();

    for (from, to) in [(1, 2), (1, 3), (2, 3)] {
        links.slow(from, to, Duration::from_millis(130));
        links.slow(to, from, Duration::from_millis(130));
    }
    let began = Instant::now();
    execute(&mut client, "CONFIG SET notify-keyspace-events Eg");
    assert!(began.elapsed() > Duration::from_millis(600), "it took {:?}", began.elapsed());
    thread::sleep(OUTAGE);
    assert_eq!(info_number(&mut admin, "raft_sessions"), Some(sessions + 1));
}

#[virtual_time::test]
fn a_restricted_users_change_of_settings_goes_around_a_cut_link() {
    let (nodes, links) = Links::start();
    run_at(&nodes, 1, "group add");
    let flags = as_app(&nodes, &mut nodes.redis(1), "~own* +@all");
    let gateway = Gateway::start(&addrs_of(&nodes), &flags);
    let mut client = gateway.redis();

    // One of these links is between the leaders of the two groups.
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        thread::sleep(OUTAGE * 3);
        links.cut(one, other);
        execute(&mut client, "CONFIG SET notify-keyspace-events Ex");
        links.heal(one, other);
    }
}

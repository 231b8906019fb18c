//! A node whose disk fails, or whose log is damaged, stops and names the file. The other nodes go on.
//!
//! `tests/server/injected_errors.rs` makes each real system call fail in turn.

use std::fs;

use redis::Commands as _;

use crate::support::processes::{Nodes, host_of, is_simulated, wait_for};

const KEYS: usize = 20;

fn write_keys(nodes: &Nodes, id: usize, prefix: &str) {
    let mut redis = nodes.redis(id);
    for number in 0..KEYS {
        wait_for("a write", || redis.set::<_, _, ()>(format!("{prefix} {number}"), number).ok());
    }
}

/// Checks that node `id` has the keys that were written before the failure, and still accepts writes.
fn assert_serves(nodes: &Nodes, id: usize) {
    write_keys(nodes, id, "after");
    let mut redis = nodes.redis(id);
    for number in 0..KEYS {
        assert_eq!(redis.get(format!("before {number}")), Ok(number));
    }
}

#[virtual_time::test]
fn a_leader_whose_sync_fails_stops_and_names_the_file_and_the_others_go_on() {
    assert!(
        is_simulated(),
        "only a simulated disk can fail on request: unset OARLOCK_TIME, or add --skip failing_disks::"
    );
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    write_keys(&nodes, leader, "before");

    host_of(leader).change_disk(|disk| disk.fails_syncs = true);
    assert_serves(&nodes, leader % 3 + 1);

    let log = nodes.last_words(leader);
    let error = log.lines().last().expect("the node has said why it stops");
    assert!(error.contains(&format!("{}/", nodes.dir_of(leader).display())), "{error}");
    assert!(error.contains("Input/output error"), "{error}");
}

#[virtual_time::test]
fn a_node_with_a_damaged_log_does_not_start_and_names_the_file_and_the_others_go_on() {
    const DAMAGED_KEY: &[u8] = b"before 3";

    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    write_keys(&nodes, leader, "before");
    nodes.terminate(leader);

    let damage = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).ok()?;
        let position = bytes.windows(DAMAGED_KEY.len()).position(|it| it == DAMAGED_KEY)?;
        bytes[position] ^= 1;
        fs::write(&path, bytes).unwrap();
        Some(path)
    };
    let damaged = nodes.dir_of(leader).read_dir().unwrap().find_map(damage);
    let damaged = damaged.expect("a segment of the log has the key");

    nodes.start_node(leader);
    let log = nodes.last_words(leader);
    assert!(log.contains(damaged.to_str().unwrap()), "{log}");
    assert_serves(&nodes, leader % 3 + 1);
}

//! A node whose disk fills up while it receives a new replica.

use std::time::{Duration, Instant};
use std::{fs, thread};

use oarlock_processes::Process;
use redis::Commands as _;

use super::{holders, wait_for_holders};
use crate::support::commands::run_at;
use crate::support::processes::{Nodes, Start, host_of, is_simulated, oarlock, wait_for};

/// A node logs this when a replica that is not a voter yet has run out of space.
const BLOCKED_COPY: &str = "no disk space to finish the copy of group 2";

#[virtual_time::test]
fn a_copy_that_has_filled_a_disk_is_repeated_as_soon_as_space_is_freed() {
    if !is_simulated() {
        return;
    }

    // The group has 6 MiB of data, all of it in its log of 1 MiB segments.
    let args = ["--segment-bytes", "1048576", "--snapshot-log-bytes", "67108864"];
    let start = Start { args: args.map(str::to_owned).into(), ..Start::default() };
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    run_at(&nodes, nodes.leader(), "group replicas 1");
    let holder = holders(&nodes, 3, 2)[0];
    let mut redis = nodes.redis(holder);
    for key in 0..96 {
        wait_for("a write", || redis.set::<_, _, ()>(key, vec![7_u8; 64 << 10]).ok());
    }

    // This is enough space to start a replica, but not to finish the copy.
    let full = holder % 3 + 1;
    host_of(full).change_disk(|disk| disk.free_bytes = 3 << 20);
    let mut command = oarlock(["group", "replicas", "all", "--addr", &nodes.client_addr(holder)]);
    let mut change = Process::start(&mut command, nodes.path().join("change.log")).unwrap();

    let blocked_copies =
        || fs::read_to_string(nodes.log_of(full)).unwrap().matches(BLOCKED_COPY).count();
    wait_for("the copy fills the disk", || (blocked_copies() > 0).then_some(()));
    let others: Vec<usize> = (1..=3).filter(|id| *id != full).collect();
    wait_for_holders(&nodes, 3, 2, &others);

    // The space of the deleted copy is no reason to try again.
    host_of(full).change_disk(|disk| disk.free_bytes = 3 << 20);
    let blocked_before = blocked_copies();
    thread::sleep(Duration::from_secs(10));
    let list = run_at(&nodes, holder, "group list");
    assert!(list.contains(&format!("group 2 waits for node {full}, whose disk is full")), "{list}");
    assert_eq!(blocked_copies(), blocked_before);

    host_of(full).change_disk(|disk| disk.free_bytes = 1 << 30);
    let freed_at = Instant::now();
    wait_for_holders(&nodes, 3, 2, &[1, 2, 3]);
    assert!(change.wait().success(), "{}", change.log().text());
    let elapsed = freed_at.elapsed();
    assert!(elapsed < Duration::from_secs(10), "the change took {elapsed:?}");
}

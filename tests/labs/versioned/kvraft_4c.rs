//! Lab 4C of 2025: versioned puts on Raft with snapshots, under the faults of 3B.

use super::scenario::{run, speed, three_servers};
use crate::harness::own_process;
use crate::harness::standalone::Client;
use crate::kv_scenario::{Scenario, check_sizes};
use crate::{ELECTION_TIMEOUT, sleep};

/// The size of the Raft state at which a snapshot is due, in bytes.
const MAXRAFTSTATE: u64 = 1000;

/// `TestSnapshotRPC4C`: a server that was away catches up by a snapshot, and is then needed for a
/// majority.
#[test]
fn snapshot_rpc_4c() {
    own_process!();
    let cluster = &three_servers("(4C): InstallSnapshot RPC", Some(MAXRAFTSTATE));
    let mut client = Client::new(cluster);
    client.put_uncontended("a", "A", 0);
    client.check_versioned("a", "A", 1);

    cluster.partition(&[0, 1], &[2]);
    client.ends.reach_only(&[0, 1]);
    (0..50).for_each(|i| client.put_uncontended(&i.to_string(), &i.to_string(), 0));
    sleep(ELECTION_TIMEOUT);
    client.put_uncontended("b", "B", 0);
    check_sizes(cluster, Some(MAXRAFTSTATE));

    cluster.partition(&[0, 2], &[1]);
    client.ends.reach_only(&[0, 2]);
    client.put_uncontended("c", "C", 0);
    client.put_uncontended("d", "D", 0);
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        client.check_versioned(key, value, 1);
    }

    cluster.connect_all();
    client.ends.reach_all();
    client.put_uncontended("e", "E", 0);
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        client.check_versioned(key, value, 1);
    }
    cluster.end();
}

/// `TestSnapshotSize4C`: a snapshot holds the state and not the history.
#[test]
fn snapshot_size_4c() {
    own_process!();
    let cluster = &three_servers("(4C): snapshot size is reasonable", Some(MAXRAFTSTATE));
    let mut client = Client::new(cluster);
    for (version, value) in (0..400).zip(["0", "1"].into_iter().cycle()) {
        client.put_uncontended("x", value, version);
        client.check_versioned("x", value, version + 1);
    }
    check_sizes(cluster, Some(MAXRAFTSTATE));
    let bytes = cluster.snapshot_size();
    assert!(bytes <= 500, "a snapshot of {bytes} bytes");
    cluster.end();
}

/// `TestSpeed4C`
#[test]
fn speed_4c() {
    own_process!(alone);
    speed("(4C): ops complete fast enough", Some(MAXRAFTSTATE));
}

/// `TestSnapshotRecover4C`
#[test]
fn snapshot_recover_4c() {
    own_process!();
    let name = "(4C): restarts, snapshots, one client";
    run(Scenario::new(name, 1, 5).crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotRecoverManyClients4C`
#[test]
fn snapshot_recover_many_clients_4c() {
    own_process!();
    let name = "(4C): restarts, snapshots, many clients";
    run(Scenario::new(name, 20, 5).crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliable4C`
#[test]
fn snapshot_unreliable_4c() {
    own_process!();
    let name = "(4C): unreliable net, snapshots, many clients";
    run(Scenario::new(name, 5, 5).unreliable().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliableRecover4C`
#[test]
fn snapshot_unreliable_recover_4c() {
    own_process!();
    let name = "(4C): unreliable net, restarts, snapshots, many clients";
    run(Scenario::new(name, 5, 5).unreliable().crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliableRecoverConcurrentPartition4C`
#[test]
fn snapshot_unreliable_recover_concurrent_partition_4c() {
    own_process!();
    let name = "(4C): unreliable net, restarts, partitions, snapshots, many clients";
    run(Scenario::new(name, 5, 5).unreliable().crash().partitions().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable4C`
#[test]
fn snapshot_unreliable_recover_concurrent_partition_linearizable_4c() {
    own_process!();
    let name = "(4C): unreliable net, restarts, partitions, snapshots, random keys, many clients";
    run(Scenario::new(name, 15, 7)
        .unreliable()
        .crash()
        .partitions()
        .snapshots_at(MAXRAFTSTATE)
        .random_keys());
}

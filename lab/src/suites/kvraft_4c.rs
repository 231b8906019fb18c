//! Lab 4C of 2025: versioned puts on Raft with snapshots, under the faults of 3B.

use super::common::ELECTION_TIMEOUT;
use super::kv_scenario::{Scenario, check_sizes};
use super::kvraft_scenario::{run, speed, three_servers};
use crate::harness::{Client, VersionedGroup};
use crate::rt::sleep;

/// The size of the Raft state at which a snapshot is due, in bytes.
const MAXRAFTSTATE: u64 = 1000;

/// `TestSnapshotRPC4C`: a server that was away catches up by a snapshot, and is then needed for a
/// majority.
pub fn snapshot_rpc_4c(group: VersionedGroup) {
    let cluster = &three_servers(group, "(4C of 2025): InstallSnapshot RPC", Some(MAXRAFTSTATE));
    let mut client = Client::new(cluster);
    client.put_uncontended("a", "A", 0);
    client.check_versioned("a", "A", 1);

    cluster.partition(&[0, 1], &[2]);
    cluster.reach_only(&client.ends, &[0, 1]);
    (0..50).for_each(|i| client.put_uncontended(&i.to_string(), &i.to_string(), 0));
    sleep(ELECTION_TIMEOUT);
    client.put_uncontended("b", "B", 0);
    check_sizes(cluster, Some(MAXRAFTSTATE));

    cluster.partition(&[0, 2], &[1]);
    cluster.reach_only(&client.ends, &[0, 2]);
    client.put_uncontended("c", "C", 0);
    client.put_uncontended("d", "D", 0);
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        client.check_versioned(key, value, 1);
    }

    cluster.connect_all();
    cluster.reach_all(&client.ends);
    client.put_uncontended("e", "E", 0);
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        client.check_versioned(key, value, 1);
    }
    cluster.end();
}

/// `TestSnapshotSize4C`: a snapshot holds the state and not the history.
pub fn snapshot_size_4c(group: VersionedGroup) {
    let cluster =
        &three_servers(group, "(4C of 2025): snapshot size is reasonable", Some(MAXRAFTSTATE));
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
pub fn speed_4c(group: VersionedGroup) {
    speed(group, "(4C of 2025): ops complete fast enough", Some(MAXRAFTSTATE));
}

/// `TestSnapshotRecover4C`
pub fn snapshot_recover_4c(group: VersionedGroup) {
    let name = "(4C of 2025): restarts, snapshots, one client";
    run(group, Scenario::new(name, 1, 5).crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotRecoverManyClients4C`
pub fn snapshot_recover_many_clients_4c(group: VersionedGroup) {
    let name = "(4C of 2025): restarts, snapshots, many clients";
    run(group, Scenario::new(name, 20, 5).crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliable4C`
pub fn snapshot_unreliable_4c(group: VersionedGroup) {
    let name = "(4C of 2025): unreliable net, snapshots, many clients";
    run(group, Scenario::new(name, 5, 5).unreliable().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliableRecover4C`
pub fn snapshot_unreliable_recover_4c(group: VersionedGroup) {
    let name = "(4C of 2025): unreliable net, restarts, snapshots, many clients";
    run(group, Scenario::new(name, 5, 5).unreliable().crash().snapshots_at(MAXRAFTSTATE));
}

/// `TestSnapshotUnreliableRecoverConcurrentPartition4C`
pub fn snapshot_unreliable_recover_concurrent_partition_4c(group: VersionedGroup) {
    let name = "(4C of 2025): unreliable net, restarts, partitions, snapshots, many clients";
    run(
        group,
        Scenario::new(name, 5, 5).unreliable().crash().partitions().snapshots_at(MAXRAFTSTATE),
    );
}

/// `TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable4C`
pub fn snapshot_unreliable_recover_concurrent_partition_linearizable_4c(group: VersionedGroup) {
    let name =
        "(4C of 2025): unreliable net, restarts, partitions, snapshots, random keys, many clients";
    run(
        group,
        Scenario::new(name, 15, 7)
            .unreliable()
            .crash()
            .partitions()
            .snapshots_at(MAXRAFTSTATE)
            .random_keys(),
    );
}

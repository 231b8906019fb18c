//! Lab 3B: the service takes snapshots, so that its Raft state stays small.

use super::common::ELECTION_TIMEOUT;
use super::kv_scenario::{Scenario, speed};
use crate::harness::{KvCluster, KvSetup, Stores};
use crate::rt::sleep;

/// The size of the Raft state at which a snapshot is due, in bytes.
const MAXRAFTSTATE: u64 = 1000;
/// The size that the Raft state must never exceed.
const RAFT_STATE_BYTES_MAX: u64 = 8 * MAXRAFTSTATE;
/// The largest allowed snapshot of an almost empty store.
const SNAPSHOT_BYTES_MAX: u64 = 500;

const SERVERS: usize = 3;
const FIVE: usize = 5;
const SEVEN: usize = 7;
const SOME_CLIENTS: usize = 5;
const RANDOM_KEY_CLIENTS: usize = 15;
const MANY_CLIENTS: usize = 20;

/// Enough to throw the log away several times.
const PUTS: usize = 50;
const SIZE_ROUNDS: usize = 200;

/// `TestSnapshotRPC3B`
///
/// Goal: a server that was disconnected catches up from a snapshot.
/// Method: two of the three servers commit many puts. The third server must then form a majority
/// with one of those two.
pub fn snapshot_rpc_3b(stores: Stores) {
    let cluster = cluster(stores, "(3B): InstallSnapshot RPC");
    let mut clerk = cluster.make_client(0, 0..SERVERS);
    clerk.put("a", "A");
    clerk.check("a", "A");

    cluster.partition(&[0, 1], &[2]);
    let mut first = cluster.make_client(1, [0, 1]);
    for i in 0..PUTS {
        first.put(&i.to_string(), &i.to_string());
    }
    sleep(ELECTION_TIMEOUT);
    first.put("b", "B");
    let bytes = cluster.log_size();
    assert!(bytes <= RAFT_STATE_BYTES_MAX, "{bytes} bytes of Raft state");

    cluster.partition(&[0, 2], &[1]);
    let mut second = cluster.make_client(2, [0, 2]);
    second.put("c", "C");
    second.put("d", "D");
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        second.check(key, value);
    }

    cluster.partition(&[0, 1, 2], &[]);
    clerk.put("e", "E");
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        clerk.check(key, value);
    }
    drop((clerk, first, second));
    cluster.end();
}

/// `TestSnapshotSize3B`
///
/// Goal: a snapshot holds the state and not the history.
/// Method: put and get one key many times, and check the sizes of the Raft state and of the
/// snapshot.
pub fn snapshot_size_3b(stores: Stores) {
    let cluster = cluster(stores, "(3B): snapshot size is reasonable");
    let mut clerk = cluster.make_client(0, 0..SERVERS);
    for _ in 0..SIZE_ROUNDS {
        for value in ["0", "1"] {
            clerk.put("x", value);
            clerk.check("x", value);
        }
    }
    let bytes = cluster.log_size();
    assert!(bytes <= RAFT_STATE_BYTES_MAX, "{bytes} bytes of Raft state");
    let bytes = cluster.snapshot_size();
    assert!(bytes <= SNAPSHOT_BYTES_MAX, "a snapshot of {bytes} bytes");
    drop(clerk);
    cluster.end();
}

fn cluster(stores: Stores, name: &'static str) -> KvCluster {
    let maxraftstate = Some(MAXRAFTSTATE);
    KvCluster::new(stores, KvSetup { name, servers: SERVERS, reliable: true, maxraftstate })
}

/// `TestSpeed3B`
///
/// Goal: taking snapshots does not make calls slow.
/// Method: [`speed`].
pub fn speed_3b(stores: Stores) {
    speed(stores, "(3B): ops complete fast enough", Some(MAXRAFTSTATE));
}

/// `TestSnapshotRecover3B`
///
/// Goal: acknowledged writes that were compacted into snapshots survive the crash of all servers.
/// Method: [`Scenario::run`] with crashes and snapshots.
pub fn snapshot_recover_3b(stores: Stores) {
    Scenario::new("(3B): restarts, snapshots, one client", 1, FIVE)
        .crash()
        .snapshots_at(MAXRAFTSTATE)
        .run(stores);
}

/// `TestSnapshotRecoverManyClients3B`
///
/// Goal: as `snapshot_recover_3b`, for many clients.
/// Method: [`Scenario::run`] with crashes and snapshots.
pub fn snapshot_recover_many_clients_3b(stores: Stores) {
    Scenario::new("(3B): restarts, snapshots, many clients", MANY_CLIENTS, FIVE)
        .crash()
        .snapshots_at(MAXRAFTSTATE)
        .run(stores);
}

/// `TestSnapshotUnreliable3B`
///
/// Goal: the service stays correct when it takes snapshots and messages are lost.
/// Method: [`Scenario::run`] with snapshots on an unreliable network.
pub fn snapshot_unreliable_3b(stores: Stores) {
    Scenario::new("(3B): unreliable net, snapshots, many clients", SOME_CLIENTS, FIVE)
        .unreliable()
        .snapshots_at(MAXRAFTSTATE)
        .run(stores);
}

/// `TestSnapshotUnreliableRecover3B`
///
/// Goal: the service stays correct when it takes snapshots, servers crash, and messages are lost.
/// Method: [`Scenario::run`] with snapshots and crashes on an unreliable network.
pub fn snapshot_unreliable_recover_3b(stores: Stores) {
    Scenario::new("(3B): unreliable net, restarts, snapshots, many clients", SOME_CLIENTS, FIVE)
        .unreliable()
        .crash()
        .snapshots_at(MAXRAFTSTATE)
        .run(stores);
}

/// `TestSnapshotUnreliableRecoverConcurrentPartition3B`
///
/// Goal: a service that takes snapshots stays correct under partitions, crashes and lost messages
/// at once.
/// Method: [`Scenario::run`] with snapshots and all three faults.
pub fn snapshot_unreliable_recover_concurrent_partition_3b(stores: Stores) {
    let name = "(3B): unreliable net, restarts, partitions, snapshots, many clients";
    Scenario::new(name, SOME_CLIENTS, FIVE)
        .unreliable()
        .crash()
        .partitions()
        .snapshots_at(MAXRAFTSTATE)
        .run(stores);
}

/// `TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B`
///
/// Goal: the history is linearizable when clients share keys, under partitions, crashes and lost
/// messages.
/// Method: [`Scenario::run`] with snapshots, all three faults, more clients and more servers.
pub fn snapshot_unreliable_recover_concurrent_partition_linearizable_3b(stores: Stores) {
    let name = "(3B): unreliable net, restarts, partitions, snapshots, random keys, many clients";
    Scenario::new(name, RANDOM_KEY_CLIENTS, SEVEN)
        .unreliable()
        .crash()
        .partitions()
        .snapshots_at(MAXRAFTSTATE)
        .random_keys()
        .run(stores);
}

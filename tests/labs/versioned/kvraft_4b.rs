//! Lab 4B of 2025: versioned puts on Raft, under the faults of 3A.

use std::thread;
use std::time::Duration;

use crossbeam_channel::bounded;

use super::scenario::{run, speed};
use crate::harness::standalone::{Client, GroupCluster};
use crate::harness::{KvSetup, own_process};
use crate::kv_scenario::Scenario;
use crate::{ELECTION_TIMEOUT, sleep};

/// `TestSpeed4B`
#[test]
fn speed_4b() {
    own_process!(alone);
    speed("(4B): ops complete fast enough", None);
}

/// `TestOnePartition4B`: a majority serves its clients, and a minority does not. Calls that wait in
/// the minority complete once the partition has healed.
#[test]
fn one_partition_4b() {
    const COMPLETION_MAX: Duration = Duration::from_secs(3);
    own_process!();
    let name = "(4B): progress in majority, none in minority, completion after heal";
    let setup = KvSetup { name, servers: 5, reliable: false, maxraftstate: None };
    let cluster = &GroupCluster::new(setup);
    let [mut client, mut putter, mut getter] = [(); 3].map(|()| Client::new(cluster));
    let version = client.put_until_certain("1", "13", 0);

    let (majority, minority) = cluster.sides_around(cluster.leader());
    cluster.partition(&majority, &minority);
    client.ends.reach_only(&majority);
    let waiting = [putter.ends.clone(), getter.ends.clone()];
    for ends in &waiting {
        ends.reach_only(&minority);
    }
    let version = client.put_until_certain("1", "14", version);
    client.check_versioned("1", "14", version);

    let (put_done, put) = bounded(1);
    let (get_done, get) = bounded(1);
    thread::scope(|scope| {
        scope.spawn(move || put_done.send(putter.put_until_certain("1", "15", version)));
        scope.spawn(move || get_done.send(getter.get_versioned("1")));
        sleep(ELECTION_TIMEOUT);
        assert!(put.is_empty() && get.is_empty(), "a call in the minority has completed");
        client.check_versioned("1", "14", version);
        let version = client.put_until_certain("1", "16", version);
        client.check_versioned("1", "16", version);

        cluster.connect_all();
        waiting.iter().chain([&client.ends]).for_each(|ends| ends.reach_all());
        sleep(ELECTION_TIMEOUT);
        let version = put.recv_timeout(COMPLETION_MAX).expect("the put did not complete");
        get.recv_timeout(COMPLETION_MAX).expect("the get did not complete");
        client.check_versioned("1", "15", version);
    });
    cluster.end();
}

/// `TestBasic4B`
#[test]
fn basic_4b() {
    own_process!();
    let name = "(4B): one client";
    run(Scenario::new(name, 1, 5));
}

/// `TestConcurrent4B`
#[test]
fn concurrent_4b() {
    own_process!();
    let name = "(4B): many clients";
    run(Scenario::new(name, 5, 5));
}

/// `TestUnreliable4B`
#[test]
fn unreliable_4b() {
    own_process!();
    let name = "(4B): unreliable net, many clients";
    run(Scenario::new(name, 5, 5).unreliable());
}

/// `TestManyPartitionsOneClient4B`
#[test]
fn many_partitions_one_client_4b() {
    own_process!();
    let name = "(4B): partitions, one client";
    run(Scenario::new(name, 1, 5).partitions());
}

/// `TestManyPartitionsManyClients4B`
#[test]
fn many_partitions_many_clients_4b() {
    own_process!();
    let name = "(4B): partitions, many clients";
    run(Scenario::new(name, 5, 5).partitions());
}

/// `TestPersistOneClient4B`
#[test]
fn persist_one_client_4b() {
    own_process!();
    let name = "(4B): restarts, one client";
    run(Scenario::new(name, 1, 5).crash());
}

/// `TestPersistConcurrent4B`
#[test]
fn persist_concurrent_4b() {
    own_process!();
    let name = "(4B): restarts, many clients";
    run(Scenario::new(name, 5, 5).crash());
}

/// `TestPersistConcurrentUnreliable4B`
#[test]
fn persist_concurrent_unreliable_4b() {
    own_process!();
    let name = "(4B): unreliable net, restarts, many clients";
    run(Scenario::new(name, 5, 5).unreliable().crash());
}

/// `TestPersistPartition4B`
#[test]
fn persist_partition_4b() {
    own_process!();
    let name = "(4B): restarts, partitions, many clients";
    run(Scenario::new(name, 5, 5).crash().partitions());
}

/// `TestPersistPartitionUnreliable4B`
#[test]
fn persist_partition_unreliable_4b() {
    own_process!();
    let name = "(4B): unreliable net, restarts, partitions, many clients";
    run(Scenario::new(name, 5, 5).unreliable().crash().partitions());
}

/// `TestPersistPartitionUnreliableLinearizable4B`
#[test]
fn persist_partition_unreliable_linearizable_4b() {
    own_process!();
    let name = "(4B): unreliable net, restarts, partitions, random keys, many clients";
    run(Scenario::new(name, 15, 7).unreliable().crash().partitions().random_keys());
}

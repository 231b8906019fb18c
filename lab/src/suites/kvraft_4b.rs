//! Lab 4B of 2025: versioned puts on Raft, under the same faults as in lab 3A: partitions, crashes
//! and lost messages.

use std::time::Duration;

use super::common::ELECTION_TIMEOUT;
use super::kv_scenario::Scenario;
use super::kvraft_scenario::{run, speed};
use crate::harness::{Client, GroupCluster, KvSetup, VersionedGroup};
use crate::rt::{self, sleep};

/// `TestSpeed4B`
pub fn speed_4b(group: VersionedGroup) {
    speed(group, "(4B of 2025): ops complete fast enough", None);
}

/// `TestOnePartition4B`: a majority serves its clients, and a minority does not. Calls that wait in
/// the minority complete once the partition has healed.
pub fn one_partition_4b(group: VersionedGroup) {
    const COMPLETION_MAX: Duration = Duration::from_secs(3);
    let name = "(4B of 2025): progress in majority, none in minority, completion after heal";
    let setup = KvSetup { name, servers: 5, reliable: false, maxraftstate: None };
    let cluster = &GroupCluster::new(group, setup);
    let [mut client, mut putter, mut getter] = [(); 3].map(|()| Client::new(cluster));
    let version = client.put_until_certain("1", "13", 0);

    let (majority, minority) = cluster.sides_around(cluster.leader());
    cluster.partition(&majority, &minority);
    cluster.reach_only(&client.ends, &majority);
    let waiting = [putter.ends.clone(), getter.ends.clone()];
    for ends in &waiting {
        cluster.reach_only(ends, &minority);
    }
    let version = client.put_until_certain("1", "14", version);
    client.check_versioned("1", "14", version);

    let (put_done, put) = rt::channel();
    let (get_done, get) = rt::channel();
    rt::scope(|scope| {
        scope.spawn(move || put_done.send(putter.put_until_certain("1", "15", version)));
        scope.spawn(move || get_done.send(getter.get_versioned("1")));
        sleep(ELECTION_TIMEOUT);
        assert!(put.try_recv().is_err(), "a put in the minority has completed");
        assert!(
            get.try_recv().is_err(),
            "a get in the minority has completed: gets must go through `submit` too"
        );
        client.check_versioned("1", "14", version);
        let version = client.put_until_certain("1", "16", version);
        client.check_versioned("1", "16", version);

        cluster.connect_all();
        waiting.iter().chain([&client.ends]).for_each(|ends| cluster.reach_all(ends));
        sleep(ELECTION_TIMEOUT);
        let version = put.recv_timeout(COMPLETION_MAX).expect("the put did not complete");
        get.recv_timeout(COMPLETION_MAX).expect("the get did not complete");
        client.check_versioned("1", "15", version);
    });
    cluster.end();
}

/// `TestBasic4B`
pub fn basic_4b(group: VersionedGroup) {
    let name = "(4B of 2025): one client";
    run(group, Scenario::new(name, 1, 5));
}

/// `TestConcurrent4B`
pub fn concurrent_4b(group: VersionedGroup) {
    let name = "(4B of 2025): many clients";
    run(group, Scenario::new(name, 5, 5));
}

/// `TestUnreliable4B`
pub fn unreliable_4b(group: VersionedGroup) {
    let name = "(4B of 2025): unreliable net, many clients";
    run(group, Scenario::new(name, 5, 5).unreliable());
}

/// `TestManyPartitionsOneClient4B`
pub fn many_partitions_one_client_4b(group: VersionedGroup) {
    let name = "(4B of 2025): partitions, one client";
    run(group, Scenario::new(name, 1, 5).partitions());
}

/// `TestManyPartitionsManyClients4B`
pub fn many_partitions_many_clients_4b(group: VersionedGroup) {
    let name = "(4B of 2025): partitions, many clients";
    run(group, Scenario::new(name, 5, 5).partitions());
}

/// `TestPersistOneClient4B`
pub fn persist_one_client_4b(group: VersionedGroup) {
    let name = "(4B of 2025): restarts, one client";
    run(group, Scenario::new(name, 1, 5).crash());
}

/// `TestPersistConcurrent4B`
pub fn persist_concurrent_4b(group: VersionedGroup) {
    let name = "(4B of 2025): restarts, many clients";
    run(group, Scenario::new(name, 5, 5).crash());
}

/// `TestPersistConcurrentUnreliable4B`
pub fn persist_concurrent_unreliable_4b(group: VersionedGroup) {
    let name = "(4B of 2025): unreliable net, restarts, many clients";
    run(group, Scenario::new(name, 5, 5).unreliable().crash());
}

/// `TestPersistPartition4B`
pub fn persist_partition_4b(group: VersionedGroup) {
    let name = "(4B of 2025): restarts, partitions, many clients";
    run(group, Scenario::new(name, 5, 5).crash().partitions());
}

/// `TestPersistPartitionUnreliable4B`
pub fn persist_partition_unreliable_4b(group: VersionedGroup) {
    let name = "(4B of 2025): unreliable net, restarts, partitions, many clients";
    run(group, Scenario::new(name, 5, 5).unreliable().crash().partitions());
}

/// `TestPersistPartitionUnreliableLinearizable4B`
pub fn persist_partition_unreliable_linearizable_4b(group: VersionedGroup) {
    let name = "(4B of 2025): unreliable net, restarts, partitions, random keys, many clients";
    run(group, Scenario::new(name, 15, 7).unreliable().crash().partitions().random_keys());
}

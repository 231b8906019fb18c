//! The pattern of most tests of versioned puts: clients race to put the next version of a key,
//! while the test injects faults.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::common::{ELECTION_TIMEOUT, StopOnDrop, await_beat};
use super::kv_scenario::{SPEED_CALL_MAX, SPEED_CALLS, Scenario, check_sizes, partition_at_random};
use crate::harness::{Client, GroupCluster, KvSetup, PutCounts, VersionedGroup};
use crate::rt::{self, Instant, sleep};

const ITERATIONS: usize = 3;
/// How long the clients race in each iteration. A test with partitions races for twice this time:
/// the first half without partitions, and the second half with them.
const RACE_TIME: Duration = Duration::from_secs(1);
const RANDOM_KEYS: usize = 100;

/// `k0`, `k1` and so on.
fn keys(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("k{i}")).collect()
}

/// Lets `clients` clients [race](Client::race) while `meanwhile` runs. `meanwhile` can stop them
/// earlier by setting the flag that it is given.
fn race(
    cluster: &GroupCluster,
    clients: usize,
    keys: &[String],
    meanwhile: impl FnOnce(&AtomicBool),
) -> PutCounts {
    let done = &AtomicBool::new(false);
    rt::scope(|scope| {
        let stop = StopOnDrop(done);
        let pause = move || _ = await_beat(clients);
        let spawn_client = |_| scope.spawn(move || Client::new(cluster).race(keys, done, pause));
        let clients: Vec<_> = (0..clients).map(spawn_client).collect();

        meanwhile(done);
        drop(stop);

        clients.into_iter().map(rt::JoinHandle::join).sum()
    })
}

/// The generic test of 2025.
pub(super) fn run(group: VersionedGroup, scenario: Scenario) {
    let Scenario { name, servers, reliable, maxraftstate, .. } = scenario;
    let cluster = &GroupCluster::new(group, KvSetup { name, servers, reliable, maxraftstate });
    let keys = keys(if scenario.random_keys { RANDOM_KEYS } else { 1 });
    let mut checker = Client::new(cluster);
    let mut puts = Vec::new();

    for _ in 0..ITERATIONS {
        // Wait for a leader first, so that the race is not spent on an election.
        cluster.leader();
        puts.push(race(cluster, scenario.clients, &keys, |done| {
            sleep(RACE_TIME);
            if scenario.partitions {
                rt::scope(|scope| {
                    scope.spawn(|| partition_at_random(cluster, servers, done));
                    sleep(RACE_TIME);
                    done.store(true, Ordering::SeqCst);
                });
                cluster.connect_all();
                sleep(ELECTION_TIMEOUT);
            }
        }));

        if scenario.crash {
            cluster.crash_all();
            sleep(ELECTION_TIMEOUT);
            cluster.start_all();
        }

        // Check on a reliable network: a hundred reads would take long on an unreliable one.
        cluster.set_reliable(true);
        checker.check_puts(&keys, puts.iter().copied().sum());
        cluster.set_reliable(reliable);
        check_sizes(cluster, maxraftstate);
    }
    cluster.end();
}

/// Starts three servers on a reliable network.
pub(super) fn three_servers(
    group: VersionedGroup,
    name: &'static str,
    maxraftstate: Option<u64>,
) -> GroupCluster {
    GroupCluster::new(group, KvSetup { name, servers: 3, reliable: true, maxraftstate })
}

/// One thousand puts, one after the other, must complete at a rate of at least three for each
/// heartbeat interval.
pub(super) fn speed(group: VersionedGroup, name: &'static str, maxraftstate: Option<u64>) {
    let cluster = &three_servers(group, name, maxraftstate);
    let mut client = Client::new(cluster);
    client.get_versioned("k");

    let began = Instant::now();
    for version in 0..SPEED_CALLS as u64 {
        client.put_uncontended("k", "x", version);
    }
    let took = began.elapsed();

    let took_max = SPEED_CALL_MAX * SPEED_CALLS as u32;
    client.check_versioned("k", "x", SPEED_CALLS as u64);
    assert!(took <= took_max, "{SPEED_CALLS} calls took {took:?}, more than {took_max:?}");
    cluster.end();
}

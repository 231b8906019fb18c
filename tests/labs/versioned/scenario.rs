//! What most tests of versioned puts are: clients that race for the next version, while the test does something else.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::harness::KvSetup;
use crate::harness::shards::{Client, Form, Puts, ROOT, ShardCluster};
use crate::kv_scenario::{SPEED_CALL_MAX, SPEED_CALLS, Scenario, check_sizes, partition_at_random};
use crate::{ELECTION_TIMEOUT, StopOnDrop, sleep};

const ITERATIONS: usize = 3;
/// How long the clients call in each; with partitions, as long again before these begin.
const CALLING: Duration = Duration::from_secs(1);
const RANDOM_KEYS: usize = 100;

/// `k0`, `k1` and so on.
pub(crate) fn keys(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("k{i}")).collect()
}

/// Has `clients` [race](Client::race) until `meanwhile` returns, or sets the flag that it is given.
pub(crate) fn race(
    cluster: &ShardCluster,
    clients: usize,
    keys: &[String],
    pause: Duration,
    meanwhile: impl FnOnce(&AtomicBool),
) -> Puts {
    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let stop = StopOnDrop(done);
        let client = |_| scope.spawn(move || Client::new(cluster).race(keys, pause, done));
        let clients: Vec<_> = (0..clients).map(client).collect();
        meanwhile(done);
        drop(stop);
        clients.into_iter().map(|client| client.join().expect("a client saw nothing wrong")).sum()
    })
}

/// The generic test of 2025.
pub(super) fn run(scenario: Scenario) {
    let Scenario { name, servers, reliable, maxraftstate, .. } = scenario;
    let cluster =
        &ShardCluster::new(Form::Standalone, KvSetup { name, servers, reliable, maxraftstate });
    let keys = keys(if scenario.random_keys { RANDOM_KEYS } else { 1 });
    let (mut checker, mut puts) = (Client::new(cluster), Vec::new());
    for _ in 0..ITERATIONS {
        // The second of calling is not to be spent on an election.
        cluster.leader(ROOT);
        puts.push(race(cluster, scenario.clients, &keys, Duration::ZERO, |done| {
            sleep(CALLING);
            if scenario.partitions {
                thread::scope(|scope| {
                    scope.spawn(|| partition_at_random(cluster, servers, done));
                    sleep(CALLING);
                    done.store(true, Ordering::SeqCst);
                });
                cluster.connect_all();
                sleep(ELECTION_TIMEOUT);
            }
        }));
        if scenario.crash {
            cluster.shut_group(ROOT);
            sleep(ELECTION_TIMEOUT);
            cluster.start_group(ROOT);
        }
        // The faults are over for now; a hundred reads would take long with them.
        cluster.set_reliable(true);
        checker.check_puts(&keys, puts.iter().copied().sum());
        cluster.set_reliable(reliable);
        check_sizes(cluster, maxraftstate);
    }
    cluster.end();
}

/// Three servers on a reliable network.
pub(super) fn three(name: &'static str, maxraftstate: Option<u64>) -> ShardCluster {
    ShardCluster::new(Form::Standalone, KvSetup { name, servers: 3, reliable: true, maxraftstate })
}

/// One thousand puts, one after the other, must not take longer than three to a heartbeat.
pub(super) fn speed(name: &'static str, maxraftstate: Option<u64>) {
    let cluster = &three(name, maxraftstate);
    let mut client = Client::new(cluster);
    client.get_versioned("k");
    let began = Instant::now();
    for version in 0..SPEED_CALLS as u64 {
        client.put_alone("k", "x", version);
    }
    let (took, took_max) = (began.elapsed(), SPEED_CALL_MAX * SPEED_CALLS as u32);
    client.check_versioned("k", "x", SPEED_CALLS as u64);
    assert!(took <= took_max, "{SPEED_CALLS} calls took {took:?}, more than {took_max:?}");
    cluster.end();
}

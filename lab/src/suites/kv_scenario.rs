//! The scenario of most key-value tests: clients make calls and record them, while the network and
//! the servers fail. The recorded calls are then checked.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::common::{ELECTION_TIMEOUT, StopOnDrop, await_beat};
use crate::harness::{KvClient, KvCluster, KvSetup, Peer, Servers, Stores};
use crate::rt::{self, Instant, sleep};

const ITERATIONS: usize = 3;
/// How long the clients make calls in each iteration.
const CALLING: Duration = Duration::from_secs(5);
/// How long the clients run before the partitions begin.
const BEFORE_PARTITIONS: Duration = Duration::from_secs(1);
/// Each partition lasts one election time-out, plus a random time of up to this many milliseconds.
const PARTITION_MS_MORE_MAX: u64 = 199;

/// The percentage of calls that append.
const APPEND_PERCENT: u64 = 50;
/// With random keys, the percentage of the other calls that put.
const PUT_PERCENT: u64 = 10;

/// The persisted Raft state may grow to this multiple of `maxraftstate`, the size at which a server
/// should take a snapshot.
const RAFT_STATE_FACTOR: u64 = 8;

const SPEED_SERVERS: usize = 3;
/// The number of calls in a test of speed.
pub const SPEED_CALLS: usize = 1000;
/// The longest average time of a call: a third of a heartbeat interval.
pub const SPEED_CALL_MAX: Duration = Duration::from_micros(100_000 / 3);

/// A generic test.
#[expect(clippy::struct_excessive_bools, reason = "independent troubles, not a state")]
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The title that the test prints.
    pub name: &'static str,
    /// The number of clients.
    pub clients: usize,
    /// The number of servers.
    pub servers: usize,
    /// Whether the network neither delays nor loses messages.
    pub reliable: bool,
    /// See [`crash`](Self::crash()).
    pub crash: bool,
    /// See [`partitions`](Self::partitions()).
    pub partitions: bool,
    /// See [`snapshots_at`](Self::snapshots_at).
    pub maxraftstate: Option<u64>,
    /// See [`random_keys`](Self::random_keys()).
    pub random_keys: bool,
}

impl Scenario {
    /// A scenario without failures, on a reliable network, without snapshots.
    pub const fn new(name: &'static str, clients: usize, servers: usize) -> Self {
        Self {
            name,
            clients,
            servers,
            reliable: true,
            crash: false,
            partitions: false,
            maxraftstate: None,
            random_keys: false,
        }
    }

    /// Messages are delayed and lost.
    #[must_use]
    pub const fn unreliable(self) -> Self {
        Self { reliable: false, ..self }
    }

    /// All servers crash at the end of each iteration, while clients may still be waiting.
    #[must_use]
    pub const fn crash(self) -> Self {
        Self { crash: true, ..self }
    }

    /// The servers are divided in two at random, again and again.
    #[must_use]
    pub const fn partitions(self) -> Self {
        Self { partitions: true, ..self }
    }

    /// Servers take snapshots when their Raft state has `maxraftstate` bytes.
    #[must_use]
    pub const fn snapshots_at(self, maxraftstate: u64) -> Self {
        Self { maxraftstate: Some(maxraftstate), ..self }
    }

    /// Clients use each other's keys.
    #[must_use]
    pub const fn random_keys(self) -> Self {
        Self { random_keys: true, ..self }
    }

    /// Runs the test: three iterations in which the clients make calls for five seconds, followed
    /// by a linearizability check of the whole history.
    pub fn run(self, stores: Stores) {
        let Self { name, servers, reliable, maxraftstate, .. } = self;
        let cluster = KvCluster::new(stores, KvSetup { name, servers, reliable, maxraftstate });
        let mut checker = cluster.make_client(0, 0..servers);
        for _ in 0..ITERATIONS {
            self.iterate(&cluster, &mut checker);
        }
        cluster.check_linearizable();
        drop(checker);
        cluster.end();
    }

    fn iterate(&self, cluster: &KvCluster, checker: &mut KvClient<'_>) {
        let done = &AtomicBool::new(false);
        rt::scope(|scope| {
            let _stop = StopOnDrop(done);
            let client = |client| scope.spawn(move || self.client(cluster, client, done));
            let clients: Vec<_> = (0..self.clients).map(client).collect();
            let partitioner = self.partitions.then(|| {
                sleep(BEFORE_PARTITIONS);
                scope.spawn(|| partition_at_random(cluster, self.servers, done))
            });
            sleep(CALLING);
            done.store(true, Ordering::SeqCst);
            if let Some(partitioner) = partitioner {
                partitioner.join();
                // Heal the partition. A client may be blocked at a server that was in the minority,
                // and that server replies only once it learns of a newer term.
                cluster.connect_all();
                sleep(ELECTION_TIMEOUT);
            }
            if self.crash {
                restart_all(cluster, self.servers);
            }
            for (i, client) in clients.into_iter().enumerate() {
                let writes = client.join();
                let value = checker.get(&i.to_string());
                if !self.random_keys {
                    check_appends(&value, &[(i, writes)]);
                }
            }
        });
        check_sizes(cluster, self.maxraftstate);
    }

    /// One client's calls; returns how many of them wrote.
    fn client(&self, cluster: &KvCluster, client: usize, done: &AtomicBool) -> usize {
        let random = &cluster.random;
        let mut clerk = cluster.make_client(client, 0..self.servers);
        let own_key = client.to_string();
        // The value of this client's own key, if no other client uses that key.
        let mut expected = String::new();
        if !self.random_keys {
            clerk.put(&own_key, &expected);
        }
        let mut writes = 0;
        while !done.load(Ordering::SeqCst) {
            await_beat(self.clients);
            let random_key = self.random_keys.then(|| random.below(self.clients).to_string());
            let key = random_key.as_ref().unwrap_or(&own_key);
            let value = token(client, writes);
            if random.percent(APPEND_PERCENT) {
                clerk.append(key, &value);
                expected.push_str(&value);
                writes += 1;
            } else if self.random_keys && random.percent(PUT_PERCENT) {
                clerk.put(key, &value);
                writes += 1;
            } else {
                let found = clerk.get(key);
                assert!(
                    self.random_keys || found == expected,
                    "Get({key:?}) returned {found:?}, not {expected:?}"
                );
            }
        }
        writes
    }
}

/// Checks that the logs are short if snapshots are on, and that there is no snapshot if they are
/// off.
pub fn check_sizes(cluster: &Servers<impl Peer + Clone>, maxraftstate: Option<u64>) {
    if let Some(maxraftstate) = maxraftstate {
        let bytes = cluster.log_size();
        let bytes_max = RAFT_STATE_FACTOR * maxraftstate;
        assert!(bytes <= bytes_max, "{bytes} bytes of Raft state, more than {bytes_max}");
    } else {
        let bytes = cluster.snapshot_size();
        assert_eq!(bytes, 0, "a snapshot of {bytes} bytes, though `maxraftstate` is `None`");
    }
}

/// Divides the servers in two, again and again, until `done`.
pub fn partition_at_random(
    cluster: &Servers<impl Peer + Clone>,
    servers: usize,
    done: &AtomicBool,
) {
    while !done.load(Ordering::SeqCst) {
        let (p1, p2): (Vec<usize>, Vec<usize>) =
            (0..servers).partition(|_| cluster.random.percent(50));
        cluster.partition(&p1, &p2);
        let more = Duration::from_millis(cluster.random.range(0..=PARTITION_MS_MORE_MAX));
        sleep(ELECTION_TIMEOUT + more);
    }
}

fn restart_all(cluster: &KvCluster, servers: usize) {
    (0..servers).for_each(|i| cluster.crash1(i));
    sleep(ELECTION_TIMEOUT);
    (0..servers).for_each(|i| cluster.start_server(i));
    cluster.connect_all();
}

/// Checks that a thousand calls in sequence run at three or more per heartbeat interval: a server
/// must not hold a command back until the next heartbeat.
pub fn speed(stores: Stores, name: &'static str, maxraftstate: Option<u64>) {
    let servers = SPEED_SERVERS;
    let cluster = KvCluster::new(stores, KvSetup { name, servers, reliable: true, maxraftstate });
    let mut clerk = cluster.make_client(0, 0..servers);
    // Once this call is answered, there is a leader.
    clerk.get("x");
    let began = Instant::now();
    for i in 0..SPEED_CALLS {
        clerk.append("x", &token(0, i));
    }
    let took = began.elapsed();
    check_appends(&clerk.get("x"), &[(0, SPEED_CALLS)]);
    let took_max = SPEED_CALL_MAX * SPEED_CALLS as u32;
    assert!(took <= took_max, "{SPEED_CALLS} calls took {took:?}, more than {took_max:?}");
    drop(clerk);
    cluster.end();
}

/// The text of write number `write` of `client`.
pub fn token(client: usize, write: usize) -> String {
    format!("x {client} {write} y")
}

/// Checks that `value` consists of exactly the appends of these clients: each append once, and each
/// client's in order.
#[track_caller]
pub fn check_appends(value: &str, clients: &[(usize, usize)]) {
    let mut next = vec![0; clients.iter().map(|&(client, _)| client + 1).max().unwrap_or(0)];
    let mut rest = value;
    while !rest.is_empty() {
        let end = rest.find('y').map_or(rest.len(), |y| y + 1);
        let found = &rest[..end];
        let expected = |&&(client, _): &&(usize, usize)| found == token(client, next[client]);
        let Some(&(client, _)) = clients.iter().find(expected) else {
            panic!(
                "an append took effect twice, out of order or not at all: {found:?} at byte {} of \
                 {} is not the next append of any client",
                value.len() - rest.len(),
                value.len()
            );
        };
        next[client] += 1;
        rest = &rest[end..];
    }
    for &(client, count) in clients {
        let found = next[client];
        assert!(
            found == count,
            "the value has {found} appends of client {client}, but {count} were acknowledged"
        );
    }
}

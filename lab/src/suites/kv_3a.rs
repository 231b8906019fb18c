//! Lab 3A: a key-value service on Raft, in which every call takes effect exactly once.

use std::time::Duration;

use super::common::ELECTION_TIMEOUT;
use super::kv_scenario::{Scenario, check_appends, speed, token};
use crate::harness::{KvClient, KvCluster, KvSetup, Stores};
use crate::rt::{self, sleep};

const FIVE: usize = 5;
const SEVEN: usize = 7;
const MANY_CLIENTS: usize = 5;
const RANDOM_KEY_CLIENTS: usize = 15;

const ONE_KEY_SERVERS: usize = 3;
const ONE_KEY_CLIENTS: usize = 5;
const ONE_KEY_APPENDS: usize = 10;

/// How long `one_partition_3a` keeps trying to reach a state in which the majority has a new leader
/// while the old leader still believes that it leads.
const DEPOSING_MAX: Duration = Duration::from_secs(10);
/// The time for all servers to learn of the highest term after a partition.
const REUNION: Duration = Duration::from_millis(500);
/// How long a call to a minority must stay unanswered.
const NO_PROGRESS: Duration = Duration::from_secs(1);
/// How long a call that was blocked in a minority may take to complete after the partition has
/// healed.
const COMPLETION_MAX: Duration = Duration::from_secs(3);

/// `TestBasic3A`
///
/// Goal: one client's calls are answered, with the right results.
/// Method: [`Scenario::run`].
pub fn basic_3a(stores: Stores) {
    Scenario::new("(3A): one client", 1, FIVE).run(stores);
}

/// `TestSpeed3A`
///
/// Goal: a call completes as soon as its entry is committed, without waiting for a heartbeat.
/// Method: [`speed`].
pub fn speed_3a(stores: Stores) {
    speed(stores, "(3A): ops complete fast enough", None);
}

/// `TestConcurrent3A`
///
/// Goal: as `basic_3a`, for several clients at once.
/// Method: [`Scenario::run`].
pub fn concurrent_3a(stores: Stores) {
    Scenario::new("(3A): many clients", MANY_CLIENTS, FIVE).run(stores);
}

/// `TestUnreliable3A`
///
/// Goal: calls that are repeated because messages were lost take effect once.
/// Method: [`Scenario::run`] on an unreliable network.
pub fn unreliable_3a(stores: Stores) {
    Scenario::new("(3A): unreliable net, many clients", MANY_CLIENTS, FIVE)
        .unreliable()
        .run(stores);
}

/// `TestUnreliableOneKey3A`
///
/// Goal: appends of several clients to one key all arrive, once each.
/// Method: append at the same time on an unreliable network, and look at the value.
pub fn unreliable_one_key_3a(stores: Stores) {
    let cluster = KvCluster::new(
        stores,
        KvSetup {
            name: "(3A): concurrent append to same key, unreliable",
            servers: ONE_KEY_SERVERS,
            reliable: false,
            maxraftstate: None,
        },
    );
    let mut clerk = cluster.make_client(0, 0..ONE_KEY_SERVERS);
    clerk.put("k", "");
    rt::scope(|scope| {
        for client in 0..ONE_KEY_CLIENTS {
            let mut clerk = cluster.make_client(client, 0..ONE_KEY_SERVERS);
            scope.spawn(move || {
                (0..ONE_KEY_APPENDS).for_each(|i| clerk.append("k", &token(client, i)));
            });
        }
    });
    let expected: Vec<_> = (0..ONE_KEY_CLIENTS).map(|i| (i, ONE_KEY_APPENDS)).collect();
    check_appends(&clerk.get("k"), &expected);
    drop(clerk);
    cluster.end();
}

/// `TestOnePartition3A`
///
/// Goal: a majority serves its clients, a minority serves none, and calls that wait there are
/// answered when the partition heals.
/// Method: partition the leader and one follower from the other servers. A put and a get in that
/// minority must block until the partition heals, and must then complete promptly. The get begins
/// as soon as the majority has acknowledged a put, while the old leader still believes that it
/// leads.
pub fn one_partition_3a(stores: Stores) {
    let cluster = KvCluster::new(
        stores,
        KvSetup {
            name: "(3A): progress in majority",
            servers: FIVE,
            reliable: true,
            maxraftstate: None,
        },
    );
    let [mut in_majority, mut putter, mut getter] = depose_leader(&cluster);

    let (put_done, put_is_done) = rt::channel();
    let (got_done, get_is_done) = rt::channel();
    rt::scope(|scope| {
        let waiting = [putter.ends(), getter.ends()];
        // Heal the partition even if the test panics. The thread scope waits for the calls that are
        // blocked in the minority.
        let heal = OnDrop(|| {
            cluster.connect_all();
            for ends in &waiting {
                cluster.connect_client(ends, 0..FIVE);
            }
        });
        // The threads only borrow their clients, because a client that is dropped deletes its ends.
        scope.spawn(|| {
            getter.get("1");
            got_done.send(()).expect("the test holds the other end");
        });
        in_majority.check("1", "14");

        cluster.next_part("(3A): no progress in minority");
        scope.spawn(|| {
            putter.put("1", "15");
            put_done.send(()).expect("the test holds the other end");
        });
        sleep(NO_PROGRESS);
        for (call, is_done) in [("put", &put_is_done), ("get", &get_is_done)] {
            assert!(is_done.try_recv().is_err(), "a {call} in the minority is done");
        }
        in_majority.check("1", "14");
        in_majority.put("1", "16");
        in_majority.check("1", "16");

        cluster.next_part("(3A): completion after heal");
        drop(heal);
        sleep(ELECTION_TIMEOUT);
        put_is_done.recv_timeout(COMPLETION_MAX).expect("the put did not complete");
        get_is_done.recv_timeout(COMPLETION_MAX).expect("the get did not complete");
    });
    drop((in_majority, putter, getter));
    cluster.make_client(3, 0..FIVE).check("1", "15");
    cluster.end();
}

/// Runs its action when it is dropped.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// Partitions the leader and one follower from the other servers, and waits until the majority has
/// acknowledged a put. Returns three clients: one connected to the majority, and two connected to
/// the minority.
///
/// An old leader that cannot reach a majority may step down before that put is acknowledged. A get
/// could then no longer show whether that leader serves stale reads. In that case this function
/// heals the partition and tries again.
fn depose_leader(cluster: &KvCluster) -> [KvClient<'_>; 3] {
    let mut clients = [0, 1, 2].map(|client| cluster.make_client(client, 0..FIVE));
    let deadline = rt::now() + DEPOSING_MAX;
    loop {
        // Each client opens its session and finds the leader before the partition. Otherwise the
        // test's put would never be appended to a log in the minority, and its get would reach the
        // old leader too late.
        for client in &mut clients {
            cluster.connect_client(&client.ends(), 0..FIVE);
            client.put("1", "13");
        }

        let (majority, minority) = cluster.make_partition();
        cluster.partition(&majority, &minority);
        for (client, other_side) in clients.iter().zip([&minority, &majority, &majority]) {
            let ends = client.ends();
            for &server in other_side {
                cluster.platform.enable(ends[server], false);
            }
        }
        clients[0].put("1", "14");

        let leads =
            |&server: &usize| cluster.peer(server).and_then(|it| it.leading_term()).is_some();
        if minority.iter().any(leads) || rt::now() >= deadline {
            return clients;
        }
        cluster.connect_all();
        sleep(REUNION);
    }
}

/// `TestManyPartitionsOneClient3A`
///
/// Goal: one client is served correctly while servers are cut off from each other.
/// Method: [`Scenario::run`] with partitions.
pub fn many_partitions_one_client_3a(stores: Stores) {
    Scenario::new("(3A): partitions, one client", 1, FIVE).partitions().run(stores);
}

/// `TestManyPartitionsManyClients3A`
///
/// Goal: as `many_partitions_one_client_3a`, for several clients.
/// Method: [`Scenario::run`] with partitions.
pub fn many_partitions_many_clients_3a(stores: Stores) {
    Scenario::new("(3A): partitions, many clients", MANY_CLIENTS, FIVE).partitions().run(stores);
}

/// `TestPersistOneClient3A`
///
/// Goal: acknowledged writes survive the crash of all servers.
/// Method: [`Scenario::run`] with crashes.
pub fn persist_one_client_3a(stores: Stores) {
    Scenario::new("(3A): restarts, one client", 1, FIVE).crash().run(stores);
}

/// `TestPersistConcurrent3A`
///
/// Goal: as `persist_one_client_3a`, for several clients.
/// Method: [`Scenario::run`] with crashes.
pub fn persist_concurrent_3a(stores: Stores) {
    Scenario::new("(3A): restarts, many clients", MANY_CLIENTS, FIVE).crash().run(stores);
}

/// `TestPersistConcurrentUnreliable3A`
///
/// Goal: calls that are repeated after a crash take effect once.
/// Method: [`Scenario::run`] with crashes on an unreliable network.
pub fn persist_concurrent_unreliable_3a(stores: Stores) {
    Scenario::new("(3A): unreliable net, restarts, many clients", MANY_CLIENTS, FIVE)
        .unreliable()
        .crash()
        .run(stores);
}

/// `TestPersistPartition3A`
///
/// Goal: crashes after partitions lose nothing.
/// Method: [`Scenario::run`] with partitions and crashes.
pub fn persist_partition_3a(stores: Stores) {
    Scenario::new("(3A): restarts, partitions, many clients", MANY_CLIENTS, FIVE)
        .crash()
        .partitions()
        .run(stores);
}

/// `TestPersistPartitionUnreliable3A`
///
/// Goal: the service stays correct under partitions, crashes and lost messages at once.
/// Method: [`Scenario::run`] with all three faults.
pub fn persist_partition_unreliable_3a(stores: Stores) {
    Scenario::new("(3A): unreliable net, restarts, partitions, many clients", MANY_CLIENTS, FIVE)
        .unreliable()
        .crash()
        .partitions()
        .run(stores);
}

/// `TestPersistPartitionUnreliableLinearizable3A`
///
/// Goal: the history is linearizable when clients share keys, under partitions, crashes and lost
/// messages.
/// Method: [`Scenario::run`] with all three faults, more clients and more servers.
pub fn persist_partition_unreliable_linearizable_3a(stores: Stores) {
    let name = "(3A): unreliable net, restarts, partitions, random keys, many clients";
    Scenario::new(name, RANDOM_KEY_CLIENTS, SEVEN)
        .unreliable()
        .crash()
        .partitions()
        .random_keys()
        .run(stores);
}

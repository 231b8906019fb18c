//! Lab 2 of 2025: one server with versioned puts, and a lock on it.

use std::thread;
use std::time::{Duration, Instant};

use oarlock_shards::{Error, Lock};

use super::scenario::{keys, race};
use crate::harness::shards::{Client, ROOT, RootKind, ShardCluster};
use crate::harness::{KvSetup, own_process};
use crate::sleep;

const MANY_CLIENTS: usize = 10;

/// Starts a single server, and waits until it leads.
fn server(name: &'static str, reliable: bool) -> ShardCluster {
    let setup = KvSetup { name, servers: 1, reliable, maxraftstate: None };
    let cluster = ShardCluster::new(RootKind::Standalone, setup);
    cluster.leader(ROOT);
    cluster
}

/// `TestReliablePut`: a put takes effect at the key's version, and at no other.
#[test]
fn reliable_put_2() {
    own_process!();
    let cluster = &server("(2): one client and reliable Put", true);
    let mut client = Client::new(cluster);
    assert_eq!(client.put_versioned("k", "a", 0), Ok(()));
    client.check_versioned("k", "a", 1);
    assert_eq!(client.put_versioned("k", "b", 0), Err(Error::WrongVersion));
    assert_eq!(client.put_versioned("y", "b", 1), Err(Error::NoKey));
    client.check_versioned("y", "", 0);
    cluster.end();
}

/// `TestPutConcurrentReliable`: of the clients that put at one version, one wins.
#[test]
fn put_concurrent_reliable_2() {
    own_process!();
    let cluster = &server("(2): many clients racing to put one key", true);
    let keys = keys(1);
    let puts =
        race(cluster, MANY_CLIENTS, &keys, Duration::ZERO, |_| sleep(Duration::from_secs(1)));
    Client::new(cluster).check_puts(&keys, puts);
    cluster.end();
}

/// `TestMemPutManyClientsReliable`, with the 20,000 clients and 10 bytes for each of 2026: the
/// server keeps no state for a client.
///
/// The test measures the state machine and not the heap, which also holds Raft's log. The clients
/// use fifty keys instead of one, so that their puts can share syncs.
#[test]
fn mem_put_many_clients_reliable_2() {
    const KEYS: usize = 50;
    const CLIENTS: usize = 20_000;
    own_process!();
    let cluster = &server("(2): memory use of many put clients", true);
    let before = cluster.state_size(ROOT);
    let value = &cluster.random.text(1000);

    thread::scope(|scope| {
        for key in keys(KEYS) {
            scope.spawn(move || {
                for version in 0..(CLIENTS / KEYS) as u64 {
                    Client::new(cluster).put_uncontended(&key, value, version);
                }
            });
        }
    });
    let grown = cluster.state_size(ROOT) - before;
    assert!(grown <= 10 * CLIENTS, "the state grew by {grown} bytes");
    cluster.end();
}

/// `TestUnreliableNet`: a put whose reply was lost is reported as uncertain, and took effect once.
#[test]
fn unreliable_net_2() {
    own_process!();
    let cluster = &server("(2): one client, unreliable net", false);
    let mut client = Client::new(cluster);
    let mut version = 0;
    let mut was_uncertain = false;

    // The lab makes 100 rounds. About one run in 40,000 loses no reply in those, and needs more.
    while version < 100 || (!was_uncertain && version < 300) {
        let mut put = client.put_versioned("k", "first", version);
        let expected = if put.is_ok() { Ok(()) } else { Err(Error::WrongVersion) };
        assert_ne!(put, Err(Error::WrongVersion), "the first put at {version}");
        while put == Err(Error::UnknownResult) {
            was_uncertain = true;
            put = client.put_versioned("k", "again", version);
        }
        assert_eq!(put, expected);
        version += 1;
        client.check_versioned("k", "first", version);
    }
    assert!(was_uncertain, "no put was reported as uncertain");
    cluster.end();
}

/// For two seconds each client takes the lock, and marks a key while it holds it. No client may
/// ever find the mark of another.
fn contend(name: &'static str, clients: usize, reliable: bool) {
    let cluster = &server(name, reliable);
    let until = Instant::now() + Duration::from_secs(2);
    let contender = || {
        let mut client = Client::new(cluster);
        let lock = Lock::new(b"l");
        while Instant::now() < until {
            lock.acquire(&mut client.clerk, cluster.deadline()).unwrap();
            let (mark, version) = client.get_versioned("l0");
            assert_eq!(mark, "", "two clients hold the lock");
            client.put_uncontended("l0", &client.number.to_string(), version);
            sleep(Duration::from_millis(10));
            client.put_uncontended("l0", "", version + 1);
            lock.release(&mut client.clerk, cluster.deadline()).unwrap();
        }
    };
    thread::scope(|scope| (0..clients).for_each(|_| _ = scope.spawn(contender)));
    cluster.end();
}

/// `TestReliableBasic` and `TestReliableNested` (2026): locks of different names are independent.
#[test]
fn lock_reliable_nested_2() {
    own_process!();
    let cluster = &server("(2): one client, two locks", true);
    let mut client = Client::new(cluster);
    let deadline = cluster.deadline();
    let a = Lock::new(b"a");
    let b = Lock::new(b"b");

    // A capital letter acquires that lock, and a small letter releases it.
    for step in "AaABbaBAaAba".chars() {
        let lock = if step.eq_ignore_ascii_case(&'a') { &a } else { &b };
        if step.is_uppercase() {
            lock.acquire(&mut client.clerk, deadline).unwrap();
        } else {
            lock.release(&mut client.clerk, deadline).unwrap();
        }
    }

    // Each acquisition and each release has raised the version of the lock's key by one.
    assert_eq!(Lock::new(b"a").acquire(&mut client.clerk, deadline), Ok(9));
    assert_eq!(Lock::new(b"b").acquire(&mut client.clerk, deadline), Ok(5));
    cluster.end();
}

/// `TestOneClientReliable`
#[test]
fn lock_one_client_reliable_2() {
    own_process!();
    contend("(2): one lock client", 1, true);
}

/// `TestManyClientsReliable`
#[test]
fn lock_many_clients_reliable_2() {
    own_process!();
    contend("(2): many lock clients", MANY_CLIENTS, true);
}

/// `TestOneClientUnreliable`
#[test]
fn lock_one_client_unreliable_2() {
    own_process!();
    contend("(2): one lock client, unreliable net", 1, false);
}

/// `TestManyClientsUnreliable`
#[test]
fn lock_many_clients_unreliable_2() {
    own_process!();
    contend("(2): many lock clients, unreliable net", MANY_CLIENTS, false);
}

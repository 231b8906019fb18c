//! Lab 2 of 2025: one server with versioned puts, and a lock on it.

use std::assert_matches;
use std::time::Duration;

use stats_alloc::INSTRUMENTED_SYSTEM;

use crate::harness::{Versioned, VersionedCluster};
use crate::rt::current::unrecorded;
use crate::rt::{self, Instant, sleep};
use crate::versioned::PutError;

const MANY_CLIENTS: usize = 10;

/// `TestReliablePut`: a put takes effect at the key's version, and at no other.
pub fn reliable_put_2(versioned: Versioned) {
    let cluster = VersionedCluster::new(versioned, "(2): one client and reliable Put", true);
    let mut client = cluster.make_client();
    assert_eq!(client.put("k", "a", 0), Ok(()), "a put at version 0 creates the key");
    assert_eq!(client.get("k"), Some(("a".to_owned(), 1)), "a new key has version 1");
    assert_eq!(client.put("k", "b", 0), Err(PutError::Version), "a put at an old version");
    assert_eq!(
        client.put("y", "b", 1),
        Err(PutError::NoKey),
        "a put at version 1 of a missing key"
    );
    assert_eq!(client.get("y"), None, "a get of a missing key");
    assert_eq!(client.put("y", "", 0), Ok(()), "a put of an empty value");
    assert_eq!(client.get("y"), Some((String::new(), 1)), "an empty value is not a missing key");
    cluster.end();
}

/// `TestPutConcurrentReliable`: of the clients that put at one version, one wins.
pub fn put_concurrent_reliable_2(versioned: Versioned) {
    let cluster = VersionedCluster::new(versioned, "(2): many clients racing to put one key", true);
    let until = Instant::now() + Duration::from_secs(1);
    // Returns how many of the client's puts took effect, and how many may have.
    let race = |number: usize| {
        let mut client = cluster.make_client();
        let mut version = 0;
        let mut certain = 0;
        let mut unknown = 0;
        while Instant::now() < until {
            match client.put("k", &format!("client {number} at {version}"), version) {
                Ok(()) => certain += 1,
                Err(PutError::Maybe) => unknown += 1,
                Err(error) => assert_eq!(error, PutError::Version, "a put that lost the race"),
            }
            (_, version) = client.get("k").unwrap_or_default();
        }
        (certain, unknown)
    };
    let (certain, unknown) = rt::scope(|scope| {
        let clients: Vec<_> =
            (0..MANY_CLIENTS).map(|number| scope.spawn(move || race(number))).collect();
        let counts = clients.into_iter().map(rt::JoinHandle::join);
        counts.fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
    });

    let (_, version) = cluster.make_client().get("k").unwrap_or_default();
    assert!(
        (certain..=certain + unknown).contains(&version),
        "the key has version {version} after {certain} puts that took effect, and {unknown} that may have"
    );
    cluster.end();
}

/// `TestMemPutManyClientsReliable`, with the 20,000 clients and 10 bytes for each of 2026: the
/// server keeps no state for a client.
///
/// The test measures the heap of its process, in which no other test runs meanwhile. The clients use
/// fifty keys instead of one, so that a server with a log can let their puts share syncs.
pub fn mem_put_many_clients_reliable_2(versioned: Versioned) {
    const KEYS: u64 = 50;
    const CLIENTS: u64 = 20_000;
    const BYTES_PER_CLIENT: u64 = 10;
    /// The heap is measured after each round. A log or a buffer may be full at some of those
    /// moments, so the least of several measurements counts.
    const ROUNDS: u64 = 20;
    const MEASURED_ROUNDS: u64 = 4;
    const PUTS_PER_ROUND: u64 = CLIENTS / KEYS / ROUNDS;
    /// Lets a server with a log finish the snapshot that a round has started, which takes memory until it is written.
    const SETTLING_TIME: Duration = Duration::from_millis(100);

    let cluster = &VersionedCluster::new(versioned, "(2): memory use of many put clients", true);
    let value = &cluster.random.text(1000);
    let ends: Vec<_> = (0..KEYS).map(|_| cluster.connect_client()).collect();
    let heap_after = |round: u64| {
        rt::scope(|scope| {
            for (key, &end) in ends.iter().enumerate() {
                scope.spawn(move || {
                    for version in round * PUTS_PER_ROUND..(round + 1) * PUTS_PER_ROUND {
                        let put = cluster.make_clerk(end).put(&format!("k{key}"), value, version);
                        assert_matches!(
                            put,
                            Ok(()) | Err(PutError::Maybe),
                            "Put(k{key}, {version}): {put:?}"
                        );
                    }
                });
            }
        });
        sleep(SETTLING_TIME);
        let heap = INSTRUMENTED_SYSTEM.stats();
        heap.bytes_allocated.saturating_sub(heap.bytes_deallocated) as u64
    };

    let heaps: Vec<u64> = unrecorded(|| (0..ROUNDS + MEASURED_ROUNDS).map(heap_after).collect());
    let least = |heaps: &[u64]| heaps.iter().copied().min().unwrap_or(0);
    let before = least(&heaps[..MEASURED_ROUNDS as usize]);
    assert!(before > 0, "the heap is not measured: declare the tests with `versioned_tests!`");
    let grown = least(&heaps[ROUNDS as usize..]).saturating_sub(before);
    assert!(
        grown <= BYTES_PER_CLIENT * CLIENTS,
        "the heap grew by {grown} bytes for {CLIENTS} clients: the server must keep nothing for a client"
    );
    cluster.end();
}

/// `TestUnreliableNet`: a put whose reply was lost is reported as uncertain, and took effect once.
pub fn unreliable_net_2(versioned: Versioned) {
    let cluster = VersionedCluster::new(versioned, "(2): one client, unreliable net", false);
    let mut client = cluster.make_client();
    let mut version = 0;
    let mut was_uncertain = false;

    // The lab makes 100 rounds. About one run in 40,000 loses no reply in those, and needs more.
    while version < 100 || (!was_uncertain && version < 300) {
        let mut put = client.put("k", "first", version);
        let expected = if put.is_ok() { Ok(()) } else { Err(PutError::Version) };
        assert!(
            put != Err(PutError::Version),
            "the only put at version {version} is refused: if a repeat finds another version, the \
             first attempt may have taken effect, and the result is `Maybe`"
        );
        while put == Err(PutError::Maybe) {
            was_uncertain = true;
            put = client.put("k", "again", version);
        }
        assert_eq!(put, expected, "the last put at version {version}");
        version += 1;
        assert_eq!(client.get("k"), Some(("first".to_owned(), version)), "Get(\"k\")");
    }
    assert!(was_uncertain, "no put was reported as uncertain");
    cluster.end();
}

/// For two seconds each client takes the lock, and marks a key while it holds it. No client may
/// ever find the mark of another.
fn contend(versioned: Versioned, name: &str, clients: usize, reliable: bool) {
    let cluster = &VersionedCluster::new(versioned, name, reliable);
    let until = Instant::now() + Duration::from_secs(2);
    let contender = move |number: usize| {
        let mut client = cluster.make_client();
        let mut lock = cluster.make_lock("l");
        while Instant::now() < until {
            lock.acquire();
            let (mark, version) = client.get("l0").unwrap_or_default();
            assert!(mark.is_empty(), "two clients hold the lock: {mark} and {number}");
            let put = client.put("l0", &number.to_string(), version);
            assert!(
                put != Err(PutError::Version),
                "two clients hold the lock: {number} and another"
            );
            sleep(Duration::from_millis(10));
            client.put_uncontended("l0", "", version + 1);
            lock.release();
        }
    };
    rt::scope(|scope| (0..clients).for_each(|number| _ = scope.spawn(move || contender(number))));
    cluster.end();
}

/// `TestReliableBasic` and `TestReliableNested` (2026): locks of different names are independent.
pub fn lock_reliable_nested_2(versioned: Versioned) {
    let cluster = VersionedCluster::new(versioned, "(2): one client, two locks", true);
    let mut a = cluster.make_lock("a");
    let mut b = cluster.make_lock("b");

    // A capital letter acquires that lock, and a small letter releases it.
    for step in "AaABbaBAaAba".chars() {
        let lock = if step.eq_ignore_ascii_case(&'a') { &mut a } else { &mut b };
        if step.is_uppercase() { lock.acquire() } else { lock.release() }
    }

    // Both are free for other contenders, and their state is on the server.
    let mut client = cluster.make_clerk(cluster.connect_client());
    for name in ["a", "b"] {
        cluster.make_lock(name).acquire();
        assert!(
            client.get(name).is_some(),
            "the lock {name:?} is held, but the server has no such key"
        );
    }
    cluster.end();
}

/// `TestOneClientReliable`
pub fn lock_one_client_reliable_2(versioned: Versioned) {
    contend(versioned, "(2): one lock client", 1, true);
}

/// `TestManyClientsReliable`
pub fn lock_many_clients_reliable_2(versioned: Versioned) {
    contend(versioned, "(2): many lock clients", MANY_CLIENTS, true);
}

/// `TestOneClientUnreliable`
pub fn lock_one_client_unreliable_2(versioned: Versioned) {
    contend(versioned, "(2): one lock client, unreliable net", 1, false);
}

/// `TestManyClientsUnreliable`
pub fn lock_many_clients_unreliable_2(versioned: Versioned) {
    contend(versioned, "(2): many lock clients, unreliable net", MANY_CLIENTS, false);
}

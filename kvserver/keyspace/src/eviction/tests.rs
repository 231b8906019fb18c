//! Tests of which keys the leader chooses to evict, and of the effect of its log entry if the state has changed since
//! that choice.

use std::ops::Range;

use super::Chooser;
use crate::collection::tests::TestStore;
use crate::key::SLOTS;
use crate::{Level, Sharding};

/// The length of a key of [`each`] with the value `value`.
const KEY_BYTES: usize = 10;

fn store_with(policy: &str) -> TestStore {
    let mut store = TestStore::new();
    store.keyspace.clock.term = 1;
    store.check(&format!("CONFIG SET maxmemory-policy {policy}"));
    store
}

/// Sends `command` with each of the `keys` in place of its `?`, and counts the replies of 1.
fn each(store: &mut TestStore, keys: Range<usize>, command: &str) -> usize {
    let replies = keys.map(|nth| {
        store.keyspace.fit_usage();
        store.send(&command.replace('?', &(10_000 + nth).to_string()))
    });
    replies.filter(|reply| reply == ":1").count()
}

fn limit_to(store: &mut TestStore, key_count: usize) {
    store.check(&format!("CONFIG SET maxmemory {}", key_count * KEY_BYTES));
}

fn settle(store: &mut TestStore) -> u64 {
    let mut chooser = Chooser::default();
    let entries =
        (0..100).map_while(|_| chooser.choose(&store.keyspace).map(|it| store.keyspace.evict(&it)));
    entries.sum()
}

#[test]
fn each_policy_evicts_keys_in_its_own_order() {
    for (policy, doomed) in [
        ("allkeys-lru", 1000..2000),
        ("volatile-lru", 1000..2000),
        ("allkeys-lfu", 2000..3000),
        ("volatile-lfu", 2000..3000),
        ("volatile-ttl", 0..1000),
    ] {
        let mut store = store_with(policy);
        each(&mut store, 0..2000, "SET ? value EX ?");
        for keys in [0..2000, 1000..2000, 0..1000] {
            each(&mut store, keys, "GET ?");
        }
        // The key usage table doubles in size here.
        each(&mut store, 2000..3000, "SET ? value EX ?");

        limit_to(&mut store, 2700);
        assert_eq!(settle(&mut store), 311, "{policy}");
        let left = each(&mut store, doomed, "EXISTS ?");
        assert!(left < 720, "{policy} has left {left}");
    }
}

#[test]
fn a_volatile_policy_evicts_the_few_keys_with_an_expiry_and_then_refuses_writes() {
    let mut store = store_with("volatile-random");
    each(&mut store, 0..2000, "SET ? value");
    store.check(
        "SET cache value EX 9; HSETEX hash EX 9 FIELDS 1 a 1; CONFIG SET notify-keyspace-events Ee",
    );
    limit_to(&mut store, 1999);

    let choice = Chooser::default().choose(&store.keyspace).unwrap();
    store.check("SET later value EX 9");
    assert_eq!(store.keyspace.evict(&choice), 1);
    assert_eq!(store.messages(), ["__keyevent@0__:evicted cache"]);
    assert!(store.send("SET more value").starts_with("-OOM"));
    assert_eq!(settle(&mut store), 1);
    store.check(
        "DBSIZE; CONFIG SET maxmemory-policy allkeys-random; SET more value => :2001 +OK +OK",
    );
}

#[test]
fn an_outdated_eviction_entry_evicts_no_key() {
    for (key_count, change) in [
        (50, "CONFIG SET maxmemory-policy noeviction"),
        (50, "CONFIG SET maxmemory 1mb"),
        (50, "PERSIST ?"),
        (95, "EXPIRE ? 99"),
    ] {
        let mut store = store_with("volatile-lru");
        each(&mut store, 0..100, "SET ? value EX 9");
        limit_to(&mut store, key_count);
        let choice = Chooser::default().choose(&store.keyspace).unwrap();
        each(&mut store, 0..100, change);
        assert_eq!(store.keyspace.evict(&choice), 0, "{change}");
    }
}

#[test]
fn a_key_written_after_it_was_chosen_is_evicted_far_above_the_limit_unless_migrating() {
    let mut store = store_with("allkeys-lru");
    limit_to(&mut store, 10);
    each(&mut store, 0..100, "RPUSH list ?");
    let choice = Chooser::default().choose(&store.keyspace).unwrap();
    store.check("RPUSH list more");

    let foreign_slots = std::iter::once(0..SLOTS).collect();
    store.keyspace.set_sharding(Sharding { foreign_slots, ..Sharding::default() });
    assert_eq!(store.keyspace.evict(&choice), 0);
    store.keyspace.set_sharding(Sharding::default());
    assert_eq!(store.keyspace.evict(&choice), 1);
}

#[test]
fn unfreed_chunks_of_an_evicted_collection_do_not_cause_more_evictions() {
    let mut store = store_with("allkeys-lru");
    each(&mut store, 0..50, &format!("RPUSH list {}", "x".repeat(5000)));
    each(&mut store, 0..100, "SET ? value");
    limit_to(&mut store, 200);
    assert_eq!(settle(&mut store), 1);
    store.check("DBSIZE => :100");
}

#[test]
fn level_two_has_no_policy_that_evicts() {
    let reply = TestStore::at(Level::TWO).send("CONFIG SET maxmemory-policy allkeys-lru");
    assert!(
        reply.ends_with("noeviction. Oarlock evicts no key; give keys an expiry instead"),
        "{reply}"
    );
}

#[test]
#[ignore = "exhaustive"]
fn writes_that_outrun_eviction_are_refused_until_it_has_caught_up() {
    let mut store = store_with("allkeys-lru");
    limit_to(&mut store, 100);

    // One entry has room for few of these keys.
    let prefix = "x".repeat(60_000);
    let mut chooser = Chooser::default();
    for round in 0..2 {
        each(&mut store, 0..600, &format!("SET {prefix}{round}? v"));
        let choice = chooser.choose(&store.keyspace).unwrap();
        store.keyspace.evict(&choice);
        assert_eq!(store.send(&format!("SET k{round} v")).starts_with("-OOM"), round == 1);
    }
    settle(&mut store);
    store.check("SET k v");
}

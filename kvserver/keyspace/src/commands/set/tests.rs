//! Tests of the commands on sets. They list commands together with their expected replies.

use std::collections::BTreeSet;

use crate::collection::tests::TestStore;
use crate::operation::Protocol;

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

/// The members in a reply that has only byte strings.
fn members_of(reply: &str) -> Vec<String> {
    reply.split(' ').filter(|word| !word.starts_with(['*', '$'])).map(str::to_owned).collect()
}

#[test]
fn a_set_has_no_duplicate_members() {
    check(
        "SADD k b a b; SADD k a; SCARD k; SMEMBERS k => :2 :0 :2 *2 $1 b $1 a
         SISMEMBER k a; SMISMEMBER k x b; SMISMEMBER j x => :1 *2 :0 :1 *1 :0
         SMOVE k k a; SMOVE k j x; SMOVE k j a; SMEMBERS j => :1 :0 :1 *1 $1 a
         SET s v; SMOVE k s b; SCARD k => +OK -WRONGTYPE Operation against a key holding the wrong kind of value :1
         SMOVE none s b; SREM k b x; EXISTS k => :0 :1 :0",
    );
}

#[test]
fn a_small_set_of_integers_is_listed_sorted() {
    let mut store = TestStore::new();
    let numbers: Vec<String> = (-256..256).map(|number| number.to_string()).collect();
    store.call(["SADD", "k"].into_iter().chain(numbers.iter().rev().map(String::as_str)));

    assert_eq!(members_of(&store.send("SSCAN k 0 COUNT 1"))[1..], numbers);
    for command in ["SMEMBERS k", "SUNION j k", "SINTER k k", "SDIFF k j", "SPOP k 512"] {
        assert_eq!(members_of(&store.send(command)), numbers, "{command}");
    }
    store.check("EXISTS k; SADD k 2 01 1; SMEMBERS k => :0 :3 *3 $1 2 $2 01 $1 1");
}

#[test]
fn sets_are_combined_and_a_result_replaces_any_key() {
    check(
        "SADD a 1 2 3; SADD b 2 3 4 5; SADD c 3; SINTER a b; SINTER a none => :3 :4 :1 *2 $1 2 $1 3 *0
         SDIFF a b; SDIFF a none c; SDIFF none a; SDIFF a a => *1 $1 1 *2 $1 1 $1 2 *0 *0
         SINTERCARD 2 a b; SINTERCARD 2 a b LIMIT 1; SINTERCARD 3 a b => :2 :1 -ERR Number of keys can't be greater than number of args
         SET s v EX 9; SINTER none s => +OK -WRONGTYPE Operation against a key holding the wrong kind of value
         SUNIONSTORE s a b; TTL s; SDIFFSTORE s s a; SMEMBERS s => :5 :-1 :2 *2 $1 4 $1 5
         SINTERSTORE s s a; EXISTS s => :0 :0",
    );
}

#[test]
fn pops_and_a_scan_return_each_member_of_a_large_set_once() {
    let mut store = TestStore::new();
    let members: BTreeSet<String> = (0..1000).map(|number| format!("m{number}")).collect();
    store.call(["SADD", "k"].into_iter().chain(members.iter().map(String::as_str)));

    let mut scanned = Vec::new();
    let mut cursor = "0".to_owned();
    while scanned.is_empty() || cursor != "0" {
        let mut page = members_of(&store.send(&format!("SSCAN k {cursor} COUNT 99")));
        cursor = page.remove(0);
        scanned.extend(page);
    }
    let popped = (0..4).flat_map(|_| members_of(&store.send("SPOP k 300"))).collect();

    for mut found in [scanned, popped] {
        found.sort();
        assert!(found.iter().eq(&members));
    }
    store.check("SPOP k; SPOP k 1 => $-1 *0");
}

#[test]
fn random_members_repeat_only_for_a_negative_count() {
    let mut store = TestStore::new();
    store.check("SADD k a b c d");
    let mut distinct = |command| {
        let members = members_of(&store.send(command));
        (members.len(), BTreeSet::from_iter(members).len())
    };
    assert_eq!(distinct("SRANDMEMBER k 3"), (3, 3));
    assert_eq!(distinct("SRANDMEMBER k 9"), (4, 4));
    assert_eq!(distinct("SRANDMEMBER k -99"), (99, 4));
}

#[test]
fn resp3_has_a_type_for_sets() {
    let mut store = TestStore::new();
    store.protocol = Protocol::Resp3;
    store.check(
        "SADD k a; SUNION k; SRANDMEMBER k 1; SPOP k 1; SMEMBERS k => :1 ~1 $1 a *1 $1 a ~1 $1 a ~0",
    );
}

#[test]
fn keyspace_notifications_match_redis() {
    let mut store = TestStore::new();
    store.check("CONFIG SET notify-keyspace-events KA; SADD k a; SADD k a; SMOVE k j a");
    store.check("SINTERSTORE k j; SDIFFSTORE k j j; SPOP j 0; SPOP j");
    let events =
        ["k sadd", "k srem", "k del", "j sadd", "k sinterstore", "k del", "j spop", "j del"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@0__:{event}")));
}

//! Tests of the commands that inspect keys of any type.

use std::assert_matches;

use crate::collection::tests::TestStore;
use crate::keyspace::Keyspace;
use crate::operation::{Op, Protocol};
use crate::typed_scan_of;

#[test]
fn scan_filters_by_its_last_type_option() {
    TestStore::new().check(
        "SET s v; RPUSH l a; HSET h a 1; SADD t a; SCAN 0 TYPE string => +OK :1 :1 :1 *2 $1 0 *1 $1 s
         SCAN 0 TYPE Hash; SCAN 0 TYPE none TYPE set => *2 $1 0 *1 $1 h *2 $1 0 *1 $1 t
         SCAN 0 TYPE list MATCH s; SCAN 0 TYPE list TYPE none => *2 $1 0 *0 *2 $1 0 *0",
    );
}

#[test]
fn only_a_scan_with_the_type_option_has_a_typed_operation() {
    let typed = |line: &str| {
        let words = line.split(' ').map(Into::into).collect();
        typed_scan_of(&Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words })
    };
    assert_matches!(typed("SCAN 7 TYPE hash"), Some(Op::ScanKind { cursor: 7, .. }));
    assert_eq!(typed("SCAN 7 MATCH type"), None);
}

#[test]
fn a_scan_for_another_type_than_strings_finds_nothing_at_level_one() {
    let mut store = TestStore::new();
    store.keyspace = Keyspace::default();
    store.check("SET s v; SCAN 0 TYPE hash TYPE string => +OK *2 $1 0 *0");
}

#[test]
fn the_encoding_of_a_collection_changes_as_it_grows() {
    let long = "x".repeat(5000);
    TestStore::new().check(&format!(
        "RPUSH l a; OBJECT ENCODING l; RPUSH l {long}; OBJECT ENCODING l => :1 $8 listpack :2 $9 quicklist
         HSET h a 1; OBJECT ENCODING h; HSET h b {long}; OBJECT ENCODING h => :1 $8 listpack :1 $9 hashtable
         SADD s 1; OBJECT ENCODING s; SADD s a; OBJECT ENCODING s => :1 $6 intset :1 $8 listpack
         SADD s {long}; OBJECT ENCODING s => :1 $9 hashtable"
    ));
}

#[test]
fn the_memory_of_a_collection_is_estimated_from_some_of_its_chunks() {
    let mut store = TestStore::new();
    store.check("SET key value; MEMORY USAGE key; MEMORY USAGE none => +OK :8 $-1");
    store.check("MEMORY USAGE key SAMPLES -1 => -ERR syntax error");

    let element = "x".repeat(1000);
    store.call(["RPUSH", "list"].into_iter().chain([element.as_str(); 1000]));
    for (command, bounds) in [
        ("MEMORY USAGE list", 950_000..1_050_000),
        ("MEMORY USAGE list SAMPLES 0", 1_000_000..1_020_000),
    ] {
        let bytes: usize = store.send(command)[1..].parse().unwrap();
        assert!(bounds.contains(&bytes), "{command}: {bytes}");
    }
}

#[test]
fn a_collection_that_is_too_large_to_copy_can_be_renamed_within_its_slot() {
    let mut store = TestStore::new();
    let element = "x".repeat(4 << 20);
    (0..33).for_each(|_| _ = store.call(["RPUSH", "k", &element]));
    store.check(
        "RENAME k j => -ERR one command may copy 134217728 bytes, and the collection is too large; nothing was done. RENAME copies nothing if both names have the same {tag}
         RENAME k {k}j; LLEN {k}j => +OK :33",
    );
}

//! Tests of generic key commands such as `DEL` and `COPY` on large collections, and of the memory and work that these
//! need.

use super::TestStore;
use crate::snapshot::tests::encode;

/// Pushes the ids `job:0000000`, `job:0000001`, … to the list `key`.
fn fill(store: &mut TestStore, key: &str, len: usize) {
    let ids = (0..len).map(|number| format!("job:{number:07}"));
    assert_eq!(store.call(["RPUSH".into(), key.into()].into_iter().chain(ids)), format!(":{len}"));
}

fn with_list(len: usize) -> TestStore {
    let mut store = TestStore::new();
    fill(&mut store, "k", len);
    store
}

#[test]
fn every_way_of_deleting_or_replacing_a_key_frees_its_chunks() {
    let ways = [
        "DEL k",
        "SET k v",
        "MSET k v",
        "SET j v; RENAME j k",
        "RPUSH j v; COPY j k REPLACE",
        "EXPIRE k -1",
        "PEXPIRE k 5; 6",
        "LTRIM k 1 0",
        "FLUSHDB",
        "DEL k; FLUSHALL",
        "SET j v; BITOP NOT k j",
    ];
    for (way, restarts) in ways.into_iter().flat_map(|way| [(way, false), (way, true)]) {
        let mut store = with_list(2000);
        if restarts {
            store.restart();
            store.keyspace.tree.set_counting(false);
        }
        store.check(way);
        assert_eq!(store.chunk_count(), 0, "{way}");
    }
}

#[test]
fn a_list_that_has_expired_but_was_not_swept_is_replaced_whole() {
    let mut store = with_list(2000);
    store.send("PEXPIRE k 5");
    store.keyspace.clock.micros += 6000;
    store.check("RPUSH k new; TTL k => :1 :-1");
    assert_eq!(store.chunk_count(), 0);
}

#[test]
fn copying_renaming_or_moving_a_collection_keeps_its_elements_and_expiry() {
    let moves = [
        ("RENAME k {k}2", 0, "{k}2"),
        ("RENAME k j", 0, "j"),
        ("COPY k j; DEL k", 0, "j"),
        ("COPY k {k}2; LTRIM k 0 0", 0, "{k}2"),
        ("MOVE k 3", 3, "k"),
        ("SWAPDB 0 3", 3, "k"),
    ];
    for (commands, db, key) in moves {
        let mut store = with_list(2000);
        store.check(&format!("EXPIRE k 70; {commands}"));
        store.db = db;
        store.check(&format!(
            "TYPE {key}; TTL {key}; LLEN {key}; LPOS {key} job:0001999 => +list :70 :2000 :1999"
        ));
    }
}

#[test]
fn a_deleted_collection_is_freed_incrementally_and_schedules_the_next_sweep() {
    let mut store = with_list(100_000);
    let chunks = store.chunk_count();
    assert_eq!(store.send("DEL k"), ":1");
    assert_eq!(store.chunk_count(), chunks);

    store.keyspace.sweep(100);
    store.restart();
    assert!((chunks - 100..chunks - 90).contains(&store.chunk_count()));
    assert_eq!(store.keyspace.timing().next_deadline, Some(0));

    store.keyspace.sweep(1000);
    assert_eq!(store.chunk_count(), 0);
    assert_eq!(store.keyspace.timing().next_deadline, None);
}

#[test]
fn repeatedly_replacing_a_collection_leaves_a_bounded_amount_of_garbage() {
    let mut store = with_list(20_000);
    let chunks = store.chunk_count();
    for _ in 0..30 {
        assert_eq!(store.send("COPY k j REPLACE"), ":1");
    }
    assert!(store.chunk_count() < 5 * chunks, "{} of {chunks}", store.chunk_count());
}

#[test]
fn deleting_a_collection_keeps_the_chunks_of_another_with_the_same_positions() {
    let mut store = with_list(2000);
    store.keyspace.last_collection_number += (1 << 22) - 1;
    fill(&mut store, "{k}2", 3000);
    store.check(
        "COPY {k}2 j; DEL k; 0; LPOS {k}2 job:0002999; LPOS j job:0002999 => :1 :1 :2999 :2999",
    );
}

#[test]
fn a_list_has_about_one_byte_of_overhead_per_element() {
    const LEN: usize = 100_000;
    let snapshot_bytes = encode(&with_list(LEN).keyspace).len();
    assert!(snapshot_bytes < LEN * 25 / 2, "{snapshot_bytes}");
}

#[test]
fn chunks_count_for_maxmemory() {
    with_list(20_000).check(
        "CONFIG SET maxmemory 100kb; RPUSH k more => +OK -OOM command not allowed when used memory > 'maxmemory'.
         LTRIM k 0 99; RPUSH k more => +OK :101",
    );
}

#[test]
fn a_string_command_refuses_a_collection_and_changes_nothing() {
    let mut store = with_list(3);
    let commands = "GET k; GETDEL k; GETEX k EX 5; GETSET k v; SET k v GET; SET k v IFNE x; \
        DELIFEQ k v; APPEND k v; STRLEN k; GETRANGE k 1 0; SETRANGE k 0 v; INCR k; INCRBYFLOAT k 1; \
        GETBIT k 0; SETBIT k 0 1; BITCOUNT k; BITPOS k 1; BITOP OR j k; BITFIELD k SET u8 0 1";
    for command in commands.split(';') {
        assert!(store.send(command).starts_with("-WRONGTYPE Operation against"), "{command}");
    }
    store.check("MGET k; SETNX k v; MSETNX k v; EXISTS k; LLEN k; TTL k => *1 $-1 :0 :0 :1 :3 :-1");
}

#[cfg(feature = "scripts")]
#[test]
fn a_script_keeps_one_version_of_each_chunk_and_is_rolled_back_whole() {
    let mut store = with_list(2000);
    let rotate = "for i = 1, 36000 do redis.call('rpoplpush', 'k', 'k') end";
    assert_eq!(store.call(["EVAL", &format!("{rotate} return 1"), "0"]), ":1");

    let before = encode(&store.keyspace);
    let endless = "redis.call('copy', 'k', 'j') redis.call('lpop', 'k', 700) redis.call('del', 'k') \
        return string.rep('x', 2e9)";
    assert!(store.call(["EVAL_RO", endless, "0"]).starts_with('-'));
    assert!(store.call(["EVAL", endless, "0"]).contains("nothing was done"));
    store.check("SCRIPT FLUSH; EXISTS j; LLEN k; LINDEX k 0 => +OK :0 :2000 $11 job:0000000");
    assert!(encode(&store.keyspace).len() < before.len());
}

#[test]
fn updating_one_field_of_a_large_hash_adds_only_one_small_leaf_to_the_next_snapshot() {
    let mut store = TestStore::new();
    let fields = (0..5000).flat_map(|number| [format!("field:{number}"), "x".repeat(30)]);
    store.call(["hset".to_owned(), "h".to_owned()].into_iter().chain(fields));

    for number in (0..5000).step_by(500) {
        store.restart();
        assert_eq!(store.send(&format!("hset h field:{number} {}", "y".repeat(30))), ":0");
        let bytes = store.keyspace.tree.unsaved_bytes();
        assert!(bytes < 1800, "field {number} takes {bytes} bytes");
    }
}

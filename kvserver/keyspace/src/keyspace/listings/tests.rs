//! Tests of absolute deadlines.

use std::collections::BTreeMap;

use crate::collection::tests::TestStore;
use crate::key::{ABSOLUTE_DEADLINES, DEADLINES, FIELD_DEADLINES, SLOTS};
use crate::{Level, MovingRecord, MovingValue};

const BEGIN_MILLIS: i64 = 1_800_000_000_000;

fn store_at(level: Level) -> TestStore {
    let mut store = TestStore::at(level);
    store.keyspace.clock.micros = 5_000_000;
    store.keyspace.clock.unix_offset = 1000 * BEGIN_MILLIS - store.keyspace.clock.micros;
    store
}

/// Simulates an outage: restarts the store, and advances Unix time but not the replicated clock.
fn pass_outage(store: &mut TestStore, millis: i64) {
    store.restart();
    store.keyspace.clock.unix_offset += 1000 * millis;
}

fn listed_counts(store: &TestStore) -> [u64; 3] {
    [DEADLINES, FIELD_DEADLINES, ABSOLUTE_DEADLINES]
        .map(|space| store.keyspace.tree.totals()[space].records)
}

#[test]
fn an_outage_counts_towards_absolute_expiry_times_but_not_towards_ttls() {
    for (level, left) in [(Level::THREE, ":10000"), (Level::FOUR, ":-2")] {
        let mut store = store_at(level);
        let end = BEGIN_MILLIS + 10_000;
        store.check(&format!(
            "SET token 1 PXAT {end}; INCR token; RENAME token code; SET lock 1 PX 10000"
        ));
        pass_outage(&mut store, 10_001);
        store.check(&format!("PTTL code; PTTL lock => {left} :10000"));
    }
}

#[test]
fn a_sweep_removes_a_key_at_its_absolute_time() {
    let mut store = store_at(Level::FOUR);
    let end = BEGIN_MILLIS + 10_000;
    store.check(&format!(
        "CONFIG SET notify-keyspace-events Ex; RPUSH a 1; PEXPIREAT a {end}; SET b 1 PXAT {end}"
    ));
    store.check(&format!("PEXPIRE b 9000 GT; PEXPIRE b 11000 GT; PEXPIRETIME a => :0 :1 :{end}"));
    assert_eq!(store.keyspace.next_listed_deadline(), Some(15_000));

    pass_outage(&mut store, 9000);
    store.check("999; DBSIZE; 5; DBSIZE => :2 :1");
    assert_eq!(store.messages(), ["__keyevent@0__:expired a"]);
    assert_eq!(listed_counts(&store), [1, 0, 0]);
}

#[test]
fn flushing_one_database_removes_its_keys_from_the_expiry_indexes() {
    let mut store = store_at(Level::FOUR);
    let set = format!("SET a 1 PXAT {}; HSETEX h PX 9000 FIELDS 1 f 1", BEGIN_MILLIS + 10_000);
    store.check(&set);
    store.db = 1;
    store.check(&format!("{set}; FLUSHDB; 1; 1"));
    assert_eq!(listed_counts(&store), [1, 1, 1]);
}

#[test]
fn absolute_expiry_times_survive_migration_to_a_group_with_a_different_clock() {
    let mut old = store_at(Level::FOUR);
    let end = BEGIN_MILLIS + 10_000;
    old.check(&format!(
        "SET a 1 PXAT {end}; HSETEX h PXAT {end} FIELDS 1 f 1; HSETEX h PX 20000 FIELDS 1 g 1"
    ));

    let mut new = store_at(Level::FOUR);
    new.keyspace.clock.micros += 70_000_000;
    new.keyspace.clock.unix_offset -= 70_000_000;
    for (key, MovingValue { kind, bytes, millis_left }) in
        old.keyspace.moving_records(0..SLOTS, None)
    {
        let value =
            MovingValue { kind, bytes: old.keyspace.first_moving_piece(kind, bytes), millis_left };
        new.keyspace.install(
            1,
            MovingRecord { key: key.to_key(), value: Some(value), is_continued: false },
        );
    }
    pass_outage(&mut new, 10_004);
    new.check("1; DBSIZE; HPTTL h FIELDS 2 f g => :1 *2 :-2 :20000");
}

#[test]
fn a_hash_with_both_kinds_of_deadlines_follows_a_model() {
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut store = store_at(Level::FOUR);
        // For each field its deadline, and whether that is absolute. The two clocks begin at 0.
        let mut model: BTreeMap<u32, Option<(i64, bool)>> = BTreeMap::new();
        let mut clocks = [0, 0];

        for _ in 0..200 {
            let field = random.u32(..if seed % 2 == 0 { 4 } else { 300 });
            let millis = random.i64(1..200);
            match random.u32(..8) {
                0 if seed % 4 < 2 => {
                    store.check(&format!("HSET h {field} 1"));
                    model.insert(field, None);
                }
                1 | 2 => {
                    store.check(&format!("HSETEX h PX {millis} FIELDS 1 {field} 1"));
                    model.insert(field, Some((clocks[0] + millis, false)));
                }
                3 | 4 => {
                    let time = clocks[1] + millis;
                    store.check(&format!(
                        "HSETEX h PXAT {} FIELDS 1 {field} 1",
                        BEGIN_MILLIS + time
                    ));
                    model.insert(field, Some((time, true)));
                }
                5 => {
                    pass_outage(&mut store, millis / 4);
                    clocks[1] += millis / 4;
                }
                6 => {
                    store.check(&(millis / 8).to_string());
                    clocks = clocks.map(|clock| clock + millis / 8);
                }
                _ => {
                    store.check(&format!("HDEL h {field}"));
                    model.remove(&field);
                }
            }

            model.retain(|_, it| {
                it.is_none_or(|(time, is_absolute)| time >= clocks[usize::from(is_absolute)])
            });
            let expected = format!(":{} :{}", model.len(), u8::from(!model.is_empty()));
            assert_eq!(
                [store.send("HLEN h"), store.send("EXISTS h")].join(" "),
                expected,
                "seed {seed}"
            );
        }

        store.check("300; 1");
        assert_eq!(listed_counts(&store), [0; 3], "seed {seed}");
    }
}

#[test]
fn a_sweep_removes_as_many_keys_as_its_entry_has_operations() {
    let mut store = store_at(Level::HIGHEST);
    let soon = store.keyspace.clock.unix_millis() + 10;
    for nth in 0..3000 {
        store.send(&format!("SET k{nth} v PXAT {soon}"));
    }
    pass_outage(&mut store, 1000);
    store.keyspace.sweep_listings(9999, 3000);
    assert_eq!(listed_counts(&store), [0; 3]);
}

//! Tests of hash field expiry: against a model, and together with sweeps, scripts, slot migrations and dumps.

use std::collections::{BTreeMap, BTreeSet};

use crate::collection::tests::TestStore;
use crate::key::{FIELD_DEADLINES, SLOTS};
use crate::{Level, MovingRecord, MovingValue, Sharding, rdb};

fn listed_hashes(store: &TestStore) -> u64 {
    store.keyspace.tree.totals()[FIELD_DEADLINES].records
}

/// The fields in a reply, all of which begin with `f`.
fn fields_in(reply: &str) -> Vec<String> {
    let mut fields: Vec<String> =
        reply.split(' ').filter(|it| it.starts_with('f')).map(Into::into).collect();
    fields.sort();
    fields
}

#[test]
fn field_expiry_matches_a_model_whether_or_not_the_hash_is_swept() {
    for seed in 0..12 {
        let mut random = fastrand::Rng::with_seed(seed);
        let field_count = [4, 40, 600][seed as usize % 3];
        let mut store = TestStore::new();
        let mut model: BTreeMap<String, u64> = BTreeMap::new();
        for step in 0..1500 {
            let now = store.keyspace.clock.millis();
            model.retain(|_, deadline| *deadline >= now);
            let field = format!("f{}", random.u64(..field_count));
            let millis = random.u64(1..=field_count);
            let place = format!("seed {seed}, step {step}");

            let left = match model.get(&field) {
                None => -2,
                Some(&u64::MAX) => -1,
                Some(deadline) => (deadline - now).cast_signed(),
            };
            assert_eq!(
                store.send(&format!("HPTTL h FIELDS 1 {field}")),
                format!("*1 :{left}"),
                "{place}"
            );
            assert_eq!(store.send("HLEN h"), format!(":{}", model.len()), "{place}");
            assert_eq!(store.send("EXISTS h") == ":0", model.is_empty(), "{place}");

            match random.u8(..40) {
                0..20 => {
                    store.send(&format!("HSETEX h PX {millis} FIELDS 1 {field} 1"));
                    model.insert(field, now + millis);
                }
                20..22 => {
                    let is_new = store.send(&format!("HSET h {field} 1")) == ":1";
                    assert_eq!(is_new, model.insert(field, u64::MAX).is_none(), "{place}");
                }
                22..24 => {
                    let is_new = store.send(&format!("HINCRBY h {field} 1")) == ":1";
                    assert_eq!(is_new, !model.contains_key(&field), "{place}");
                    model.entry(field).or_insert(u64::MAX);
                }
                24..28 => {
                    let was_there = store.send(&format!("HDEL h {field}")) == ":1";
                    assert_eq!(was_there, model.remove(&field).is_some(), "{place}");
                }
                28 => {
                    store.send(&format!("HGETEX h PERSIST FIELDS 1 {field}"));
                    model.entry(field).and_modify(|deadline| *deadline = u64::MAX);
                }
                29 => {
                    for listing in ["HKEYS h", "HSCAN h 0 COUNT 9999 NOVALUES", "HRANDFIELD h 9999"]
                    {
                        assert!(
                            fields_in(&store.send(listing)).iter().eq(model.keys()),
                            "{place}: {listing}"
                        );
                    }
                    let picked = BTreeSet::from_iter(fields_in(&store.send("HRANDFIELD h 3")));
                    let live = picked.iter().filter(|field| model.contains_key(*field));
                    assert_eq!(live.count(), model.len().min(3), "{place}");
                }
                30 => store.restart(),
                31 => _ = store.send("PEXPIRE h 99999999"),
                32 if seed % 2 == 0 => store.check("0"),
                _ => store.keyspace.clock.micros += 3000,
            }
            assert!(listed_hashes(&store) <= 1, "{place}");
        }
        store.check("1000; 1; 1; 1");
        assert_eq!(listed_hashes(&store), 0, "seed {seed}");
    }
}

#[test]
fn a_hash_is_deleted_when_its_last_field_expires() {
    let mut store = TestStore::new();
    store.db = 5;
    store.check(
        "CONFIG SET notify-keyspace-events KA
         HSETEX h PX 10 FIELDS 2 a 1 b 2; HPEXPIRE h 20 GT FIELDS 2 b c => :1 *2 :1 :-2
         10; HLEN h; 1; HLEN h => :2 :1",
    );
    assert_eq!(store.keyspace.timing().next_deadline, Some(20));
    store.check("10; DBSIZE => :0");

    let events = ["hset", "hexpire", "hexpire", "hexpired", "hexpired", "del"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@5__:h {event}")));
    assert_eq!(store.keyspace.timing().next_deadline, None);
}

#[test]
fn field_deadlines_move_with_their_hash_and_do_not_affect_a_new_key_of_its_name() {
    let mut store = TestStore::new();
    store.check(
        "HSETEX h PX 10 FIELDS 1 a 1; COPY h copy; COPY h other DB 1; RENAME h renamed; HSET h a 1
         11; DBSIZE; HLEN h => :1 :1
         COPY h kept DB 1; HSETEX h PX 10 FIELDS 1 a 1; HSETEX far EX 99 FIELDS 1 a 1; FLUSHDB; HSET h a 1
         11; HLEN h => :1
         HSETEX h PX 99 FIELDS 1 a 1; PEXPIRE h 5; 6",
    );
    assert_eq!(listed_hashes(&store), 0);
    store.check("HSETEX h PX 99 FIELDS 1 a 1; FLUSHALL");
    assert_eq!(listed_hashes(&store), 0);
}

#[cfg(feature = "scripts")]
#[test]
fn field_expiry_set_by_a_script_is_indexed_once_and_undone_by_a_rollback() {
    let mut store = TestStore::new();
    store.check("CONFIG SET script-max-steps 1000000; HSET h a 1");
    let renewals = "for n = 1, 5 do redis.call('hpexpire', 'h', n * ARGV[1], 'fields', 1, 'a') end";
    store.call(["EVAL", renewals, "0", "10"]);
    assert_eq!(listed_hashes(&store), 1);

    store.call(["EVAL", &format!("{renewals} while true do end"), "0", "1000"]);
    store.check("HPTTL h FIELDS 1 a; 51; DBSIZE => *1 :50 :0");
}

fn large_hash(field_count: usize) -> TestStore {
    let mut store = TestStore::new();
    let fields: Vec<_> = (0..field_count).map(|nth| format!("f{nth} v")).collect();
    store.check(&format!(
        "5000; HSET h stays v; HSETEX h PX 100 FIELDS {field_count} {}",
        fields.join(" ")
    ));
    store
}

#[test]
fn expired_fields_are_hidden_at_once_and_removed_incrementally() {
    let mut store = large_hash(3000);
    store.keyspace.clock.micros += 101_000;
    store.check("HLEN h; HRANDFIELD h => :1 $5 stays");

    let mut slices = Vec::new();
    while store.keyspace.has_unswept_keys() {
        slices.push(store.keyspace.sweep_fields(9));
    }
    assert!(slices.iter().sum::<usize>() == 3000 && slices.len() > 3, "{slices:?}");
    store.check_chunks();
    assert_eq!(store.chunk_count(), 0);
}

#[test]
fn fields_keep_their_ttl_when_migrated_to_a_group_with_a_different_clock() {
    let old = large_hash(200).keyspace;
    for clock_millis in [0, 900_000] {
        let mut new = TestStore::new();
        new.check(&clock_millis.to_string());
        new.keyspace.skip_collection_numbers(old.last_collection_number());
        for (key, MovingValue { kind, bytes, millis_left }) in old.moving_records(0..SLOTS, None) {
            let value =
                Some(MovingValue { kind, bytes: old.first_moving_piece(kind, bytes), millis_left });
            new.keyspace.install(1, MovingRecord { key: key.to_key(), value, is_continued: false });
        }
        new.check("HPEXPIRE h 7 FIELDS 1 f1; HPTTL h FIELDS 2 f0 f1 => *1 :1 *2 :101 :7");

        // While the hash's slot is still being imported, active expiry must not change the hash.
        let foreign_slots = std::iter::once(0..SLOTS).collect();
        new.keyspace.set_sharding(Sharding { foreign_slots, ..Sharding::default() });
        let chunk_count = new.chunk_count();
        new.check("200");
        assert_eq!(new.chunk_count(), chunk_count);
        assert_eq!(new.keyspace.timing().next_deadline, None);
        new.keyspace.set_sharding(Sharding::default());
        new.check("1; 1; HLEN h => :1");
        assert_eq!(new.chunk_count(), 0);
    }
}

#[test]
fn a_dump_includes_field_expiry_times_and_level_two_refuses_to_restore_it() {
    let mut store = large_hash(2);
    store.check("HPEXPIRE h 900 FIELDS 1 f1");
    let payload = rdb::dump(&store.data(), b"h").unwrap().unwrap();
    let restore = [&b"RESTORE"[..], b"copy", b"0", &payload];

    store.check("400");
    assert_eq!(store.call(restore), "+OK");
    store.check("HPTTL copy FIELDS 3 f0 f1 stays => *3 :-2 :500 :-1");
    assert!(TestStore::at(Level::TWO).call(restore).contains("the RDB type 24 is not supported"));
}

//! Tests of the idle index: its results, its invariants and its costs.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::BUILD_LEN;
use crate::budget::Budget;
use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::DATA_COMMANDS;
use crate::commands::stream::groups::{ConsumerGroup, Pending};
use crate::commands::stream::id::StreamId;
use crate::commands::stream::value::{Stream, now_millis};
use crate::commands::waiting::call::{Attempt, Finding, WaitingCall};
use crate::database::Database;
use crate::execute::execute;
use crate::operation::Protocol;

const CLAIM_ONE: &str = "XREADGROUP GROUP g a COUNT 1 CLAIM 0 STREAMS k >";

/// A stream `k` whose entries, with the ids 1 to `len`, are all pending in the group `g`.
fn with_pending(len: usize) -> TestStore {
    let mut store = TestStore::new();
    for id in 1..=len {
        store.send(&format!("XADD k {id} f v"));
    }
    store.check("1000; XGROUP CREATE k g 0; XREADGROUP GROUP g a STREAMS k >; 10");
    store
}

/// Calls `read` with the stream, the group and the current time.
fn inspect<T>(
    store: &TestStore,
    read: impl FnOnce(&Stream<'_>, &ConsumerGroup<'_>, u64) -> T,
) -> T {
    let mut data = Database::reading(&store.keyspace, store.keyspace.clock);
    data.budget = Budget::unlimited();
    let (stream, group) = Stream::open_group(&data, b"k", b"g").unwrap().unwrap();
    read(&stream, &group, now_millis(&data))
}

fn watermark(store: &TestStore) -> Option<StreamId> {
    inspect(store, |_, group, _| group.watermark)
}

fn check_invariants(stream: &Stream<'_>, group: &ConsumerGroup<'_>) {
    let ranks = stream.ranks_with_prefix(&group.idle_prefix()).unwrap();
    let elements = stream.body.groups.range(&stream.chunks, ranks);
    let mut keys: BTreeSet<_> = elements.map(|element| element.unwrap().key).collect();

    for pending in stream.all_pending(group, None).unwrap().map(Result::unwrap) {
        let id = pending.id;
        if group.indexes(id) && !keys.remove(group.idle_key(pending).as_slice()) {
            let is_stale = id <= stream.body.history.last_id && stream.entry(id).unwrap().is_none();
            assert!(is_stale, "{id:?} is missing from the index");
        }
    }
    assert!(keys.is_empty(), "{} keys have no pending entry", keys.len());
}

/// Sends a `CLAIM`, and compares the ids in its reply with those that a scan of all pending entries finds.
fn check_claim(store: &mut TestStore, consumer: &str, count: usize, idle_millis: u64) {
    let expected: Vec<_> = inspect(store, |stream, group, now_millis| {
        let all = stream.all_pending(group, None).unwrap().map(Result::unwrap);
        let mut idle: Vec<Pending> = all
            .filter(|it| it.idle_millis(now_millis) >= idle_millis)
            .filter(|it| stream.entry(it.id).unwrap().is_some())
            .collect();
        idle.sort_unstable_by_key(|it| (it.delivered_millis, it.id));

        let unread = stream.entries(stream.ranks_after(group.last_id).unwrap());
        let ids = idle.iter().map(|it| it.id).chain(unread.map(|it| it.unwrap().id));
        ids.take(count).map(|id| id.millis.to_string()).collect()
    });

    let line =
        format!("XREADGROUP GROUP g {consumer} COUNT {count} CLAIM {idle_millis} STREAMS k >");
    let reply = store.send(&line);
    assert!(reply.starts_with('*'), "{line}: {reply}");
    let ids: Vec<_> = reply.split(' ').filter_map(|word| word.strip_suffix("-0")).collect();
    assert_eq!(ids, expected, "{line}");
}

#[test]
#[ignore = "exhaustive"]
fn claim_returns_the_same_entries_as_a_scan_under_random_commands() {
    let mut partial_index_steps = 0;
    for seed in 1..=3 {
        println!("seed {seed}");
        let mut random = Rng::with_seed(seed);
        let mut last = 2 * BUILD_LEN + 200;
        let mut store = with_pending(last);

        for step in 0..400 {
            // Half of the commands use the lowest ids, which are claimed first.
            let id = if random.bool() { random.usize(1..=last) } else { random.usize(1..100) };
            let consumer = ["a", "b", "c"][random.usize(..3)];
            let millis = random.u64(..40);
            let line = match random.usize(..18) {
                0..=2 => {
                    check_claim(&mut store, consumer, random.usize(1..30), millis);
                    "0".to_owned()
                }
                3 | 4 => {
                    last += 1;
                    format!("XADD k {last} f v")
                }
                5 => format!("XACK k g {id}"),
                6 => format!("XCLAIM k g {consumer} 0 {id} FORCE IDLE {}", 10 * millis),
                7 => format!("XAUTOCLAIM k g {consumer} {millis} {id} COUNT 5"),
                8 => format!("XREADGROUP GROUP g {consumer} COUNT 5 STREAMS k {id}"),
                9 => format!("XGROUP SETID k g {id}; XREADGROUP GROUP g b COUNT 9 STREAMS k >"),
                10 => format!("XDEL k {id}"),
                11 => format!("XDELEX k DELREF IDS 1 {id}; XACKDEL k g IDS 1 {}", id + 1),
                12 => format!("XTRIM k MINID {} {}", step / 4, ["KEEPREF", "DELREF"][id % 2]),
                13 => "XGROUP DELCONSUMER k g c".to_owned(),
                14 => format!("XSETID k {}; XSETID k {last}", last + 1),
                15 => "COPY k j; RENAME j k".to_owned(),
                _ => millis.to_string(),
            };
            store.check(&line);
            if step % 100 == 99 {
                store.restart();
            }
            inspect(&store, |stream, group, _| check_invariants(stream, group));
            partial_index_steps +=
                usize::from(watermark(&store).is_some_and(|id| id < StreamId::MAX));
        }

        store.check("XGROUP DESTROY k g");
        let data = store.data();
        assert_eq!(Stream::open(&data, b"k").unwrap().unwrap().body.groups.len(), 0);
    }
    assert!(partial_index_steps > 0);
}

fn steps_of(store: &mut TestStore, line: &str) -> u64 {
    let before = store.keyspace.charges.steps;
    store.check(line);
    store.keyspace.charges.steps - before
}

#[test]
#[ignore = "exhaustive"]
fn the_cost_of_claim_does_not_grow_with_pending_or_deleted_entries() {
    let [few, many] = [1000, 30_000].map(|len| {
        let mut store = with_pending(len);
        for _ in 0..=len / BUILD_LEN {
            store.check("XREADGROUP GROUP g a CLAIM 9000 STREAMS k >");
        }
        let with_all = steps_of(&mut store, CLAIM_ONE);

        for id in 2..len / 2 {
            store.send(&format!("XDEL k {id}"));
        }
        store.check(CLAIM_ONE);
        [with_all, steps_of(&mut store, CLAIM_ONE)]
    });
    assert!(many[0] < 3 * few[0] && many[1] < 3 * few[0], "{few:?} and {many:?} steps");
}

#[test]
fn a_pending_id_that_is_added_again_after_xsetid_is_claimed() {
    let mut store = with_pending(3);
    store.check("XTRIM k MAXLEN 0; XADD k 4 f v");
    store.check(CLAIM_ONE);
    store.check("XTRIM k MAXLEN 0; XSETID k 0-1; XADD k 1 f v");
    check_claim(&mut store, "b", 9, 0);
    store.check("XADD k 2 f v");
    check_claim(&mut store, "b", 9, 0);
}

/// Lets a blocked `CLAIM` probe until it waits, and returns how many writes it has made.
fn writes_before_waiting(store: &mut TestStore) -> usize {
    let line = "XREADGROUP GROUP g a BLOCK 0 CLAIM 9000 STREAMS k >";
    let arguments: Vec<_> = line.split(' ').map(Bytes::from).collect();
    let command = DATA_COMMANDS.resolve(&arguments).unwrap();
    let mut call = WaitingCall::of(command, &arguments, 0, Protocol::Resp2).unwrap();

    for writes in 0..10 {
        let data = Database::reading(&store.keyspace, store.keyspace.clock);
        if call.on_answer(&execute(data, &[call.plan(Attempt::Probe).op])[0]) == Finding::Nothing {
            return writes;
        }
        store.check(&format!("{line} => *-1"));
    }
    panic!("the call never waits");
}

#[test]
fn a_blocked_claim_writes_only_until_the_index_is_up_to_date() {
    let mut store = with_pending(2 * BUILD_LEN);
    assert_eq!(writes_before_waiting(&mut store), 2);
    store.check("XTRIM k MAXLEN 1");
    assert_eq!(writes_before_waiting(&mut store), 1);
}

#[test]
fn a_full_store_serves_claim_without_building_the_index() {
    let mut store = with_pending(2 * BUILD_LEN);
    store.check("CONFIG SET maxmemory 1000");
    check_claim(&mut store, "a", 5, 0);
    assert_eq!(watermark(&store), None);
    assert_eq!(writes_before_waiting(&mut store), 0);

    store.check("CONFIG SET maxmemory 0");
    check_claim(&mut store, "a", 5, 0);
    assert!(watermark(&store).is_some());
}

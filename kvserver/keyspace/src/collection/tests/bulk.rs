//! Tests of bulk operations: removing long ranges as whole leaves, and building large results a piece at a time.

use fastrand::Rng;

use super::TestStore;
use crate::key::Key;

/// A leaf of a sorted tree holds only one or two of these, so a few thousand make a tree of three levels.
fn element(number: usize) -> String {
    format!("{number:0400}")
}

fn array_of(numbers: &[usize]) -> String {
    let items = numbers.iter().map(|number| format!("$400 {}", element(*number)));
    [format!("*{}", numbers.len())].into_iter().chain(items).collect::<Vec<_>>().join(" ")
}

#[test]
fn range_removals_match_a_model_and_leak_no_chunk() {
    let seed = std::env::var("OARLOCK_SEED").map_or(fastrand::u64(..), |it| it.parse().unwrap());
    println!("OARLOCK_SEED={seed}");
    let mut random = Rng::with_seed(seed);

    let mut store = TestStore::new();
    let mut members: Vec<usize> = (0..6000).collect();
    let mut items = members.clone();
    for number in &members {
        store.send(&format!("ZADD source {number} {}", element(*number)));
        store.send(&format!("RPUSH list {}", element(*number)));
    }
    store.check("ZUNIONSTORE set 1 source; DEL source");

    while members.len() > 2 {
        let count = random.usize(1..members.len());
        let first = random.usize(..=members.len() - count);
        let removed: Vec<usize> = members.drain(first..first + count).collect();
        store.send(&format!("ZREMRANGEBYRANK set {first} {}", first + count - 1));
        assert_eq!(store.keyspace.check_chunks(), Ok(()));

        store.send("COPY set copy REPLACE");
        assert!(store.send("ZRANGE copy 0 -1") == array_of(&members), "{count} from {first}");
        assert_eq!(store.send(&format!("ZSCORE set {}", element(removed[0]))), "$-1");
        for (rank, number) in members.iter().enumerate() {
            assert_eq!(store.send(&format!("ZRANK set {}", element(*number))), format!(":{rank}"));
        }
        store.restart();
    }

    while items.len() > 2 {
        let first = random.usize(1..items.len());
        let last = random.usize(first..items.len());
        items = items[first..=last].to_vec();
        store.send(&format!("LTRIM list {first} {last}"));
        assert!(store.send("LRANGE list 0 -1") == array_of(&items), "{first} to {last}");
    }
    store.check_chunks();
}

#[test]
fn the_chunks_of_a_long_trim_are_freed_by_later_log_entries() {
    let mut store = TestStore::new();
    for id in 1..=6000 {
        store.send(&format!("XADD stream {id} field {}", element(id)));
    }
    assert_eq!(store.send("XTRIM stream MAXLEN 30"), ":5970");
    assert!(store.chunk_count() > 2000);

    store.check("RENAME stream elsewhere; XLEN elsewhere => +OK :30");
    assert!(store.chunk_count() < 40);
}

#[test]
fn a_trim_that_copies_the_rest_keeps_entries_groups_and_expiry() {
    let number_of = |store: &TestStore| {
        store.keyspace.get(&Key::new(0, b"s", None)).unwrap().collection_number()
    };
    for (trim, first) in [
        ("XADD s MAXLEN 150 12001 f v", 11_852),
        ("XADD s 12001 f v; XTRIM s MINID 1000; XTRIM s MINID 11990", 11_990),
        ("XADD s MAXLEN 0 12001 f v", 12_002),
    ] {
        let mut store = TestStore::new();
        for id in 1..=12_000 {
            store.send(&format!("XADD s {id} f {id}"));
        }
        store.check("XGROUP CREATE s g 11900; XREADGROUP GROUP g c STREAMS s >; EXPIRE s 1000");
        let reads = [&format!("XRANGE s {first} 12000"), "XPENDING s g", "PEXPIRETIME s"];
        let before = reads.map(|read| store.send(read));
        let number = number_of(&store);

        for command in trim.split(';') {
            store.send(command);
        }
        assert_ne!(number_of(&store), number);
        store.restart();
        assert_eq!(reads.map(|read| store.send(read)), before);
        assert_eq!(store.send("XLEN s"), format!(":{}", 12_002 - first));
        store.check("XACK s g 11901 11950 12000; XADD s 13000 f v => :3 $7 13000-0");
        assert!(store.chunk_count() < 40);
    }
}

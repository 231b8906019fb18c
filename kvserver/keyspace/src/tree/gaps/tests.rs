//! Iterations over a map with many tombstones: what they return, and how many records they read.

use std::cell::Cell;

use super::*;
use crate::key::{KeyRef, Value};

/// Records by position and key, each alive or a tombstone.
#[derive(Default)]
struct Table {
    records: BTreeMap<(u64, [u8; 1]), bool>,
    gaps: Gaps,
    read: Cell<usize>,
}

impl Table {
    fn write(&mut self, key: (u64, [u8; 1]), is_alive: bool) {
        self.records.insert(key, is_alive);
        if is_alive {
            self.gaps.fill(key.0);
        }
    }

    fn live(&self, positions: RangeInclusive<u64>) -> impl Iterator<Item = (u64, [u8; 1])> {
        let seek = |from| {
            self.records.range((from, [0])..).map(|((position, bytes), is_alive)| {
                self.read.set(self.read.get() + 1);
                Record {
                    key: KeyRef { position: *position, bytes },
                    value: is_alive.then(Value::default),
                }
            })
        };
        let records = LiveRecords::new(&self.gaps, positions, seek);
        records.map(|record| (record.key.position, [record.key.bytes[0]]))
    }
}

#[test]
#[ignore = "exhaustive"]
fn gaps_hide_no_live_record() {
    for seed in 0..20 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut table = Table::default();
        for _ in 0..3000 {
            table.write((random.u64(..300), [random.u8(..2)]), random.u32(..50) == 0);

            let positions = random.u64(..300)..=random.u64(..300);
            let count = random.usize(..4);
            let alive =
                table.records.iter().filter(|(_, is_alive)| **is_alive).map(|(key, _)| *key);
            let expected = alive.filter(|(position, _)| positions.contains(position)).take(count);
            assert!(table.live(positions.clone()).take(count).eq(expected));
        }
        assert!(!table.gaps.lock().is_empty());
    }
}

#[test]
fn deleting_all_keys_from_the_head_or_at_random_reads_each_a_bounded_number_of_times() {
    const KEYS: u64 = 5000;
    let mut random = fastrand::Rng::with_seed(1);
    for from_max in [0, KEYS] {
        let mut table = Table::default();
        (0..KEYS).for_each(|position| table.write((position, [0]), true));
        for _ in 0..KEYS {
            let after = table.live(random.u64(..=from_max)..=KEYS).next();
            let key = after.or_else(|| table.live(0..=KEYS).next()).unwrap();
            table.write(key, false);
        }
        assert_eq!(table.live(0..=KEYS).next(), None);
        assert!(table.read.get() < 4 * RUN_MIN * KEYS as usize, "{}", table.read.get());
    }
}

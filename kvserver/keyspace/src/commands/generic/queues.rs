//! An incremental scan for *queues*, which here means lists, sorted sets and streams. Each step does bounded work.
//!
//! The scan is used for monitoring. It is not a command, and never appears in the log.
//!
//! A long queue stores its elements in separate records, called *chunks*, which are in the same hash slot as the
//! queue's key. A hash slot without any chunks therefore contains no long queue. `QueueSearch::of_long` skips such
//! slots, which avoids examining most keys if long queues are rare.

use crate::bytes::Bytes;
use crate::commands::list::value::List;
use crate::commands::sorted_set::value::SortedSet;
use crate::commands::stream::value::Stream;
use crate::database::Database;
use crate::key::{CHUNKS, DATABASES, KeyRef, Kind, SLOTS, slot_begin, space_begin};
use crate::keyspace::Keyspace;

/// Seeking to the start of a slot or database takes about as long as examining this many keys.
const SEEK_COST_KEYS: usize = 16;

/// A list, a sorted set or a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Queue {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: Bytes,
    /// The type.
    pub kind: Kind,
    /// The number of elements.
    pub len: u64,
}

impl Queue {
    /// The queue at `key`, unless the key is missing or has another type.
    pub fn at(keyspace: &Keyspace, db: u8, key: &[u8]) -> Option<Self> {
        let mut data = Database::reading(keyspace, keyspace.clock);
        data.db = db;

        let kind = data.value(key)?.kind;
        let len = match kind {
            Kind::List => List::open(&data, key).ok()??.len(),
            Kind::SortedSet => SortedSet::open(&data, key).ok()??.len(),
            Kind::Stream => Stream::open(&data, key).ok()??.len(),
            _ => return None,
        };
        Some(Self { db, key: key.into(), kind, len: len as u64 })
    }
}

/// The cursor of a scan through all databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSearch {
    /// The position of the next key.
    position: u64,
    skips_slots_without_chunks: bool,
}

impl QueueSearch {
    /// A search that looks at every key.
    pub fn of_all() -> Self {
        Self::default()
    }

    /// A search that finds every queue of more than a few KiB, and some shorter ones.
    pub fn of_long() -> Self {
        Self { position: 0, skips_slots_without_chunks: true }
    }

    /// Whether the search has passed the last key.
    pub fn is_done(&self) -> bool {
        self.position >= space_begin(DATABASES)
    }

    /// Continues the scan, and returns the queues that this step finds. The step ends when its total work is about that
    /// of examining `keys_max` keys.
    pub fn advance(&mut self, keyspace: &Keyspace, keys_max: usize) -> Vec<Queue> {
        /// Measuring a queue takes about as long as looking at this many keys.
        const QUEUE_COST_KEYS: usize = 4;

        let mut found = Vec::new();
        let mut work = 0;
        'ranges: while !self.is_done() && work < keys_max {
            work += SEEK_COST_KEYS;
            let (first, end) = self.next_range(keyspace);
            let records = (first < end).then(|| keyspace.tree.iter_range(first..=end - 1));

            for (nth, record) in records.into_iter().flatten().enumerate() {
                if work >= keys_max && nth > 0 && record.key.position > first {
                    self.position = record.key.position;
                    break 'ranges;
                }
                work += 1;

                let kind = record.value.map(|value| value.kind);
                if matches!(kind, Some(Kind::List | Kind::SortedSet | Kind::Stream)) {
                    work += QUEUE_COST_KEYS;
                    found.extend(Queue::at(keyspace, record.key.space(), record.key.bytes));
                }
            }
            self.position = end;
        }
        found
    }

    /// The next range of key positions to scan, as a start and an exclusive end. The range ends with the current
    /// database. If slots without chunks are skipped, it ends with the next slot that has chunks.
    fn next_range(self, keyspace: &Keyspace) -> (u64, u64) {
        let here = KeyRef { position: self.position, bytes: &[] };
        let db = here.space();
        let db_end = space_begin(db + 1);
        if !self.skips_slots_without_chunks {
            return (self.position, db_end);
        }

        let mut chunks = keyspace.tree.iter_from(slot_begin(CHUNKS + db, here.slot()));
        let Some(slot) = chunks.next().map(|chunk| chunk.key.slot()) else {
            return (db_end, db_end);
        };
        let slot_end = if slot + 1 < SLOTS { slot_begin(db, slot + 1) } else { db_end };
        (self.position.max(slot_begin(db, slot)), slot_end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::tests::TestStore;

    /// The keys and lengths that `search` finds, and the number of its steps.
    fn run(mut search: QueueSearch, store: &TestStore) -> (Vec<(Bytes, u64)>, usize) {
        let mut found = Vec::new();
        let mut steps = 0;
        while !search.is_done() {
            found.extend(search.advance(&store.keyspace, 100));
            steps += 1;
        }
        found.sort_by_key(|queue| queue.len);
        (found.into_iter().map(|queue| (queue.key, queue.len)).collect(), steps)
    }

    #[test]
    fn long_queues_are_found_without_looking_at_most_keys() {
        let mut store = TestStore::new();
        for number in 0..5000 {
            store.send(&format!("SET key{number} value"));
        }
        for number in 0..300 {
            store.send(&format!("RPUSH long {number:0100}"));
        }
        store.send("XADD stream * field value");
        store.send("ZADD short 1 a 2 b");
        store.send("SADD set a b c");

        let (found, steps) = run(QueueSearch::of_long(), &store);
        assert_eq!(found, [("long".into(), 300)]);
        assert!(steps < 5, "{steps} steps");

        let (found, steps) = run(QueueSearch::of_all(), &store);
        assert_eq!(found, [("stream".into(), 1), ("short".into(), 2), ("long".into(), 300)]);
        assert!(steps > 50, "{steps} steps");
    }
}

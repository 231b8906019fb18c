//! Compares the tree with a plain map over many random histories: operations, expiries, flushes,
//! undone writes, freezes, compactions, published and failed snapshots, and restores. Some steps run while the
//! tree does not count writes.
//!
//! Goal: no answer depends on the table that a key is in. Method: run the same operations on
//! [`LsmTree`] and on a `BTreeMap`, and compare some answers after each step. Every frozen state is
//! written later, and must equal the map at the time of the freeze.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use oarlock_codec as codec;
use oarlock_storage::Payload;
use oarlock_storage::SnapshotMeta;

use super::*;
use crate::bytes::Bytes;
use crate::database::Database;
use crate::execute::execute;
use crate::key::tests::TWINS;
use crate::key::{DEADLINES, KeyRef};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::operation::{Answer, Condition, Expiry, Op};
use crate::snapshot::tests::{decode, encode, head_of, section_of, snapshot_of};

/// The keys of an [`LsmTree`] as a plain map: by position, then by key; with their values and
/// deadlines.
type Model = BTreeMap<(u64, Vec<u8>), (Vec<u8>, Option<u64>)>;

/// An entry of the log with one operation.
#[derive(serde::Serialize, serde::Deserialize)]
struct Logged<B = Bytes>(Op<B>);

impl codec::Wire for Logged {}

/// A state that is being written.
struct Freezing {
    frozen: OlderTables,
    head: Vec<u8>,
    /// The state, written as a whole.
    whole: Vec<u8>,
    /// The model at the time of the freeze.
    model: Model,
}

struct World {
    data: Keyspace,
    db: u8,
    model: Model,
    random: fastrand::Rng,
    freezing: Option<Freezing>,
    /// The last snapshot.
    current: Option<Snapshot>,
    /// How many compactions took all files, how many the newest ones, and how many left later files out.
    compactions: [usize; 3],
    /// The largest number of sections so far.
    most_sections: usize,
    /// The last view, and the records that it must have.
    viewing: Option<(TreeView, Vec<Vec<u8>>)>,
    /// The largest number of frozen memtables so far.
    most_frozen: usize,
}

/// The bytes of each record of `view`, sorted.
fn records_in(view: TreeView) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    let sections = view.visit_memtables(|record| records.push(record.concat()));
    let collect = |record: Option<&[&[u8]]>| {
        records.extend(record.map(<[_]>::concat));
        Ok(())
    };
    sections.visit(collect).unwrap();
    records.sort();
    records
}

/// Compares the keys, the index of deadlines, and the totals.
fn compare(tree: &LsmTree, model: &Model) {
    let (mut expected, mut totals) = (BTreeMap::new(), Totals::default());
    for ((position, key), (bytes, deadline)) in model {
        let key = KeyRef { position: *position, bytes: key }.to_key();
        expected.extend(deadline.map(|at| (key.deadline_record(at), Value::default())));
        expected.insert(key, Value { bytes: &bytes[..], deadline: *deadline, ..Value::default() });
    }
    let expected =
        expected.iter().map(|(key, value)| Record { key: key.borrowed(), value: Some(*value) });
    assert!(tree.all().eq(expected.clone()), "the same in the same order");
    expected.for_each(|record| totals.count(record.key, None, record.value));
    assert_eq!(tree.totals(), totals);
    assert_eq!(tree.counted()[DEADLINES], totals[DEADLINES], "deadlines are always counted");
}

impl World {
    fn new(seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        Self {
            data: Keyspace::default(),
            db: 0,
            model: Model::new(),
            random,
            freezing: None,
            current: None,
            compactions: [0; 3],
            most_sections: 0,
            viewing: None,
            most_frozen: 0,
        }
    }

    fn key(&mut self) -> Vec<u8> {
        match self.random.u32(..40) {
            0 => Vec::new(),
            n @ 1..=2 => TWINS[n as usize - 1].into(),
            n => format!("key:{n}").into_bytes(),
        }
    }

    fn value(&mut self) -> Vec<u8> {
        // The longest values span more than one step of the sparse index.
        let len = self.random.choice([0, 1, 8, 100, 700, 5000]).unwrap();
        (0..len).map(|_| self.random.u8(b'a'..=b'z')).collect()
    }

    /// Executes `op`. At random, its bytes are owned or are borrowed from an entry of the log.
    fn run(&mut self, op: Op) -> Answer {
        if self.random.bool() {
            let mut data = Database::writing(&mut self.data, 1, None);
            data.db = self.db;
            return execute(data, &[op])[0].clone();
        }
        let entry = Arc::new(Payload::from(codec::encode(&Logged(op)).unwrap()));
        let Logged::<&serde_bytes::Bytes>(op) = codec::decode_as::<Logged, _>(&entry).unwrap();
        let mut data = Database::writing(&mut self.data, 1, Some(&entry));
        data.db = self.db;
        execute(data, &[op])[0].clone()
    }

    /// Applies a random operation to the tree and to the model, and compares their answers.
    fn operate(&mut self) {
        let key = self.key();
        let value = self.value();
        let k = Bytes::from(key.clone());
        let v = Bytes::from(value.clone());
        self.db = self.random.choice([0, 0, 15]).unwrap();
        if self.random.u32(..30) == 0 {
            self.data.clear(self.db);
            self.model.retain(|(position, _), _| space_of(*position) != self.db);
        }

        let at = (KeyRef::of(self.db, &key).position, key);
        let int = |n: usize| Answer::Integer(i64::try_from(n).unwrap());
        let before = self.model.get(&at).map(|(value, _)| value.clone());
        let (op, expected) = match self.random.u32(..12) {
            0 => {
                let millis = self.random.u64(1..9);
                self.model.insert(at, (value, Some(self.data.clock.millis() + millis)));
                let condition = Condition::Always;
                let expiry = Expiry::AfterMillis(millis);
                (Op::SetExpiring { key: k, value: v, condition, get: false, expiry }, Answer::Ok)
            }
            1..=3 => {
                self.model.insert(at, (value, None));
                (Op::Put { key: k, value: v }, Answer::Ok)
            }
            4..=5 => {
                let (entry, _) = self.model.entry(at).or_default();
                entry.extend(value);
                (Op::Append { key: k, value: v }, int(entry.len()))
            }
            6..=8 => {
                let there = self.model.remove(&at).is_some();
                (Op::Del { keys: vec![k.clone(), k] }, int(usize::from(there)))
            }
            9 => {
                self.model.remove(&at);
                (Op::GetDel { key: k }, Answer::from_value(before))
            }
            10 => (Op::StrLen { key: k }, int(before.map_or(0, |value| value.len()))),
            _ => (Op::Get { key: k }, Answer::from_value(before)),
        };
        let shown = format!("{op:?}");
        assert_eq!(self.run(op), expected, "{shown}");
    }

    /// Compares one page of a scan from a random cursor.
    fn scan(&mut self) {
        let cursor = match self.random.u32(..3) {
            0 => 0,
            1 => KeyRef::of(0, &self.key()).position >> 5,
            _ => self.random.u64(..1 << 53),
        };
        let range = (space_begin(self.db) + (cursor << 5), Vec::new())
            ..(space_begin(self.db + 1), Vec::new());
        let count = self.random.u64(..8);

        let mut keys = Vec::new();
        let mut next = 0;
        let mut last = None;
        for (position, key) in self.model.range(range).map(|(place, _)| place) {
            if keys.len() as u64 >= count.max(1) && last != Some(position >> 5) {
                next = (position >> 5) % (1 << 53);
                break;
            }
            last = Some(position >> 5);
            keys.push(Bytes::from(key.clone()));
        }
        let page = self.run(Op::Scan { cursor, count, pattern: None });
        assert_eq!(page, Answer::Page { cursor: next, keys });
    }

    /// Lets a millisecond pass, and removes the keys that have expired.
    fn expire(&mut self) {
        self.data.clock.micros += 1000;
        while self.data.sweep(1) > 0 {}
        let now = self.data.clock.millis();
        self.model.retain(|_, (_, deadline)| deadline.is_none_or(|at| now <= at));
        let first = self.model.values().filter_map(|(_, deadline)| *deadline).min();
        let next = self.data.timing().next_deadline;
        assert!(next <= first && next >= first.map(|_| now), "{next:?} for {first:?} at {now}");
    }

    /// Applies several operations in a transaction, which is committed or rolled back at random.
    /// Some of them are transactions themselves.
    fn attempt(&mut self) {
        let before = self.model.clone();
        let savepoint = self.data.tree.begin();
        for _ in 0..8 {
            if self.random.u32(..16) == 0 { self.attempt() } else { self.operate() }
        }
        if self.random.bool() {
            self.data.tree.commit(savepoint);
        } else {
            self.data.tree.roll_back(savepoint);
            self.model = before;
        }
    }

    fn freeze(&mut self) {
        // Sometimes the tree is not given its last snapshot.
        let current = self.current.clone().filter(|_| self.random.u32(..8) > 0);
        // Keep an arbitrary number of the old files.
        let keep = |files: &[u64], new: u64, whole: u64| {
            ((new ^ whole) as usize % (4 * files.len() + 1)).min(files.len())
        };
        let small_disk = DiskRoom::with_files_of(self.random.u64(100..3000));
        self.data.tree.disk_room = self.random.bool().then_some(small_disk);
        let frozen = self.data.tree.freeze(current.as_ref(), 0, keep);
        let head = head_of(&self.data);
        let whole = encode(&self.data);
        self.freezing = Some(Freezing { frozen, head, whole, model: self.model.clone() });
    }

    /// Writes the frozen state, compares it with the model, and usually publishes the snapshot.
    fn end_freezing(&mut self) {
        let Some(Freezing { frozen, head, whole, model }) = self.freezing.take() else { return };
        let damage = OnceCell::new();
        let (cleared_spaces, records) = frozen.to_write(&damage);
        let bytes = section_of(&head, cleared_spaces, records);
        let mut kept = frozen.kept_files();
        let busy = 0..self.random.usize(..=kept.len());
        let busy = std::slice::from_ref(&busy).split_at(self.random.usize(..2)).0;
        if let Some((place, mut compaction)) =
            frozen.next_compaction(&kept, busy, self.random.u64(..2000))
        {
            let mut compacted = Vec::new();
            while !compaction.advance(self.random.u64(..200), &mut compacted).unwrap() {}
            let kind = if place.end < kept.len() { 2 } else { usize::from(place.start > 0) };
            self.compactions[kind] += 1;
            kept.splice(place, [snapshot_of(compacted).files()[0].clone()]);
        }
        if kept.is_empty() {
            assert!(bytes == whole, "a frozen state has changed");
        }
        let snapshot = Snapshot::on(&kept, SnapshotMeta::default(), Arc::new(bytes));
        // A follower receives the snapshot as one file.
        let flat = snapshot_of(snapshot.bytes().into_owned());
        compare(&decode(&flat).tree, &model);
        compare(&decode(&snapshot).tree, &model);
        if self.random.u32(..4) > 0 {
            drop(self.data.tree.rebase_on(&snapshot));
            self.most_sections = self.most_sections.max(snapshot.files().len());
            self.current = Some(snapshot);
        }
    }

    /// Takes a view, which may freeze the memtable, and reads the view that was taken before.
    fn view(&mut self) {
        let copied_bytes_max = self.random.choice([0, u64::MAX]).unwrap();
        let view = self.data.tree.view_copying(copied_bytes_max);
        self.most_frozen = self.most_frozen.max(self.data.tree.older.frozen.len());

        let expected = records_in(decode(&snapshot_of(encode(&self.data))).tree.view());
        assert_eq!(expected.len(), self.data.tree.all().count());
        if let Some((view, expected)) = self.viewing.replace((view, expected)) {
            assert!(records_in(view) == expected, "a view depends on the tables, or has changed");
        }
    }

    /// Restores the current state from a snapshot, as a follower does.
    fn restore(&mut self) {
        self.freezing = None;
        let content = snapshot_of(encode(&self.data));
        self.data = decode(&content);
        self.current = Some(content);
    }
}

#[test]
#[ignore = "exhaustive"]
fn no_answer_depends_on_the_table_that_a_key_is_in() {
    let mut most_sections = 0;
    let mut most_frozen = 0;
    let mut compactions = [0; 3];
    for seed in 0..300 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for step in 0..250 {
            if step == seed {
                world.data.raise_level(Level::THREE);
            }
            match world.random.u32(..30) {
                0..=1 if world.freezing.is_none() => world.freeze(),
                0..=2 => world.end_freezing(),
                3 if world.random.u32(..4) == 0 => world.restore(),
                4..=6 => world.scan(),
                7 => compare(&world.data.tree, &world.model),
                8 => world.data.tree.set_counting(world.random.bool()),
                9..=10 => world.expire(),
                11 => world.attempt(),
                12 => world.view(),
                _ => world.operate(),
            }
        }
        world.end_freezing();
        compare(&world.data.tree, &world.model);
        most_sections = most_sections.max(world.most_sections);
        most_frozen = most_frozen.max(world.most_frozen);
        compactions = [0, 1, 2].map(|nth| compactions[nth] + world.compactions[nth]);
    }
    assert!(compactions.iter().all(|count| *count >= 10), "{compactions:?}");
    assert!(most_sections > 2 && most_frozen > 2, "{most_sections}, {most_frozen}");
}

#[test]
fn a_view_shares_a_large_memtable_and_releases_it_after_reading_the_memtables() {
    let mut tree = LsmTree::default();
    let value = Value { bytes: vec![7; 1000].into(), ..Value::default() };
    for n in 0..5000u32 {
        tree.put(&Key::new(0, &n.to_le_bytes(), None), Some(value.clone()));
    }
    let unsaved_bytes = tree.unsaved_bytes();
    let view = tree.view();
    assert_eq!(tree.unsaved_bytes(), unsaved_bytes, "the frozen writes still count");
    assert_eq!(Arc::strong_count(&tree.older.frozen[0]), 2);

    let _sections = view.visit_memtables(|_| {});
    assert_eq!(Arc::strong_count(&tree.older.frozen[0]), 1);
}

#[test]
fn repeated_failed_snapshots_keep_keys_and_totals_correct() {
    let mut tree = LsmTree::default();
    for n in 0..100u32 {
        tree.put(&Key::new(0, &n.to_le_bytes(), None), Some(Value::default()));
        tree.put(&Key::new(0, &(n / 2).to_le_bytes(), None), None);
        drop(tree.freeze(None, 0, |_, _, _| 0));
    }
    assert!(tree.memtable.is_empty());
    assert_eq!(
        (tree.totals()[0].records, tree.iter_from(0).count(), tree.totals()[0].bytes),
        (50, 50, 50 * 4)
    );
}

#[test]
fn a_key_that_was_set_and_deleted_takes_no_memory() {
    let mut tree = LsmTree::default();
    tree.put(&Key::new(0, b"key", None), Some(Value::default()));
    tree.put(&Key::new(0, b"key", None), None);
    assert!(tree.memtable.is_empty());
}

fn large(byte: u8) -> Value {
    Value { bytes: vec![byte; LARGE_VALUE_BYTES].into(), ..Value::default() }
}

/// Writes the memtable to a snapshot, and returns the memory that is left meanwhile and afterwards.
fn save(tree: &mut LsmTree) -> (u64, u64) {
    let frozen = tree.freeze(None, 0, |_, _, _| 0);
    let meanwhile = tree.unsaved_bytes();
    let damage = OnceCell::new();
    let (cleared_spaces, records) = frozen.to_write(&damage);
    let snapshot = snapshot_of(section_of(&[3], cleared_spaces, records));
    drop(tree.rebase_on(&snapshot));
    (meanwhile, tree.unsaved_bytes())
}

#[test]
fn values_count_as_unsaved_until_their_snapshot_is_published() {
    let mut tree = LsmTree::default();
    tree.put(&Key::new(0, b"key", None), Some(large(1)));
    let before = tree.unsaved_bytes();
    assert!(before > LARGE_VALUE_BYTES as u64);
    assert_eq!(save(&mut tree), (before, 0));
}

#[test]
fn a_new_deadline_copies_no_large_value() {
    let mut data = Keyspace::default();
    let key = Key::new(0, b"key", None);
    data.tree.put(&key, Some(large(1)));
    for is_saved in [false, true] {
        if is_saved {
            save(&mut data.tree);
        }
        let place = data.get(&key).unwrap().bytes.as_ptr();
        let expiry = Expiry::AfterMillis(5 + u64::from(is_saved));
        assert_eq!(Database::writing(&mut data, 1, None).expire(b"key", expiry), Ok(true));

        let value = data.get(&key).unwrap();
        assert_eq!((value.bytes.as_ptr(), value.bytes.len()), (place, LARGE_VALUE_BYTES));
        assert_eq!(value.deadline, Some(5 + u64::from(is_saved)));
    }
}

/// Takes every value once the tree holds two of them.
struct BeyondTwo;

impl Spill for BeyondTwo {
    fn spill_if_short(&self, held_bytes: u64, value: &[u8]) -> Option<Payload> {
        (held_bytes >= 2 * LARGE_VALUE_BYTES as u64).then(|| value.into())
    }
}

#[test]
fn large_values_are_spilled_unless_they_keep_changing_in_place() {
    let mut tree = LsmTree::default();
    tree.set_spill(Some(Arc::new(BeyondTwo)));
    let key = |nth: u8| Key::new(0, &[nth], None);
    let values_in_memory = |tree: &LsmTree| tree.memtable.memory_bytes() / LARGE_VALUE_BYTES as u64;

    (0..10).for_each(|nth| _ = tree.put(&key(nth), Some(large(nth))));
    assert_eq!(values_in_memory(&tree), 2);
    assert_eq!(tree.unsaved_bytes(), tree.memtable.memory_bytes() + LARGE_VALUE_BYTES as u64 / 2);
    assert_eq!(tree.get(&key(9)), Some(large(9).borrowed()));

    for (nth, is_rewritten, expected) in [(0, false, 2), (9, false, 2), (9, true, 3)] {
        let bytes = tree.take_bytes(&key(nth), is_rewritten).into();
        tree.put(&key(nth), Some(Value { bytes, ..Value::default() }));
        assert_eq!(values_in_memory(&tree), expected);
    }
}

#[test]
fn keys_that_are_written_or_restored_after_a_run_of_deletions_are_found() {
    let mut tree = LsmTree::default();
    let keys: Vec<Key> = (0..200).map(|nth| Key::new(0, &[nth], None)).collect();
    for key in &keys {
        tree.put(key, Some(Value::default()));
    }
    save(&mut tree);

    for clears in [false, true] {
        let savepoint = tree.begin();
        for key in &keys {
            tree.put(key, None);
        }
        assert_eq!(tree.iter_from(0).count(), 0);
        tree.put(&keys[7], Some(Value::default()));
        assert_eq!(tree.iter_from(0).count(), 1);
        if clears {
            tree.clear(0);
        }
        tree.roll_back(savepoint);
        assert_eq!(tree.iter_from(0).count(), keys.len());
    }
}

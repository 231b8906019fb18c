//! Compares trees and dictionaries with simple in-memory models, across rollbacks and snapshots.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::TestStore;
use crate::collection::{BTree, Body, Builder, Collection, Dict, Element};
use crate::key::Kind;
use crate::operation::OpError;

/// One collection with a sequence, a sorted tree and a dictionary, which share their chunks.
#[derive(Default)]
struct Trees<'a> {
    sequence: BTree<'a>,
    sorted: BTree<'a>,
    dict: Dict<'a>,
}

impl<'a> Body<'a> for Trees<'a> {
    const KIND: Kind = Kind::Stream;

    fn take(input: &mut &'a [u8]) -> Self {
        Self { sequence: BTree::take(input), sorted: BTree::take(input), dict: Dict::take(input) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.sequence.write(out);
        self.sorted.write(out);
        self.dict.write(out);
    }

    fn deletes_key(&self) -> bool {
        false
    }
}

type Open<'a> = Collection<'a, Trees<'a>>;
type Pair = (Vec<u8>, Vec<u8>);

#[derive(Clone, Default)]
struct Model {
    sequence: Vec<Vec<u8>>,
    sorted: Vec<Pair>,
    dict: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Makes random changes. Its elements are long, so that few of them make a tree of three levels.
struct Changer {
    random: Rng,
    /// How many out of ten changes add an element.
    growth: u8,
}

impl Changer {
    /// Half of the keys share more bytes than a separator has.
    fn key(&mut self) -> Vec<u8> {
        let number = self.random.u32(..3000);
        let width = [1, 63, 64, 90][number as usize % 4];
        format!("{number:0width$}").into()
    }

    fn value(&mut self) -> Vec<u8> {
        let len_max = *self.random.choice(&[1, 30, 30, 600, 600, 1500, 1500, 6000]).unwrap();
        vec![self.random.u8(..); self.random.usize(..len_max)]
    }

    fn rank(&mut self, len: usize) -> usize {
        *self.random.clone().choice(&[0, len, self.random.usize(..=len)]).unwrap()
    }

    fn removed_count(&mut self) -> usize {
        if self.growth < 5 && self.random.u8(..20) == 0 { self.random.usize(..200) } else { 1 }
    }

    fn change_sequence(&mut self, open: &mut Open<'_>, model: &mut Vec<Vec<u8>>) {
        let tree = &mut open.body.sequence;
        let rank = self.rank(model.len());
        let value = self.value();
        let element = Element { key: &[], value: &value };
        if self.random.u8(..10) < self.growth {
            tree.insert_at(&mut open.chunks, rank, element).unwrap();
            model.insert(rank, value);
        } else if rank < model.len() && self.random.u8(..3) == 0 {
            tree.replace_at(&mut open.chunks, rank, element).unwrap();
            model[rank] = value;
        } else {
            let start = rank.saturating_sub(1);
            let end = start + self.removed_count();
            tree.remove_range(&mut open.chunks, start..end).unwrap();
            model.drain(start..end.min(model.len()));
        }
    }

    fn change_sorted(&mut self, open: &mut Open<'_>, model: &mut Vec<Pair>) {
        let tree = &mut open.body.sorted;
        let key = self.key();
        let found = model.binary_search_by(|(other, _)| other.cmp(&key));
        let (Ok(rank) | Err(rank)) = found;
        assert_eq!(tree.rank_of(&open.chunks, &key), Ok(rank));
        assert_eq!(tree.get(&open.chunks, &key), Ok(found.ok().map(|rank| &*model[rank].1)));

        let count = self.removed_count();
        if self.random.u8(..10) < self.growth {
            let value = self.value();
            let is_new = tree.insert(&mut open.chunks, Element { key: &key, value: &value });
            assert_eq!(is_new, Ok(found.is_err()));
            model.splice(rank..rank + usize::from(found.is_ok()), [(key, value)]);
        } else if count == 1 {
            assert_eq!(tree.remove(&mut open.chunks, &key), Ok(found.is_ok()));
            model.drain(rank..rank + usize::from(found.is_ok()));
        } else {
            tree.remove_range(&mut open.chunks, rank..rank + count).unwrap();
            model.drain(rank..model.len().min(rank + count));
        }
    }

    fn change_dict(&mut self, open: &mut Open<'_>, model: &mut BTreeMap<Vec<u8>, Vec<u8>>) {
        let dict = &mut open.body.dict;
        let field = self.key();
        assert_eq!(dict.get(&open.chunks, &field), Ok(model.get(&field).map(Vec::as_slice)));

        if self.random.u8(..10) < self.growth {
            let value = self.value();
            let is_new = dict.insert(&mut open.chunks, &field, &value);
            assert_eq!(is_new, Ok(model.insert(field, value).is_none()));
        } else {
            assert_eq!(dict.remove(&mut open.chunks, &field), Ok(model.remove(&field).is_some()));
        }
    }

    /// One entry: a few commands under a savepoint, which is sometimes rolled back.
    fn entry(&mut self, store: &mut TestStore, model: &mut Model) {
        let before = (self.random.u8(..8) == 0).then(|| model.clone());
        let mut data = store.data();
        let savepoint = data.begin();
        for _ in 0..self.random.usize(1..6) {
            let mut open = Open::open_or_new(&data, b"k").unwrap();
            for _ in 0..self.random.usize(1..12) {
                self.change_sequence(&mut open, &mut model.sequence);
                self.change_sorted(&mut open, &mut model.sorted);
                self.change_dict(&mut open, &mut model.dict);
            }
            data.save(open.close(), None);
        }

        match before {
            Some(before) => {
                data.roll_back(savepoint);
                *model = before;
            }
            None => data.commit(savepoint),
        }
    }
}

/// Replaces the collection by one that is built from the model as a whole.
fn rebuild(store: &mut TestStore, model: &Model) {
    let mut data = store.data();
    let mut open = Open::new(&data, b"k").unwrap();
    let mut build = |elements: &mut dyn Iterator<Item = Element<'_>>| {
        let mut tree = Builder::default();
        elements.for_each(|element| tree.push(&open.chunks, element).unwrap());
        tree.finish(&mut open.chunks).unwrap()
    };
    let sequence = build(&mut model.sequence.iter().map(|value| Element { key: &[], value }));
    let sorted = build(&mut model.sorted.iter().map(|(key, value)| Element { key, value }));

    let fields = model.dict.iter().map(|(field, value)| (&field[..], value));
    let dict = Dict::of(&mut open.chunks, fields).unwrap();
    open.body = Trees { sequence, sorted, dict };
    data.save(open.close(), None);
}

fn pairs<'s>(elements: impl Iterator<Item = Result<Element<'s>, OpError>>) -> Vec<Pair> {
    elements.map(Result::unwrap).map(|it| (it.key.to_vec(), it.value.to_vec())).collect()
}

fn compare(store: &mut TestStore, model: &Model, random: &mut Rng) {
    store.check_chunks();
    let data = store.data();
    let Collection { chunks, body, .. } = Open::open_or_new(&data, b"k").unwrap();

    let values = pairs(body.sequence.iter(&chunks)).into_iter().map(|(_, value)| value);
    assert!(values.eq(model.sequence.iter().cloned()), "the sequence differs");
    assert!(pairs(body.sorted.iter(&chunks)) == model.sorted, "the sorted tree differs");

    let start = random.usize(..=model.sorted.len());
    let ranks = start..random.usize(start..=model.sorted.len());
    let backwards = pairs(body.sorted.range(&chunks, ranks.clone()).rev());
    assert!(backwards.iter().rev().eq(&model.sorted[ranks]), "a range differs backwards");

    let mut scanned = Vec::new();
    let mut cursor = Some(0);
    while let Some(from) = cursor {
        let (ranks, next) = body.dict.page(&chunks, from, 50).unwrap();
        scanned.extend(pairs(body.dict.range(&chunks, ranks)));
        cursor = (next != 0).then_some(next);
    }
    scanned.sort();
    assert!(scanned.into_iter().eq(model.dict.clone()), "the dictionary differs");
}

#[test]
#[ignore = "exhaustive"]
fn trees_agree_with_their_models_and_leak_no_chunk() {
    let seeds: u64 = std::env::var("OARLOCK_TREE_SEEDS").map_or(2, |count| count.parse().unwrap());
    for seed in 1..=seeds {
        println!("seed {seed}");
        let mut store = TestStore::new();
        let mut model = Model::default();
        let mut changer = Changer { random: Rng::with_seed(seed), growth: 0 };
        for (growth, entries) in [(9, 160), (5, 60), (1, 120), (6, 40)] {
            changer.growth = growth;
            for nth in 1..=entries {
                changer.entry(&mut store, &mut model);
                if nth % 20 == 0 {
                    compare(&mut store, &model, &mut changer.random);
                    store.restart();
                }
            }
            rebuild(&mut store, &model);
        }
    }
}

#[test]
fn a_tree_that_is_emptied_frees_all_its_chunks() {
    let mut store = TestStore::new();
    let mut data = store.data();
    let mut open = Open::new(&data, b"k").unwrap();
    let keys: BTreeSet<_> = (0..20_000_u32).map(|number| format!("{number:070}")).collect();
    for key in &keys {
        open.body
            .sorted
            .insert(&mut open.chunks, Element { key: key.as_bytes(), value: &[] })
            .unwrap();
    }
    data.save(open.close(), None);

    let mut open = Open::open_or_new(&data, b"k").unwrap();
    open.body.sorted.remove_range(&mut open.chunks, 1..keys.len()).unwrap();
    assert!(open.body.sorted.is_small());
    data.save(open.close(), None);
    while store.keyspace.has_garbage() {
        store.keyspace.sweep(1000);
    }
    assert_eq!(store.chunk_count(), 0);
}

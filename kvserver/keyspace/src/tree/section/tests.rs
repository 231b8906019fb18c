//! Sections of many blocks: searches, filters, and the check of their bytes.

use std::sync::Arc;

use oarlock_storage::{EntryId, SnapshotFile};

use super::*;
use crate::key::{CHUNKS, KeyRef, Record, Value, space_begin};
use crate::snapshot::tests::section_of;
use crate::tree::ahead::{Ahead, KEYS_AHEAD};

fn file_of(bytes: Vec<u8>) -> SnapshotFile {
    SnapshotFile::new(EntryId::default(), Arc::new(bytes))
}

/// Records in two spaces. Every second position has three of them.
fn records(positions: u64, value: &[u8]) -> Vec<Record<'_>> {
    let positions =
        [CHUNKS, CHUNKS + 1].map(|space| (0..positions).map(move |n| space_begin(space) + 2 * n));
    let keys = |position| [b"a", b"b", b"c"].map(|bytes| KeyRef { position, bytes });
    let value = Some(Value { bytes: value, ..Value::default() });
    positions.into_iter().flatten().flat_map(keys).map(|key| Record { key, value }).collect()
}

#[test]
fn every_record_can_be_looked_up_and_iterated_from_in_both_formats() {
    let records = records(1200, &[7; 700]);
    for level in [2, 3] {
        let section = Section::of_whole(&file_of(section_of(&[level], 0, records.iter().copied())));
        section.check(true).unwrap();
        let blocks = section.layout.blocks(&section.file).unwrap();
        assert_eq!(blocks.len(), if level == 3 { 6 } else { 1 });

        for space_records in records.chunks(records.len() / 2) {
            for (nth, record) in space_records.iter().enumerate() {
                let absent = KeyRef { position: record.key.position + 1, ..record.key };
                assert_eq!(section.get(record.key), Some(*record));
                assert_eq!(section.get(absent), None);
                let later = space_records[nth / 3 * 3 + 3..].iter().copied();
                assert!(section.iter_from(absent.position).take(4).eq(later.take(4)), "{nth}");
            }
        }
    }
}

#[test]
fn prefetching_finds_the_bytes_near_each_record_and_leaves_absent_positions() {
    let records = records(1200, &[7; 700]);
    // The first lies in no block, and the Bloom filter rejects the second.
    let absent = [space_begin(CHUNKS + 2), space_begin(CHUNKS) + 1];
    let section = Section::of_whole(&file_of(section_of(&[3], 0, records.iter().copied())));
    for batch in records.chunks(KEYS_AHEAD) {
        let present = batch.iter().map(|record| record.key.position);
        let mut positions = absent.into_iter().chain(present).collect();
        let mut found = Ahead::new();
        section.take_found(&mut positions, &mut found);

        assert_eq!(*positions, absent);
        assert_eq!(found.len(), batch.len());
        for (record, bytes) in batch.iter().zip(found) {
            let stored = section.get(record.key).unwrap().key.bytes;
            assert!(bytes[..bytes.len().min(4 << 10)].as_ptr_range().contains(&stored.as_ptr()));
        }
    }
}

#[test]
fn the_bloom_filter_has_few_false_positives() {
    for stride in [1, 1 << 20, 1 << 44, 0x1234_5678_9abd] {
        let present: Vec<u64> = (0..20_000).map(|n| 2 * n * stride).collect();
        let filter = filter::of(&present);
        assert!(present.iter().all(|it| filter::may_hold(&filter, *it)));
        let passed = present.iter().filter(|it| filter::may_hold(&filter, *it + stride)).count();
        assert!(passed < 140, "{passed} with a stride of {stride}");
    }
}

#[test]
fn any_change_of_an_index_a_filter_or_the_directory_is_refused() {
    let good = section_of(&[3], 0, records(4, &[7; 700]).into_iter());
    let blocks = Section::of_whole(&file_of(good.clone())).layout.blocks(&good).unwrap();
    for offset in (1..good.len()).filter(|at| !blocks.iter().any(|it| it.records.contains(at))) {
        for bit in [1, 128] {
            let mut bytes = good.clone();
            bytes[offset] ^= bit;
            let checked =
                Section::last_of(&file_of(bytes), good.len()).and_then(|it| it.check(true));
            assert!(checked.is_err(), "byte {offset} of {}", good.len());
        }
    }
}

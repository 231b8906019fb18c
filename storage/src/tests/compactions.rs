//! Tests of snapshots that include compacted files: which files are kept, and the effect
//! of a crash or of corruption.

use super::open;
use super::workload::{Model, Step, run};
use crate::disk::snapshot;
use crate::format::CHUNK_BYTES;
use crate::fs::simulation::{Fault, SimFs};
use crate::{Batch, Entry, EntryId, Persister, StorageError};

/// A workload that writes a snapshot of three files. It compacts the first two files, and then
/// compacts the result with the third.
fn history(compacted_bytes: usize) -> Vec<Step> {
    let id = |index| EntryId::new(index, 1);
    let entry = |index| Entry { id: id(index), tag: 0, data: Vec::new().into() };
    let snapshot =
        |index, kept| Step::Snapshot(Batch::default(), id(index), vec![index as u8], kept);
    vec![
        Step::Persist(Batch { entries: (1..9).map(entry).collect(), ..Batch::default() }),
        snapshot(1, 0),
        snapshot(2, 1),
        snapshot(3, 2),
        Step::Compaction(0..2, id(4), vec![4; compacted_bytes]),
        Step::Compaction(0..2, id(5), vec![5; compacted_bytes]),
        snapshot(6, 3),
        snapshot(7, 0),
        snapshot(8, 1),
    ]
}

/// Describes the snapshot files as text. Each file appears as the index of its last entry, followed
/// by one prime mark for each unit of its compaction count.
fn files(fs: &SimFs) -> String {
    let names = fs.contents().into_keys().filter(|name| name.starts_with("snapshot-"));
    let mut ids: Vec<_> = names.map(|name| snapshot::file_id_of(&name).expect(&name)).collect();
    ids.sort_unstable();
    let texts = ids
        .iter()
        .map(|id| id.last_included.index.to_string() + &"'".repeat(id.compaction_count as usize));
    texts.collect::<Vec<_>>().join(" ")
}

#[test]
fn compacted_files_stay_only_as_long_as_the_previous_snapshot_needs_them() {
    let expected = ["1 2 2' 3 4", "2' 3 3' 4 5", "3' 4 5 6", "3' 4 5 6 7", "7 8"];
    for (last, expected) in (4..).zip(expected) {
        let fs = SimFs::new();
        let progress = run(&fs, &history(9)[..=last]);
        assert_eq!(files(&fs), expected);
        assert_eq!(Model::of(&open(&fs).unwrap().load()), progress.acked);
        assert_eq!(files(&fs), expected, "after a restart");
    }
}

#[test]
fn a_compacted_file_that_no_snapshot_includes_is_removed() {
    let fs = SimFs::new();
    run(&fs, &history(9)[..=3]);
    let mut persister = open(&fs).unwrap();
    let current = persister.load().snapshot.unwrap();
    let writer = persister.snapshot_stage().begin_compaction(&current.files()[1]).unwrap().unwrap();
    drop(writer.finish().unwrap());
    assert_eq!(files(&fs), "1 2 3");
}

#[test]
fn a_crash_at_any_operation_of_a_compaction_leaves_the_old_snapshot_or_the_new_one() {
    let steps = &history(2 * CHUNK_BYTES + 1)[..=6];
    let mut crashes_within_compactions = 0;
    for operation in 0.. {
        let fs = SimFs::new();
        fs.plan(operation, Fault::Crash);
        let progress = run(&fs, steps);
        if progress.acked.base().index == 6 {
            break;
        }
        crashes_within_compactions +=
            usize::from(fs.contents().keys().any(|it| it.contains("-1.snap.")));

        for seed in 0..6 {
            let mut random = fastrand::Rng::with_seed(seed);
            let crashed = fs.after_power_cut(|| random.u64(..5) < seed);
            let found = Model::of(&open(&crashed).unwrap().load());
            assert!(progress.allows(&found), "operation {operation}, seed {seed}");
            assert!(files(&crashed).matches('\'').count() <= 2, "operation {operation}");
        }
    }
    assert!(crashes_within_compactions >= 10, "{crashes_within_compactions}");
}

#[test]
fn corruption_of_a_listed_file_is_survived_or_reported() {
    let steps = history(9);
    let previous = run(&SimFs::new(), &steps[..=4]).acked;
    let fs = SimFs::new();
    let current = run(&fs, &steps[..=5]).acked;

    for (name, good) in fs.contents() {
        let Some(id) = snapshot::file_id_of(&name) else { continue };
        // The head is zeros between its list and its end.
        let offsets = (0..160).chain(4090..good.len()).map(Some);
        for offset in offsets.chain([None]) {
            let mut contents = fs.contents();
            match offset {
                Some(offset) => contents.get_mut(&name).unwrap()[offset] ^= 1,
                None => drop(contents.remove(&name)),
            }

            let found = open(&SimFs::holding(&contents)).map(|mut it| Model::of(&it.load()));
            match (id.last_included.index, id.compaction_count, found) {
                (2, 1, Ok(found)) | (3, 0, Ok(found)) => assert_eq!(found, current, "{name}"),
                (3, 1, Ok(found)) | (5, 0, Ok(found)) => assert_eq!(found, previous, "{name}"),
                (4, 0, Err(StorageError::Damaged { path, .. })) => assert!(path.ends_with(&name)),
                (.., found) => panic!("{name} at {offset:?}: {found:?}"),
            }
        }
    }
}

#[test]
fn the_offsets_of_the_fifth_format_hold() {
    let fs = SimFs::new();
    run(&fs, &history(9)[..=4]);
    let compacted =
        fs.content("snapshot-00000000000000000002-00000000000000000001-1.snap").unwrap();
    let listing = fs.content(&snapshot::name(EntryId::new(4, 1))).unwrap();
    let number = |file: &[u8], at: usize| u32::from_le_bytes(file[at..at + 4].try_into().unwrap());

    assert_eq!([12, 72, 76].map(|at| number(&compacted, at)), [5, 1, 0]);
    assert_eq!([12, 72, 76].map(|at| number(&listing, at)), [5, 0, 2]);
    let checksum = number(&compacted, compacted.len() - 56);
    assert_eq!(
        [80, 88, 96, 104, 108, 112].map(|at| number(&listing, at)),
        [2, 1, 9, checksum, 1, 3]
    );
}

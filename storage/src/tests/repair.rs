//! The state that a repair salvages, the losses that it reports, and the files that it leaves
//! alone.

use std::assert_matches;
use std::fs;
use std::path::Path;

use super::inspect::{contents, directory, flip, locate_entry};
use super::options;
use crate::disk::{DiskOptions, DiskPersister};
use crate::inspect::{repair, verify};
use crate::{Batch, EntryId, Persister, Recovered, SnapshotMeta, StorageError};

fn opened(dir: &Path, node_id: u64) -> Recovered {
    DiskPersister::open(dir, DiskOptions { node_id, ..options() }).unwrap().load()
}

/// A directory with entry `index` damaged. It has a parent of its own, so that a test sees the
/// directories that a repair creates beside it.
fn damaged(index: u64) -> (tempfile::TempDir, std::path::PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let made = directory();
    let (path, offset) = locate_entry(made.path(), index);
    flip(&path, offset + 300);
    let dir = parent.path().join("node");
    fs::rename(made.path(), &dir).unwrap();
    (parent, dir)
}

#[test]
fn everything_before_the_damage_is_saved_for_a_new_node() {
    let (parent, dir) = damaged(33);
    let before: Vec<_> = contents(&dir).into_values().collect();
    let repaired = repair(&dir, 9).unwrap();
    assert_eq!(repaired.evidence, parent.path().join("node.old-1"));
    assert_eq!(repaired.snapshot, Some(EntryId::new(20, 1)));
    assert_eq!(repaired.entries, Some((EntryId::new(21, 1), EntryId::new(32, 1))));
    assert!(repaired.given_up[0].contains("entries 33 to 40"), "{:?}", repaired.given_up);
    let votes = |line: &String| line.contains("votes of the old node id");
    assert!(repaired.given_up.iter().any(votes), "{:?}", repaired.given_up);
    assert!(contents(&repaired.evidence).into_values().collect::<Vec<_>>() == before);
    assert!(verify(&dir).unwrap().is_clean());
    let error = DiskPersister::open(&dir, options()).err().unwrap();
    assert!(error.to_string().contains("made for node 9"), "{error}");
    let found = opened(&dir, 9);
    assert_eq!((found.hard_state.current_term, found.hard_state.voted_for), (2, None));
    assert_eq!(found.entries.len(), 12);
    assert_eq!(*found.entries[0].data, [21; 400]);
    assert_eq!(*found.snapshot.unwrap().bytes(), *vec![7; 70_000]);
}

#[test]
fn without_a_good_snapshot_an_older_one_and_more_of_the_log_are_saved() {
    let (_parent, dir) = damaged(33);
    flip(&dir.join("snapshot-00000000000000000020-00000000000000000001.snap"), 5000);
    let repaired = repair(&dir, 9).unwrap();
    assert_eq!(repaired.snapshot, Some(EntryId::new(10, 1)));
    assert_eq!(repaired.entries, Some((EntryId::new(11, 1), EntryId::new(32, 1))));
    assert_eq!(opened(&dir, 9).entries.len(), 22);
}

#[test]
fn a_directory_that_need_not_or_must_not_be_repaired_is_left_alone() {
    let good = directory();
    let before = contents(good.path());
    let error = repair(good.path(), 9).unwrap_err();
    assert!(error.to_string().contains("nothing to repair"), "{error}");
    assert!(contents(good.path()) == before);

    let (_parent, dir) = damaged(33);
    let before = contents(&dir);
    let error = repair(&dir, 1).unwrap_err();
    assert!(error.to_string().contains("new id"), "{error}");
    assert!(contents(&dir) == before);

    for name in contents(&dir).into_keys() {
        let is_snapshot = name.extension().is_some_and(|extension| extension == "snap");
        if is_snapshot || name.ends_with("wal-00000000000000000001.log") {
            fs::remove_file(name).unwrap();
        }
    }

    let error = repair(&dir, 9).unwrap_err();
    assert_matches!(error, StorageError::Foreign { .. }, "{error}");
    assert!(error.to_string().contains("start a new node"), "{error}");
}

/// The log may contradict the snapshot. This happens if a leader sent the snapshot just before the
/// node stopped, to replace entries that were never committed. A repair must not keep those
/// entries.
#[test]
fn entries_that_do_not_continue_the_snapshot_are_not_saved() {
    let (_parent, dir) = damaged(39);
    let segment_of = |index| locate_entry(&dir, index).0;
    let ends_segment = |index: &u64| segment_of(*index) != segment_of(index + 1);
    let last_included = EntryId::new((21..36).find(ends_segment).unwrap(), 2);
    let other = tempfile::tempdir().unwrap();
    let mut persister = DiskPersister::open(other.path(), options()).unwrap();
    let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
    let staged = persister.snapshot_stage().write_all(meta, &[9; 100]).unwrap();
    persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
    drop(persister);
    let name = format!("snapshot-{:020}-{:020}.snap", last_included.index, last_included.term);
    fs::copy(other.path().join(&name), dir.join(&name)).unwrap();
    let repaired = repair(&dir, 9).unwrap();
    assert_eq!((repaired.snapshot, repaired.entries), (Some(last_included), None));
}

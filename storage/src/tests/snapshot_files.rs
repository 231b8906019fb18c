//! Snapshots that build on others: which files are kept, and the effect of damage to each.

use std::assert_matches;
use std::fs;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;

use super::options;
use crate::disk::{DiskOptions, DiskPersister, snapshot};
use crate::format::{CHUNK_BYTES, HEAD_BYTES};
use crate::{Batch, Entry, EntryId, Persister, Snapshot, SnapshotFile, SnapshotMeta, StorageError};

/// A directory with a log, and a snapshot at every entry.
struct Rounds {
    persister: DiskPersister,
    current: Option<Snapshot>,
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta { last_included: EntryId::new(index, 1), ..SnapshotMeta::default() }
}

impl Rounds {
    fn begin(dir: &Path) -> Self {
        let mut persister = DiskPersister::open(dir, options()).unwrap();
        let current = persister.load().snapshot;
        Self { persister, current }
    }

    /// Appends an entry, and takes an incremental snapshot that reuses the first `kept` files of
    /// the current snapshot.
    fn next(&mut self, kept: usize) {
        let index = self.current.as_ref().map_or(0, |s| s.meta.last_included.index) + 1;
        let entry = Entry { id: EntryId::new(index, 1), tag: 0, data: vec![7; 100].into() };
        self.persister.persist(&Batch { entries: vec![entry], ..Batch::default() }).unwrap();
        let below: &[SnapshotFile] = self.current.as_ref().map_or(&[], |s| &s.files()[..kept]);
        let mut writer = self.persister.snapshot_stage().begin(meta(index), below).unwrap();
        writer.write(format!("{index} ").as_bytes()).unwrap();
        let staged = writer.finish().unwrap();
        let saved = self.persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
        self.current = Some(saved);
    }
}

/// The entries for which there are snapshot files.
fn files(dir: &Path) -> Vec<u64> {
    let names = fs::read_dir(dir).unwrap().map(|item| item.unwrap().file_name());
    let ids = names.filter_map(|name| snapshot::id_of(&name.to_string_lossy()));
    let mut indexes: Vec<u64> = ids.map(|id| id.index).collect();
    indexes.sort_unstable();
    indexes
}

#[test]
fn a_file_stays_as_long_as_a_snapshot_builds_on_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::begin(dir.path());
    for (kept, meant) in [
        (0, &[1][..]),
        (1, &[1, 2]),
        (2, &[1, 2, 3]),
        // The previous snapshot still needs the files 2 and 3.
        (1, &[1, 2, 3, 4]),
        (2, &[1, 4, 5]),
        (0, &[1, 4, 5, 6]),
        (1, &[6, 7]),
    ] {
        rounds.next(kept);
        assert_eq!(files(dir.path()), meant);
        drop(rounds);
        rounds = Rounds::begin(dir.path());
        assert_eq!(files(dir.path()), meant, "behind a restart");
    }
    assert_eq!(*rounds.current.unwrap().bytes(), *b"6 7 ");
}

/// Changes a byte of the content of the file that was written for entry `index`.
fn damage(dir: &Path, index: u64) {
    let path = dir.join(snapshot::name(EntryId::new(index, 1)));
    let mut bytes = fs::read(&path).unwrap();
    bytes[4096] ^= 1;
    fs::remove_file(&path).unwrap();
    fs::write(&path, bytes).unwrap();
}

#[test]
fn corruption_of_a_file_that_only_the_current_snapshot_uses_is_survived() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::begin(dir.path());
    (0..3).for_each(|kept| rounds.next(kept));
    drop(rounds);
    damage(dir.path(), 3);
    let mut rounds = Rounds::begin(dir.path());
    assert_eq!(*rounds.current.as_ref().unwrap().bytes(), *b"1 2 ");

    // The next snapshot builds on the fallback snapshot, and replaces the damaged one.
    let entry = rounds.persister.shape.last().index;
    assert_eq!(entry, 3, "the log has the rest");
    let below = rounds.current.take().unwrap();
    let mut writer = rounds.persister.snapshot_stage().begin(meta(entry), below.files()).unwrap();
    writer.write(b"three").unwrap();
    let staged = writer.finish().unwrap();
    rounds.persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
    drop(rounds);
    assert_eq!(*Rounds::begin(dir.path()).current.unwrap().bytes(), *b"1 2 three");
    assert_eq!(files(dir.path()), [1, 2, 3]);
}

#[test]
fn corruption_of_a_file_that_both_snapshots_share_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::begin(dir.path());
    (0..3).for_each(|kept| rounds.next(kept));
    drop(rounds);
    damage(dir.path(), 1);
    let Err(error) = DiskPersister::open(dir.path(), options()) else { panic!("it was opened") };
    assert_matches!(&error, StorageError::Damaged { path, .. }
        if *path == dir.path().join(snapshot::name(EntryId::new(1, 1))),
        "{error}");
}

#[test]
fn no_snapshot_builds_on_a_missing_or_damaged_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::begin(dir.path());
    (0..3).for_each(|kept| rounds.next(kept));
    let files = rounds.current.clone().unwrap().files().to_vec();
    let stage = rounds.persister.snapshot_stage();
    assert!(stage.begin(meta(4), &files).is_ok());
    assert!(stage.begin(meta(4), &files[1..]).is_err(), "the second is not the first");
    for index in 1..=3 {
        let path = dir.path().join(snapshot::name(EntryId::new(index, 1)));
        let good = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(stage.begin(meta(4), &files).is_err(), "{index} is gone");
        for at in [20, good.len() - 40] {
            let mut bytes = good.clone();
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            assert!(stage.begin(meta(4), &files).is_err(), "{index} is damaged at {at}");
        }
        fs::write(&path, good).unwrap();
    }
    assert!(stage.begin(meta(4), &files).is_ok());
}

#[test]
fn a_snapshot_that_cannot_be_read_keeps_every_older_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::begin(dir.path());
    for kept in [0, 1, 0] {
        rounds.next(kept);
    }

    drop(rounds);
    let previous = dir.path().join(snapshot::name(EntryId::new(2, 1)));
    let good = fs::read(&previous).unwrap();
    fs::remove_file(&previous).unwrap();
    let mut rounds = Rounds::begin(dir.path());
    assert_eq!(files(dir.path()), [1, 3]);
    fs::write(&previous, good).unwrap();
    rounds.next(0);
    assert_eq!(files(dir.path()), [3, 4], "the others are not needed any more");
}

/// Changes a byte of the file for entry `index` in place, so that existing maps see the change.
fn spoil(dir: &Path, index: u64, at: u64) {
    let path = dir.join(snapshot::name(EntryId::new(index, 1)));
    let mut permissions = fs::metadata(&path).unwrap().permissions();
    permissions.set_mode(0o600);
    fs::set_permissions(&path, permissions).unwrap();
    let file = fs::File::options().read(true).write(true).open(&path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

#[test]
fn corruption_of_an_open_snapshot_is_reported_with_its_offset() {
    for map_files in [true, false] {
        for is_opened_again in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let options = || DiskOptions { map_files, ..options() };
            let mut persister = DiskPersister::open(dir.path(), options()).unwrap();
            persister.load();
            let entries = (1..=2).map(|index| Entry {
                id: EntryId::new(index, 1),
                tag: 0,
                data: Vec::new().into(),
            });
            let entries = entries.collect();
            persister.persist(&Batch { entries, ..Batch::default() }).unwrap();
            let mut current: Option<Snapshot> = None;
            for (index, len) in [(1, 3 * CHUNK_BYTES + 5), (2, 100)] {
                let below = current.as_ref().map_or(&[][..], Snapshot::files);
                let mut writer = persister.snapshot_stage().begin(meta(index), below).unwrap();
                writer.write(&vec![7; len]).unwrap();
                let staged = writer.finish().unwrap();
                let saved = persister.save_state_and_snapshot(&Batch::default(), staged);
                current = Some(saved.unwrap());
            }
            if is_opened_again {
                drop((persister, current.take()));
                persister = DiskPersister::open(dir.path(), options()).unwrap();
                current = persister.load().snapshot;
            }
            let current = current.unwrap();
            current.check(0, usize::MAX).unwrap();
            spoil(dir.path(), 1, (HEAD_BYTES + 2 * CHUNK_BYTES + 9) as u64);
            // The last byte of the last file.
            spoil(dir.path(), 2, (HEAD_BYTES + 99) as u64);
            let place = |at: usize, len: usize| match current.check(at, len) {
                Ok(()) => None,
                Err(StorageError::Damaged { path, offset, .. }) => Some((path, offset)),
                Err(error) => panic!("{error}"),
            };
            let of = |index: u64, chunk: usize| {
                let path = dir.path().join(snapshot::name(EntryId::new(index, 1)));
                map_files.then_some((path, (HEAD_BYTES + chunk * CHUNK_BYTES) as u64))
            };
            assert_eq!(place(0, 2 * CHUNK_BYTES), None);
            assert_eq!(place(0, 2 * CHUNK_BYTES + 1), of(1, 2), "in the same chunk");
            assert_eq!(place(3 * CHUNK_BYTES, 5), None, "behind it, and before the other");
            assert_eq!(place(3 * CHUNK_BYTES, 6), of(2, 0));
            assert_eq!(place(usize::MAX, 7), None);
        }
    }
}

#[test]
fn a_file_is_written_back_in_small_steps_between_its_syncs() {
    const STEP_BYTES: u64 = 256 << 10;
    let disk = super::SimFs::new();
    let persister = super::open(&disk).unwrap();
    let mut writer = persister.snapshot_stage().begin(meta(1), &[]).unwrap();
    let syncs_before = disk.syncs();
    writer.write(&vec![7; 4 << 20]).unwrap();

    // Every eighth step is a sync instead.
    let starts = (0..16).filter(|nth| nth % 8 != 7).map(|nth| HEAD_BYTES as u64 + nth * STEP_BYTES);
    let expected: Vec<_> = starts.map(|start| start..start + STEP_BYTES).collect();
    assert_eq!(disk.writebacks(), expected);
    assert_eq!(disk.syncs() - syncs_before, 2);
}

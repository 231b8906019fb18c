//! A scrub detects every changed byte that a checksum covers, and reports no false positives while
//! the directory is being written.

use std::assert_matches;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::options;
use crate::format::HEAD_BYTES;
use crate::{Batch, DiskOptions, DiskPersister, Entry, EntryId, Persister, SnapshotMeta};

/// A directory with small segments, and the last index of its log.
struct Directory {
    persister: DiskPersister,
    last: u64,
}

impl Directory {
    fn open(dir: &Path) -> Self {
        let options = DiskOptions { segment_bytes: 32 << 10, prepare_spares: true, ..options() };
        let mut persister = DiskPersister::open(dir, options).unwrap();
        let last = persister.load().entries.last().map_or(0, |entry| entry.id.index);
        Self { persister, last }
    }

    fn append(&mut self, len: usize) {
        self.last += 1;
        let entry = Entry { id: EntryId::new(self.last, 1), tag: 0, data: vec![7; len].into() };
        self.persister.persist(&Batch { entries: vec![entry], ..Batch::default() }).unwrap();
    }

    /// Fills some segments, and saves a snapshot before the last entry.
    fn grow(&mut self) {
        for len in [900, 200_000, 900, 9000] {
            self.append(len);
        }
        let meta = SnapshotMeta { last_included: EntryId::new(self.last, 1), ..Default::default() };
        self.append(900);
        let staged = self.persister.snapshot_stage().write_all(meta, &vec![5; 300_000]).unwrap();
        self.persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
    }

    fn scrub(&self) -> Vec<String> {
        self.persister.scrubber().unwrap().scrub(&mut |_| true).unwrap()
    }
}

fn flip(path: &Path, offset: u64) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

#[test]
fn a_changed_byte_or_a_missing_file_is_found_in_each_segment_and_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut directory = Directory::open(dir.path());
    (0..2).for_each(|_| directory.grow());
    drop(directory);
    let directory = Directory::open(dir.path());
    assert_eq!(directory.scrub(), [""; 0]);

    let paths = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let is_data = |path: &Path| path.extension().is_some_and(|it| it == "log" || it == "snap");
    let paths: Vec<_> = paths.filter(|path| is_data(path)).collect();
    assert!(paths.len() >= 5, "two snapshots, sealed segments and the active one: {paths:?}");
    for path in paths {
        let is_named = || {
            let damage = directory.scrub();
            matches!(&damage[..], [only] if only.contains(path.to_str().unwrap()))
        };
        let content = std::fs::read(&path).unwrap();
        let last_used = content.iter().rposition(|byte| *byte != 0).unwrap();
        for offset in [20, HEAD_BYTES + 20, HEAD_BYTES + 600, last_used] {
            flip(&path, offset as u64);
            assert!(is_named(), "{}, offset {offset}", path.display());
            flip(&path, offset as u64);
        }

        let away = dir.path().join("away");
        std::fs::rename(&path, &away).unwrap();
        assert!(is_named(), "{} is missing", path.display());

        // No user can open a link that points to itself.
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(is_named(), "{} cannot be opened", path.display());
        std::fs::rename(&away, &path).unwrap();
    }
    assert_eq!(directory.scrub(), [""; 0]);
}

#[test]
fn files_removed_during_a_scrub_are_not_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut directory = Directory::open(dir.path());
    (0..2).for_each(|_| directory.grow());

    let scrubber = directory.persister.scrubber().unwrap();
    let mut pieces = 0;
    let damage = scrubber.scrub(&mut |_| {
        pieces += 1;
        directory.grow();
        true
    });
    assert_eq!(damage.unwrap(), [""; 0]);
    assert!(pieces > 3, "all files of the first list were removed meanwhile");
}

#[test]
fn writes_in_progress_during_a_scrub_are_not_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut directory = Directory::open(dir.path());
    let scrubber = directory.persister.scrubber().unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..10).for_each(|_| directory.grow());
            is_done.store(true, Ordering::SeqCst);
        });
        while !is_done.load(Ordering::SeqCst) {
            assert_eq!(scrubber.scrub(&mut |_| true).unwrap(), [""; 0]);
        }
    });
}

#[test]
fn the_divergence_marker_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut was_diverged = false;
    for is_diverged in [false, true, true, false, false] {
        let directory = Directory::open(dir.path());
        let scrubber = directory.persister.scrubber().unwrap();
        assert_eq!(scrubber.was_diverged(), was_diverged);
        scrubber.set_diverged(is_diverged).unwrap();
        was_diverged = is_diverged;
    }
}

#[test]
fn a_changed_byte_is_found_in_the_identity() {
    let dir = tempfile::tempdir().unwrap();
    let directory = Directory::open(dir.path());
    flip(&dir.path().join("IDENTITY"), 20);
    let damage = directory.scrub();
    assert_matches!(&damage[..], [only] if only.contains("IDENTITY is damaged"), "{damage:?}");
}

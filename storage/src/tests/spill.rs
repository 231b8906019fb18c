//! Corrupt bytes from a spill file never enter a snapshot.

use std::assert_matches;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use super::options;
use crate::fs::{Fs, FsFile, LockGuard, OpenMode, RealFs};
use crate::{DiskPersister, EntryId, Persister, SnapshotMeta, StorageError};

/// The real file system, on which a spilled file keeps the name `spilled`.
struct NamedSpills;

impl Fs for NamedSpills {
    fn unlink(&self, path: &Path) -> io::Result<()> {
        if path.file_name().unwrap().to_string_lossy().starts_with("spill-") {
            return RealFs.rename(path, &path.with_file_name("spilled"));
        }
        RealFs.unlink(path)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        RealFs.create_dir(dir)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn FsFile>> {
        RealFs.open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealFs.rename(from, to)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealFs.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealFs.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        RealFs.lock(path)
    }

    fn lock_to_read(&self, path: &Path) -> io::Result<Option<Box<dyn LockGuard>>> {
        RealFs.lock_to_read(path)
    }
}

#[test]
fn a_page_that_is_lost_fails_the_snapshot_also_if_only_a_copy_of_it_is_left() {
    for is_dropped_before in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let persister = DiskPersister::open_on(Arc::new(NamedSpills), dir.path(), &options());
        let persister = persister.unwrap();
        let stage = persister.snapshot_stage();
        let meta = SnapshotMeta { last_included: EntryId::new(1, 1), ..SnapshotMeta::default() };

        let spilled = stage.spill(&[&[7; 9000], &[8; 9000]]).unwrap();
        stage.write_all(meta.clone(), &spilled[1]).expect("the bytes are intact");

        let file = std::fs::File::options().write(true).open(dir.path().join("spilled")).unwrap();
        file.write_all_at(&[0; 4096], 3 * 4096).unwrap();
        assert!(spilled[0].check().is_ok() && spilled[1].check().is_err());

        let copy = spilled[1].to_vec();
        let _kept = (!is_dropped_before).then_some(spilled);
        for _attempt in 0..2 {
            let error = stage.write_all(meta.clone(), &copy).unwrap_err();
            assert_matches!(error, StorageError::Damaged { offset: 12_288, .. }, "{error}");
        }
    }
}

//! A received snapshot whose last chunks never arrive.

use oarlock_storage::{DiskOptions, DiskPersister, SnapshotMeta};

use super::*;

#[test]
fn an_abandoned_snapshot_leaves_nothing_and_the_next_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let persister = DiskPersister::open(dir.path(), DiskOptions::new(1)).unwrap();
    let mut writer = LogWriter::new(Box::new(persister));
    let piece = |index, first| {
        let last_included = oarlock_storage::EntryId::new(index, 1);
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        WriteStep::Receive { meta, first, data: vec![7; 100_000] }
    };
    let begun = |index: u64| {
        let names = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name());
        let prefix = format!("snapshot-{index:020}");
        names.filter(|name| name.to_string_lossy().starts_with(&prefix)).count()
    };
    writer.write(vec![piece(7, true), piece(7, false)]).unwrap();
    assert_eq!(begun(7), 1);
    writer.write(vec![piece(7, false), WriteStep::Abandon]).unwrap();
    assert_eq!(begun(7), 0);
    writer.write(vec![piece(8, true), WriteStep::Abandon, piece(9, true)]).unwrap();
    assert_eq!((begun(8), begun(9)), (0, 1));
}

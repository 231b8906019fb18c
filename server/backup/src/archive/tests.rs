//! Writers, pruners and readers on one directory.

use std::fs;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use oarlock_storage::{Entry, EntryId};

use super::blocks::MARK_BYTES;
use super::chain::{Chain, Folders};
use super::gaps::{look_for_fork, recall, review};
use super::names::{ArchiveFile, archive_of, folder_of, unix_time};
use super::pruner::{Pruner, Retention, give_way};
use super::queue::{Entries, Queue};
use super::writer::Writer;

const KEEP_ALL: Retention = Retention {
    oldest: Duration::ZERO,
    of_own_backups: (Duration::ZERO, Duration::ZERO),
    newest: Duration::ZERO,
    reserve_bytes: 0,
};

fn entries(history: &str, indexes: RangeInclusive<u64>) -> Vec<Entry> {
    let entry = |index| Entry {
        id: EntryId::new(index, 1),
        tag: 0,
        data: format!("{history}{index}").into_bytes().into(),
    };
    indexes.map(entry).collect()
}

struct Shelf(tempfile::TempDir);

impl Shelf {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn archive(&self) -> PathBuf {
        archive_of(self.0.path(), 7)
    }

    /// One life of `node`, which writes a file for each of `ranges`.
    fn write(&self, node: u64, history: &str, ranges: &[(u64, u64)]) -> Arc<Queue> {
        let queue = Arc::<Queue>::default();
        let mut writer = Writer::new(Arc::clone(&queue), self.archive(), node, Duration::ZERO);
        for &(first, last) in ranges {
            writer.round(&mut [(1, entries(history, first..=last))].into(), true);
        }
        queue
    }

    fn files(&self) -> Vec<ArchiveFile> {
        ArchiveFile::list(&[folder_of(&self.archive(), 1)]).unwrap()
    }

    fn chain(&self) -> Chain {
        Chain::at(
            Folders { on_disks: vec![folder_of(&self.archive(), 1)], ..Folders::default() },
            1,
        )
    }
}

#[test]
fn a_damaged_file_is_reported_unless_another_nodes_file_has_its_entries() {
    let shelf = Shelf::new();
    shelf.write(2, "a", &[(3, 7)]);
    shelf.write(1, "a", &[(1, 3), (4, 6), (7, 9)]);
    let [_, damaged, bridge, _] = &shelf.files()[..] else { panic!("{:?}", shelf.files()) };
    let whole = fs::read(damaged.path()).unwrap();

    for has_bridge in [true, false] {
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            // No entry depends on the mark.
            let flipped = (at >= MARK_BYTES).then_some(&flipped[..]);
            for bytes in flipped.into_iter().chain([&whole[..at]]) {
                fs::write(damaged.path(), bytes).unwrap();
                let mut chain = shelf.chain();
                assert!(
                    chain.by_ref().eq(entries("a", 1..=if has_bridge { 9 } else { 3 })),
                    "at {at}"
                );
                assert_eq!(
                    chain.obstacle().is_some_and(|why| why.contains(".log: ")),
                    !has_bridge,
                    "at {at}"
                );
            }
        }
        _ = fs::remove_file(bridge.path());
    }
}

#[test]
fn files_of_diverged_histories_are_neither_mixed_nor_pruned_as_duplicates() {
    let shelf = Shelf::new();
    shelf.write(1, "old", &[(1, 4), (5, 20)]);
    shelf.write(2, "new", &[(1, 4), (5, 9)]);
    shelf.write(3, "new", &[(1, 2)]);
    for node in 1..=3 {
        Pruner::new(shelf.archive(), node).prune(KEEP_ALL).unwrap();
    }
    assert!(shelf.chain().eq(entries("new", 1..=9)));
    assert_eq!(shelf.files().iter().map(|it| it.node).collect::<Vec<_>>(), [1, 2, 2, 1]);
}

#[test]
fn old_files_are_pruned_but_even_a_full_disk_keeps_those_since_the_newest_backup() {
    let shelf = Shelf::new();
    let [oldest, newest, _] = [(1, 3), (4, 6), (7, 9)].map(|range| {
        shelf.write(1, "a", &[range]);
        unix_time()
    });
    let mut pruner = Pruner::new(shelf.archive(), 1);
    pruner
        .prune(Retention { oldest, of_own_backups: (Duration::ZERO, oldest), ..KEEP_ALL })
        .unwrap();
    assert_eq!(shelf.files().len(), 3);
    for (reserve_bytes, first) in [(0, 4), (u64::MAX, 7)] {
        assert_eq!(
            pruner.prune(Retention { oldest, newest, reserve_bytes, ..KEEP_ALL }).unwrap(),
            reserve_bytes > 0
        );
        assert_eq!(shelf.files()[0].first, first);
    }
}

#[test]
fn entries_wait_while_the_directory_is_missing_or_full() {
    let shelf = Shelf::new();
    let queue = Arc::<Queue>::default();
    let mut writer = Writer::new(Arc::clone(&queue), shelf.archive(), 1, Duration::MAX);
    let mut unwritten: Entries = [(1, entries("a", 1..=5))].into();
    let mut round = |reserve_bytes| {
        queue.status.lock().reserve_bytes = reserve_bytes;
        writer.round(&mut unwritten, false);
        let status = queue.status.lock();
        (status.error.is_some(), status.is_full, shelf.chain().count())
    };

    fs::remove_dir(shelf.0.path()).unwrap();
    assert_eq!(round(0), (true, false, 0));
    fs::create_dir(shelf.0.path()).unwrap();
    assert_eq!(round(u64::MAX), (false, true, 0));
    assert_eq!(round(0), (false, false, 5));
}

#[test]
fn skipped_entries_are_a_gap_unless_another_node_or_a_later_backup_has_them() {
    let elsewhere = |range| vec![Shelf::new().write(2, "a", &[range]).runs.lock().report()];
    for (shared, others, newest, is_gap) in [
        (None, vec![], 0, true),
        (Some((3, 6)), vec![], 0, false),
        (Some((3, 5)), vec![], 0, true),
        (None, elsewhere((4, 6)), 0, false),
        (None, elsewhere((5, 9)), 0, true),
        (None, vec![], u64::MAX, false),
    ] {
        let shelf = Shelf::new();
        shelf.write(2, "a", shared.as_slice());
        let queue = shelf.write(1, "a", &[(1, 3), (7, 9)]);
        review(&queue.runs, &shelf.archive(), newest, &others, Duration::ZERO);

        let runs = queue.runs.lock();
        assert_eq!(runs.gaps() == [1], is_gap, "{shared:?}, {others:?}");
        assert_eq!(runs.report().needs_backup_after.is_some(), is_gap);
    }
}

#[test]
fn a_gap_ends_with_the_second_backup_after_it_whatever_the_clocks_say() {
    let shelf = Shelf::new();
    let queue = shelf.write(1, "a", &[(1, 3), (7, 9)]);
    for (newest, is_gap) in [(10, true), (10, true), (20, true), (30, false)] {
        review(&queue.runs, &shelf.archive(), newest, &[], Duration::ZERO);
        assert_eq!(queue.runs.lock().gaps() == [1], is_gap, "{newest}");
    }
}

#[test]
fn a_gap_ends_with_the_second_new_backup_after_the_clock_was_set_back() {
    let shelf = Shelf::new();
    let queue = shelf.write(1, "a", &[(1, 3), (7, 9)]);
    let checks = [
        (500, 600, true),
        (510, 600, true),
        // The clock is set back, and the node sees only an old backup. Then two new ones complete.
        (10, 100, true),
        (20, 100, true),
        (30, 100, false),
    ];
    for (newest, latest, is_gap) in checks {
        queue.runs.lock().forget_times_after(latest);
        review(&queue.runs, &shelf.archive(), newest, &[], Duration::ZERO);
        assert_eq!(queue.runs.lock().gaps() == [1], is_gap, "{newest}");
    }
}

#[test]
fn a_node_whose_log_was_rolled_back_behind_its_archive_requests_a_backup() {
    let shelf = Shelf::new();
    let queue = shelf.write(1, "a", &[(1, 100)]);
    for (last_index, is_fork) in [(99, false), (50, true)] {
        look_for_fork(&queue.runs, &shelf.archive(), 1, (unix_time(), last_index));
        assert_eq!(queue.runs.lock().report().needs_backup_after.is_some(), is_fork);
    }

    // The clock is set back.
    queue.runs.lock().forget_times_after(100);
    assert_eq!(queue.runs.lock().report().needs_backup_after, Some(100));
}

#[test]
fn a_gap_since_the_newest_backup_is_found_again_after_a_restart() {
    for (first, newest, is_gap) in [(7, 0, true), (4, 0, false), (7, u64::MAX, false)] {
        let shelf = Shelf::new();
        shelf.write(1, "a", &[(1, 3), (first, 9)]);
        let start = unix_time();
        let queue = shelf.write(1, "a", &[(10, 12)]);
        recall(&queue.runs, &shelf.archive(), 1, start);
        review(&queue.runs, &shelf.archive(), newest, &[], Duration::ZERO);
        assert_eq!(queue.runs.lock().gaps() == [1], is_gap, "{first}, {newest}");
    }
}

#[test]
fn files_deleted_to_free_disk_space_leave_a_gap_whatever_other_nodes_report() {
    let shelf = Shelf::new();
    let other = shelf.write(2, "a", &[(1, 9)]);
    assert!(give_way(&shelf.archive(), 0).unwrap().is_empty());
    let removed = give_way(&shelf.archive(), u64::MAX).unwrap();
    assert_eq!((removed[&1].last, shelf.files().len()), (Some(9), 0));

    let queue = Queue::default();
    queue.runs.lock().cut(1, 9, unix_time());
    review(&queue.runs, &shelf.archive(), 0, &[other.runs.lock().report()], Duration::ZERO);
    assert_eq!(queue.runs.lock().gaps(), [1]);
}

//! Old segments and snapshots are removed, and their space is free for new ones.

use std::path::Path;
use std::sync::Arc;

use super::full::wait_until;
use super::workload::{Model, Step, random_steps, run_with};
use super::{open, open_with, options};
use crate::disk::files::Files;
use crate::disk::remover::Remover;
use crate::fs::RealFs;
use crate::fs::simulation::{Fault, SimFs};
use crate::{Batch, DiskOptions, DiskPersister, Entry, EntryId, Persister, Snapshot, SnapshotMeta};

fn with_threads() -> DiskOptions {
    DiskOptions { prepare_spares: true, ..options() }
}

/// A persister whose log is compacted.
struct Rounds {
    persister: DiskPersister,
    last: u64,
}

impl Rounds {
    fn of(mut persister: DiskPersister) -> Self {
        let last = persister.load().snapshot.map_or(0, |found| found.meta.last_included.index);
        Self { persister, last }
    }

    fn append(&mut self, count: u64) {
        for _ in 0..count {
            self.last += 1;
            let id = EntryId::new(self.last, 1);
            let entry = Entry { id, tag: 0, data: vec![7; 900].into() };
            self.persister.persist(&Batch { entries: vec![entry], ..Batch::default() }).unwrap();
        }
    }

    /// Appends enough entries for a new segment, and then saves a snapshot with `content`.
    fn snapshot(&mut self, content: &[u8]) -> Snapshot {
        self.append(16);
        let last_included = EntryId::new(self.last, 1);
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        let staged = self.persister.snapshot_stage().write_all(meta, content).unwrap();
        self.persister.save_state_and_snapshot(&Batch::default(), staged).unwrap()
    }
}

fn names(dir: &Path) -> Vec<String> {
    let items = std::fs::read_dir(dir).unwrap();
    items.map(|item| item.unwrap().file_name().into_string().unwrap()).collect()
}

#[virtual_time::test]
fn the_remover_is_done_when_it_is_dropped_and_survives_a_missing_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut remover = Remover::new(Arc::new(Files::new(Arc::new(RealFs), dir.path())));
    std::fs::write(dir.path().join("a"), [7; 1000]).unwrap();
    std::fs::write(dir.path().join("b"), [7; 1000]).unwrap();
    remover.remove(vec!["a".to_owned()]);
    remover.remove(["missing", "b"].map(str::to_owned).into());
    drop(remover);
    assert_eq!(names(dir.path()), [""; 0]);
}

#[virtual_time::test]
fn a_closed_directory_has_two_snapshots_and_the_log_after_the_first() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..4 {
        let mut rounds = Rounds::of(DiskPersister::open(dir.path(), with_threads()).unwrap());
        (0..3).for_each(|round| _ = rounds.snapshot(&vec![round; 100_000]));
        drop(rounds);
        let names = names(dir.path());
        let count = |end: &str| names.iter().filter(|name| name.ends_with(end)).count();
        assert_eq!(count(".snap"), 2, "{names:?}");
        assert!(count(".log") < 20, "{names:?}");
    }
}

#[virtual_time::test]
fn a_snapshot_stays_readable_when_its_file_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut rounds = Rounds::of(DiskPersister::open(dir.path(), with_threads()).unwrap());
    let held: Vec<Snapshot> = (0..6).map(|round| rounds.snapshot(&vec![round; 100_000])).collect();
    drop(rounds);
    for (snapshot, round) in held.iter().zip(0..) {
        assert!(*snapshot.bytes() == vec![round; 100_000], "that of round {round} has changed");
    }
}

#[virtual_time::test]
fn an_oversized_snapshot_is_not_kept_as_a_fallback() {
    let disk = SimFs::new();
    let mut rounds = Rounds::of(open(&disk).unwrap());
    let snapshots = || disk.contents().into_keys().filter(|name| name.ends_with("1.snap")).count();
    rounds.snapshot(&vec![1; 40 << 20]);
    rounds.snapshot(&[2; 10]);
    assert_eq!(snapshots(), 1);
    rounds.snapshot(&[3; 10]);
    assert_eq!(snapshots(), 2);
    drop(rounds);
    let found = open(&disk.after_power_cut(|| false)).unwrap().load();
    assert_eq!(*found.snapshot.unwrap().bytes(), [3; 10]);
}

#[virtual_time::test]
fn while_there_is_no_room_old_files_are_removed_at_once() {
    let disk = SimFs::new();
    let mut rounds = Rounds::of(open_with(&disk, &with_threads()).unwrap());
    rounds.snapshot(&vec![3; 50_000]);
    rounds.snapshot(&vec![3; 50_000]);
    rounds.append(1);
    let last_included = EntryId::new(rounds.last, 1);
    let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
    let staged = rounds.persister.snapshot_stage().write_all(meta, &vec![4; 50_000]).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    for _ in 0..100 {
        if !rounds.persister.has_room() {
            break;
        }
        rounds.append(1);
        wait_until("it is known if there is room", || rounds.persister.wal.is_settled());
    }

    assert!(!rounds.persister.has_room());
    rounds.persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
    wait_until("there is room again", || rounds.persister.has_room());
}

#[virtual_time::test]
#[ignore = "exhaustive"]
fn a_crash_with_background_threads_leaves_the_old_state_or_the_new() {
    let mut random = fastrand::Rng::with_seed(11);
    for seed in 0..400 {
        let steps: Vec<Step> = random_steps(seed, 60);
        let fs = SimFs::new();
        fs.plan(random.u64(20..500), Fault::Crash);
        let progress = run_with(&fs, &with_threads(), &steps, &Model::default());
        for survives in [0, 50, 100] {
            let crashed = fs.after_power_cut(|| random.u8(..100) < survives);
            let found = open(&crashed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let found = { found }.load();
            let found = Model::of(&found);
            assert!(progress.allows(&found), "seed {seed}: found {found:#?} of {progress:#?}");
        }
    }
}

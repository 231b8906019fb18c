//! The thread that prepares segments.

use std::path::Path;
use std::sync::Arc;

use super::full::wait_until;
use super::workload::{Model, Step, perform, random_steps};
use super::{DIR, open_with, options};
use crate::disk::files::Files;
use crate::disk::segment_pool::{SPARES_MAX, SegmentPool};
use crate::disk::{DiskOptions, DiskPersister};
use crate::fs::simulation::{Fault, SimFs};
use crate::{Batch, Entry, EntryId, Persister};

#[virtual_time::test]
fn workloads_come_out_the_same_with_spares() {
    for seed in 0..40 {
        let fs = SimFs::new();
        let options = DiskOptions { prepare_spares: true, ..options() };
        let mut persister = open_with(&fs, &options).unwrap();
        let mut model = Model::default();
        for step in random_steps(seed, 40) {
            if matches!(step, Step::Restart) {
                drop(persister);
                persister = open_with(&fs, &options).unwrap();
            } else {
                perform(&mut persister, &step).unwrap();
            }
            model = model.after(&step);
        }
        drop(persister);
        let found = open_with(&fs.after_power_cut(|| false), &options).unwrap().load();
        assert_eq!(Model::of(&found), model, "seed {seed}");
    }
}

const SEGMENT_BYTES: u64 = 2 << 20;
const ENTRY_BYTES: usize = 16 << 10;
/// Slightly more entries than fit in a segment.
const SEGMENT_ENTRIES: u64 = SEGMENT_BYTES / ENTRY_BYTES as u64;

fn open_paced(fs: &SimFs) -> DiskPersister {
    let options = DiskOptions { segment_bytes: SEGMENT_BYTES, prepare_spares: true, ..options() };
    open_with(fs, &options).unwrap()
}

/// Appends the entry `index`, and waits for the zeros that it has earned.
fn append(persister: &mut DiskPersister, index: u64) {
    let data = vec![index as u8; ENTRY_BYTES].into();
    let entries = vec![Entry { id: EntryId::new(index, 1), tag: 0, data }];
    persister.persist(&Batch { entries, ..Batch::default() }).unwrap();
    wait_until("the zeros that are due", || persister.wal.is_settled());
}

/// This also shows that the log never waits for a spare, because the rest of that spare would then
/// be written at once.
#[virtual_time::test]
fn spares_are_filled_at_the_pace_of_the_log() {
    let fs = SimFs::new();
    let mut persister = open_paced(&fs);
    for index in 1..=4 * SEGMENT_ENTRIES {
        let before = fs.written_bytes();
        append(&mut persister, index);
        let written_bytes = fs.written_bytes() - before;
        assert!(written_bytes < 160 << 10, "entry {index} caused writes of {written_bytes} bytes");
    }
    assert_eq!(persister.wal.closed_numbers().count(), 4);
}

#[virtual_time::test]
fn a_spare_reserves_its_space_first_and_is_finished_when_the_log_waits() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), SEGMENT_BYTES);
    spares.prepare(1);
    wait_until("the allocation", || spares.is_settled());
    assert_eq!((fs.used_bytes() as u64, fs.written_bytes()), (SEGMENT_BYTES, 0));

    fs.set_capacity(Some(fs.used_bytes()));
    assert!(spares.take().is_some());
    assert_eq!(fs.written_bytes(), SEGMENT_BYTES);
}

#[virtual_time::test]
fn a_crash_while_a_spare_is_half_prepared_loses_nothing() {
    let fs = SimFs::new();
    let mut persister = open_paced(&fs);
    let before = fs.written_bytes();
    let last = SEGMENT_ENTRIES * 2 / 3;
    (1..=last).for_each(|index| append(&mut persister, index));
    let zeroed_bytes = fs.written_bytes() - before - persister.wal.written_bytes();
    assert!((SEGMENT_BYTES / 4..SEGMENT_BYTES * 3 / 4).contains(&zeroed_bytes), "{zeroed_bytes}");

    let mut random = fastrand::Rng::with_seed(1);
    let power_cuts = [0, 50, 100].map(|percent| fs.after_power_cut(|| random.u8(..100) < percent));
    let killed = fs.after_kill();
    assert!(killed.content("spare-1.tmp").is_some());
    for crashed in power_cuts.into_iter().chain([killed]) {
        // Without spares, opening deletes leftover files before it returns.
        let without_spares = DiskOptions { segment_bytes: SEGMENT_BYTES, ..options() };
        let mut reopened = open_with(&crashed, &without_spares).unwrap();
        assert_eq!(reopened.load().entries.len() as u64, last);
        assert!(crashed.content("spare-1.tmp").is_none());
        drop(reopened);

        let mut reopened = open_paced(&crashed);
        drop(reopened.load());
        (last + 1..=SEGMENT_ENTRIES).for_each(|index| append(&mut reopened, index));
        assert_eq!(reopened.wal.closed_numbers().count(), 1, "the log has used a new spare");

        let entries = open_paced(&crashed.after_power_cut(|| false)).load().entries;
        assert_eq!(entries.len() as u64, SEGMENT_ENTRIES);
        for entry in entries {
            assert!(entry.data[..] == vec![entry.id.index as u8; ENTRY_BYTES], "{:?}", entry.id);
        }
    }
}

fn files(fs: &SimFs) -> Arc<Files> {
    Arc::new(Files::new(Arc::new(fs.clone()), Path::new(DIR)))
}

#[virtual_time::test]
fn a_spare_is_retried_once_there_is_space() {
    // The file's creation, its write and its sync fail in turn.
    for operation in 0..3 {
        let fs = SimFs::new();
        let mut spares = SegmentPool::new(files(&fs), 8192);
        fs.plan(operation, Fault::Error(std::io::ErrorKind::StorageFull));
        spares.prepare(1);
        // Usually `None`, but the thread may already have retried.
        let early = spares.take();
        assert!(fs.has_failed(), "operation {operation}");
        // There is space again, and the thread notices that by itself.
        wait_until("a spare", || !spares.is_short_of_space());
        let spare = early.or_else(|| spares.take()).unwrap();
        assert_eq!(spare.file.read_at(0, 8192).unwrap(), [0; 8192]);
        assert!(spares.take().is_none());
    }
}

#[virtual_time::test]
fn a_spare_can_be_requested_again_after_an_io_error() {
    for operation in 0..3 {
        let fs = SimFs::new();
        let mut spares = SegmentPool::new(files(&fs), 8192);
        fs.plan(operation, Fault::Error(std::io::ErrorKind::Other));
        spares.prepare(1);
        assert!(spares.take().is_none() && fs.has_failed(), "operation {operation}");
        assert!(!spares.is_short_of_space());
        spares.prepare(1);
        let spare = spares.take().unwrap();
        assert_eq!(spare.file.read_at(0, 8192).unwrap(), [0; 8192]);
    }
}

#[virtual_time::test]
fn an_io_error_clears_the_out_of_space_state() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), 8192);
    fs.set_capacity(Some(4096));
    spares.prepare(1);
    wait_until("no space", || spares.is_short_of_space());
    fs.plan(0, Fault::Error(std::io::ErrorKind::Other));
    wait_until("an end of it", || !spares.is_short_of_space());
    fs.set_capacity(None);
    assert!(spares.take().is_none(), "none is made before one is asked for");
    spares.prepare(1);
    assert!(spares.take().is_some());
}

#[virtual_time::test]
fn a_loan_from_a_closed_pool_takes_nothing_from_the_next_owner() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), 8192);
    let lender = spares.reserved_space();
    spares.prepare(1);
    spares.pace(0, 0);
    wait_until("a spare", || spares.is_settled());
    drop(spares);

    // The next owner removes such files when it opens the directory.
    files(&fs).unlink("spare-1.tmp").unwrap();
    let mut next = SegmentPool::new(files(&fs), 8192);
    next.prepare(1);
    next.pace(0, 0);
    wait_until("a spare of the same name", || next.is_settled());
    let before = fs.contents();
    drop(lender.lend());
    assert_eq!(fs.contents(), before);
}

#[virtual_time::test]
fn lent_space_is_free_until_the_loan_ends() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), 8192);
    let lender = spares.reserved_space();
    spares.prepare(2);
    spares.pace(0, 0);
    wait_until("two spares", || spares.is_settled());
    spares.keep(1);
    let loans = [lender.lend(), lender.lend()];
    assert_eq!(fs.used_bytes(), 8192, "one is kept");
    assert!(spares.is_short_of_space() && spares.take().is_some() && spares.take().is_none());
    let [first, second] = loans;
    drop(first);
    assert!(spares.is_short_of_space());
    drop(second);
    wait_until("the other", || !spares.is_short_of_space());
    assert!(spares.take().is_some());
}

#[virtual_time::test]
fn the_space_of_an_unfinished_spare_is_also_lent() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), 8 << 20);
    fs.set_capacity(Some(3 << 20));
    spares.prepare(1);
    wait_until("no room", || spares.is_short_of_space());
    assert_eq!(fs.used_bytes(), 3 << 20, "as much as there is");
    let loan = spares.reserved_space().lend();
    assert_eq!(fs.used_bytes(), 0);
    fs.set_capacity(None);
    drop(loan);
    wait_until("a spare", || !spares.is_short_of_space());
    assert_eq!(spares.take().unwrap().file.len().unwrap(), 8 << 20);
}

#[virtual_time::test]
fn the_pool_creates_exactly_the_requested_number_of_spares() {
    let fs = SimFs::new();
    let mut spares = SegmentPool::new(files(&fs), 3 << 20);
    assert!(spares.take().is_none(), "none was asked for");
    spares.prepare(SPARES_MAX);
    spares.prepare(1);
    let taken: Vec<_> = (0..SPARES_MAX).map(|_| spares.take().unwrap()).collect();
    assert!(taken.iter().all(|spare| spare.file.len().unwrap() == 3 << 20));
    assert_ne!(taken[0].name, taken[1].name, "each has a name of its own");
    assert!(spares.take().is_none());
    assert_eq!(fs.contents().len(), SPARES_MAX);
}

#[virtual_time::test]
fn dropping_a_pool_ends_its_thread() {
    let files = files(&SimFs::new());
    for rounds in 0..200 {
        let mut spares = SegmentPool::new(Arc::clone(&files), 2 << 20);
        for _ in 0..rounds % 3 {
            spares.prepare(1 + rounds % 2);
        }
        drop(spares);
        // The thread had the only other handle, and is gone.
        assert_eq!(Arc::strong_count(&files), 1);
    }
}

//! Explores the interleavings (`oarlock_sync::model`) of three threads: the thread that
//! preallocates spare segments, the log writer that takes them, and a snapshot writer that borrows
//! their disk space by deleting them. The scheduler may switch threads at each operation of the
//! simulated disk.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use oarlock_sync::model::{deadlines_come_early, explore, find, pause};
use oarlock_sync::{Condvar, Mutex, now, thread};

use super::DIR;
use crate::disk::files::Files;
use crate::disk::segment_pool::SegmentPool;
use crate::fs::simulation::{Fault, SimFs};

const SCHEDULES: usize = 2000;
const FILE_BYTES: u64 = 1024;

fn spares() -> (SimFs, SegmentPool) {
    let fs = SimFs::new();
    let files = Files::new(Arc::new(fs.clone()), Path::new(DIR));
    let spares = SegmentPool::new(Arc::new(files), FILE_BYTES);
    (fs, spares)
}

fn wait(time: Duration) {
    let until = now() + time;
    let mutex = Mutex::new(());
    let never = Condvar::new();
    while !never.wait_until(&mut mutex.lock(), until).timed_out() {}
}

#[track_caller]
fn take(spares: &SegmentPool) {
    let spare = spares.take().expect("one was asked for, and there is space");
    let zeros = vec![0; FILE_BYTES as usize];
    assert_eq!(spare.file.read_at(0, FILE_BYTES).expect("it is whole"), zeros, "{}", spare.name);
}

/// The writer asks for spares and takes them one by one.
fn taken() {
    let (_, mut spares) = spares();
    spares.prepare(2);
    take(&spares);
    spares.prepare(2);
    take(&spares);
    take(&spares);
    assert!(spares.take().is_none(), "no more were asked for");
    // The thread may be about to fall asleep when the log is closed.
    pause();
    drop(spares);
}

/// A snapshot borrows the spares' disk space while spares are being created. No spare may occupy
/// the space during the loan, and the spares must be created after it.
fn lent() {
    let (fs, mut spares) = spares();
    let lender = spares.reserved_space();
    spares.prepare(2);
    let borrower = thread::spawn(move || {
        let loan = lender.lend();
        assert_eq!(fs.used_bytes(), 0, "lent, and used");
        drop(loan);
    });
    borrower.join().expect("a borrower");

    // Give the spare thread time to notice that the loan has ended.
    wait(Duration::from_millis(50));
    if !deadlines_come_early() {
        take(&spares);
        take(&spares);
    }
}

/// A writer and a borrower run at once. Both finish, and every spare that is taken is complete.
fn lent_and_taken() {
    let (_, mut spares) = spares();
    let lender = spares.reserved_space();
    spares.prepare(2);
    let borrower = thread::spawn(move || drop(lender.lend()));
    for _ in 0..2 {
        if let Some(spare) = spares.take() {
            assert_eq!(spare.file.len().expect("it is there"), FILE_BYTES, "{}", spare.name);
        }
    }
    borrower.join().expect("a borrower");
}

/// The log is closed at any moment, perhaps while its space is lent.
fn closed() {
    let (fs, mut spares) = spares();
    let lender = spares.reserved_space();
    spares.prepare(2);
    let borrower = thread::spawn(move || drop(lender.lend()));
    drop(spares);
    borrower.join().expect("a borrower");
    let used = fs.used_bytes() as u64;
    assert!(used <= 2 * FILE_BYTES, "{used} bytes are left");
}

/// One operation fails for lack of space. The spare thread must retry by itself.
fn full(operation: u64) {
    let (fs, mut spares) = spares();
    fs.plan(operation, Fault::Error(std::io::ErrorKind::StorageFull));
    spares.prepare(1);
    assert!(spares.take().is_none() || !spares.is_short_of_space());
    wait(Duration::from_millis(50));
    assert!(
        !spares.is_short_of_space() || deadlines_come_early(),
        "it is tried again without being asked"
    );
}

#[test]
fn spares_are_made_as_they_are_wanted() {
    explore(SCHEDULES, taken);
}

#[test]
fn the_space_of_spares_is_lent() {
    explore(SCHEDULES, lent);
    explore(SCHEDULES, lent_and_taken);
}

#[test]
fn the_pool_can_be_dropped_at_any_moment() {
    explore(SCHEDULES, closed);
}

#[test]
fn spares_are_retried_once_there_is_space() {
    for operation in 0..3 {
        explore(SCHEDULES / 2, move || full(operation));
    }
}

#[test]
fn mistakes_with_spares_are_found() {
    let mistakes: [(&str, fn()); 3] = [
        ("a segment is ready without a notification", taken),
        ("a loan ends without a notification", lent),
        ("a loan does not wait for the segment in the making", lent),
    ];
    for (mistake, scene) in mistakes {
        let found = find(mistake, SCHEDULES, scene).expect(mistake);
        eprintln!("| {mistake} | {} | {}", found.schedules, found.message);
    }
}

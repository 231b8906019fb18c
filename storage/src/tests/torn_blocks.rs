//! Disks whose physical sectors are larger than their logical ones. A power cut can destroy the
//! whole physical sector that is being written, so no acknowledged data may share it.

use std::path::Path;
use std::sync::Arc;

use super::workload::{Model, Step, WorkloadState, random_steps, rounds, run_with};
use super::{DIR, open_with, options};
use crate::disk::files::Files;
use crate::disk::reading::log_reader;
use crate::fs::simulation::{Fault, SimFs};
use crate::{Batch, Entry, EntryId, HardState, Persister, StorageError};
use crate::{DiskOptions, Identity};

const BLOCK: usize = 4096;

fn long_segments() -> DiskOptions {
    DiskOptions { segment_bytes: 32 << 10, ..options() }
}

/// Opens `fs`, and checks that all acknowledged data is still there. Returns false if the directory
/// is refused as corrupt. That happens if the power cut has left garbage in the batch that was
/// being written.
#[track_caller]
fn check(fs: &SimFs, progress: &WorkloadState, context: &str) -> bool {
    match open_with(fs, &long_segments()) {
        Ok(mut persister) => {
            let found = Model::of(&persister.load());
            assert!(progress.allows(&found), "{context}: found {found:#?}\nof {progress:#?}");
            true
        }
        Err(StorageError::Damaged { .. }) => {
            let files = Files::new(Arc::new(fs.clone()), Path::new(DIR));
            let identity = Identity { cluster_id: 0, node_id: 1 };
            let Model { entries, .. } = &progress.acked;
            let saved = log_reader::salvage(&files, identity, progress.acked.base().index).unwrap();
            let is_saved = |entry| saved.entries.contains(entry);
            assert!(entries.iter().all(is_saved), "{context}: of {progress:#?}");
            false
        }
        Err(error) => panic!("{context}: {error}"),
    }
}

/// Runs `steps` many times, each time on a new disk from `start` and with a power cut before a
/// different operation. Destroys in turn each physical sector that was being written, and opens the
/// result. Returns how many of these directories were opened, and how many were refused.
fn spoil_each_block(start: impl Fn() -> SimFs, steps: &[Step], acked: &Model) -> (usize, usize) {
    let mut opened = 0;
    let mut refused = 0;
    for operation in 0.. {
        fastrand::seed(3);
        let fs = start();
        fs.plan(operation, Fault::Crash);
        let progress = run_with(&fs, &long_segments(), steps, acked);
        if !fs.has_failed() {
            return (opened, refused);
        }
        for (fill, survives) in [(0, false), (0, true), (0xee, false), (0xee, true)] {
            for nth in 0.. {
                let Some(torn) = fs.after_torn_block(nth, fill, survives) else { break };
                let context = format!("operation {operation}, block {nth}, {fill}, {survives}");
                let is_opened = check(&torn, &progress, &context);
                (opened, refused) =
                    (opened + usize::from(is_opened), refused + usize::from(!is_opened));
            }
        }
    }
    unreachable!("the steps come to an end")
}

#[test]
#[ignore = "exhaustive"]
fn a_destroyed_block_holds_nothing_that_was_acknowledged() {
    for steps in [random_steps(4, 60), rounds(3, 120)] {
        let start = || SimFs::new().with_blocks_of(BLOCK);
        let (opened, refused) = spoil_each_block(start, &steps, &Model::default());
        assert!(opened > 100 && refused > 50, "{opened} opened, {refused} refused");
    }
}

fn append(index: u64) -> Step {
    let entry = Entry { id: EntryId::new(index, 1), tag: 0, data: vec![7; 300].into() };
    Step::Persist(Batch { entries: vec![entry], ..Batch::default() })
}

/// A directory is moved to a disk with larger physical sectors, so that its existing batches share
/// sectors. One segment also lacks its closing record (seal), which recovery must write without
/// endangering the batch before it.
#[test]
fn a_directory_that_moves_to_a_disk_with_longer_sectors_loses_nothing() {
    let mut unsealed = 0;
    for operation in 0.. {
        fastrand::seed(3);
        let before: Vec<Step> = (1..100).map(append).collect();
        let old = SimFs::new();
        old.plan(operation, Fault::Crash);
        let progress = run_with(&old, &long_segments(), &before, &Model::default());
        if !old.has_failed() {
            break;
        }
        // Try every crash around the rotation to the next segment, and a sample of the others.
        let killed = old.after_kill();
        let segments = killed.contents().keys().filter(|name| name.starts_with("wal-")).count();
        if segments < 2 && !operation.is_multiple_of(50) {
            continue;
        }
        unsealed += usize::from(segments > 1);
        let start = || SimFs::holding(&killed.contents()).with_blocks_of(BLOCK);
        let mut moved = open_with(&start(), &long_segments()).unwrap();
        let found = Model::of(&moved.load());
        assert!(progress.allows(&found), "operation {operation}");
        let next = found.last().index + 1;
        spoil_each_block(start, &[append(next), append(next + 1)], &found);
        if unsealed > 6 {
            return;
        }
    }
    panic!("no segment was without its seal");
}

#[test]
fn a_destroyed_vote_slot_loses_no_vote() {
    let vote = |term| {
        let hard_state = Some(HardState { current_term: term, voted_for: Some(term) });
        Step::Persist(Batch { hard_state, ..Batch::default() })
    };
    let steps: Vec<Step> = (1..6).map(vote).collect();
    let start = || SimFs::new().with_blocks_of(BLOCK);
    let (opened, _) = spoil_each_block(start, &steps, &Model::default());
    assert!(opened > 20, "{opened}");
}

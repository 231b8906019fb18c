//! A large state is written in pieces.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::EntryId;
use crate::SnapshotMeta;
use crate::replicated::state_machine::Frozen;
use crate::rules::SnapshotReason;
use oarlock_storage::{Batch, Compaction, MemoryPersister, Persister, SnapshotFile};

/// A frozen state that calls `flush` after its first 1000 bytes.
struct Flushed(Vec<u8>);

impl Frozen for Flushed {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let (first, others) = self.0.split_at(1000);
        out.write_all(first)?;
        out.flush()?;
        out.write_all(others)
    }
}

/// Writes a state of `len` bytes as a snapshot, and checks the written bytes. `goes_on` is called
/// between pieces, and cancels the snapshot by returning false. Returns the byte counts at which
/// `goes_on` was called, and whether the whole state was written.
fn written(len: usize, goes_on: impl Fn(u64) -> bool) -> (Vec<u64>, bool) {
    let mut persister = MemoryPersister::new();
    persister.load();
    let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    let last_included = EntryId::new(1, 1);
    let frozen = FrozenState {
        meta: SnapshotMeta { last_included, ..SnapshotMeta::default() },
        why: SnapshotReason::DiskIsFull,
        state: Box::new(Flushed(content.clone())),
    };
    let mut asked = Vec::new();
    let mut goes_on = |written| {
        asked.push(written);
        goes_on(written)
    };
    let staged = frozen
        .write_staged(&*persister.snapshot_stage(), &mut Compactions::default(), &mut goes_on)
        .unwrap();
    let is_written = staged.is_some();
    if let Some(staged) = staged {
        let entries =
            vec![oarlock_storage::Entry { id: last_included, tag: 0, data: Vec::new().into() }];
        persister.persist(&Batch { entries, ..Batch::default() }).unwrap();
        let snapshot = persister.save_state_and_snapshot(&Batch::default(), staged).unwrap();
        assert!(*snapshot.bytes() == *content);
    }
    (asked, is_written)
}

#[test]
fn a_large_state_may_pause_after_every_piece_and_a_small_one_never() {
    let len = 7 << 20;
    let (asked, is_written) = written(len, |_| true);
    assert!(is_written);
    assert_eq!(asked.len(), len / PIECE_BYTES - 1, "{asked:?}");
    assert!(asked.array_windows().all(|[a, b]| b - a == PIECE_BYTES as u64));
    assert_eq!(written(PIECE_BYTES, |_| true), (Vec::new(), true));
}

#[test]
fn an_unwanted_snapshot_is_abandoned() {
    let (asked, is_written) = written(7 << 20, |written| written < 3 << 20);
    assert!(!is_written && asked.len() == (3 << 20) / PIECE_BYTES, "{asked:?}");
}

/// A state of 1 MiB on top of one file, for which it starts a compaction that never ends. The compaction counts the
/// bytes that it is asked to read.
struct Compacting(Vec<SnapshotFile>, Arc<AtomicU64>);

struct CountingCompaction(Arc<AtomicU64>);

impl Compaction for CountingCompaction {
    fn advance(&mut self, bytes: u64, _: &mut dyn Write) -> io::Result<bool> {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Ok(false)
    }
}

impl Frozen for Compacting {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&vec![7; 1 << 20])
    }

    fn below(&self) -> &[SnapshotFile] {
        &self.0
    }

    fn next_compaction(
        &self,
        _: &[SnapshotFile],
        _: &[Range<usize>],
    ) -> Option<(Range<usize>, Box<dyn Compaction>)> {
        Some((0..1, Box::new(CountingCompaction(Arc::clone(&self.1)))))
    }
}

#[test]
fn a_compaction_keeps_up_with_a_snapshot_one_piece_at_a_time() {
    let read_bytes = Arc::new(AtomicU64::new(0));
    let below = vec![SnapshotFile::new(EntryId::new(1, 1), Arc::new(vec![7]))];
    let frozen = FrozenState {
        meta: SnapshotMeta { last_included: EntryId::new(2, 1), ..SnapshotMeta::default() },
        why: SnapshotReason::LogIsLong { limit: 1 },
        state: Box::new(Compacting(below, Arc::clone(&read_bytes))),
    };

    let mut read_at_pauses = vec![0];
    let mut pause = |_| {
        read_at_pauses.push(read_bytes.load(Ordering::Relaxed));
        true
    };
    let stage = MemoryPersister::new().snapshot_stage();
    frozen.write_staged(&*stage, &mut Compactions::default(), &mut pause).unwrap().unwrap();
    read_at_pauses.push(read_bytes.load(Ordering::Relaxed));

    assert_eq!(read_at_pauses.last(), Some(&(READ_PER_WRITTEN_BYTE << 20)));
    let longest_step = read_at_pauses.array_windows().map(|[a, b]| b - a).max();
    assert_eq!(longest_step, Some(PIECE_BYTES as u64));
}

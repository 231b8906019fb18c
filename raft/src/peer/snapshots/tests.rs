//! A large state is written in pieces.

use super::*;
use crate::EntryId;
use crate::SnapshotMeta;
use crate::replicated::state_machine::Frozen;
use crate::rules::SnapshotReason;
use oarlock_storage::{Batch, MemoryPersister, Persister};

/// A frozen state and its length hint. It calls `flush` after its first 1000 bytes.
struct Flushed(Vec<u8>, Option<u64>);

impl Frozen for Flushed {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let (first, others) = self.0.split_at(1000);
        out.write_all(first)?;
        out.flush()?;
        out.write_all(others)
    }

    fn len_hint(&self) -> Option<u64> {
        self.1
    }
}

/// Writes a state of `len` bytes as a snapshot, and checks the written bytes. `goes_on` is called
/// between pieces, and cancels the snapshot by returning false. Returns the byte counts at which
/// `goes_on` was called, and whether the whole state was written.
fn written(len: usize, hint: Option<u64>, goes_on: impl Fn(u64) -> bool) -> (Vec<u64>, bool) {
    let mut persister = MemoryPersister::new();
    persister.load();
    let content: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    let last_included = EntryId::new(1, 1);
    let frozen = FrozenState {
        meta: SnapshotMeta { last_included, ..SnapshotMeta::default() },
        why: SnapshotReason::DiskIsFull,
        state: Box::new(Flushed(content.clone(), hint)),
    };
    let mut asked = Vec::new();
    let mut goes_on = |written| {
        asked.push(written);
        goes_on(written)
    };
    let staged = frozen
        .write_staged(&*persister.snapshot_stage(), &mut Merges::default(), &mut goes_on)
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
    for hint in [None, Some(len as u64)] {
        let (asked, is_written) = written(len, hint, |_| true);
        assert!(is_written);
        assert_eq!(asked.len(), len / PIECE_BYTES - 1, "{asked:?}");
        assert!(asked.windows(2).all(|pair| pair[1] - pair[0] == PIECE_BYTES as u64));
    }
    assert_eq!(written(PIECE_BYTES, Some(7), |_| true), (Vec::new(), true));
}

#[test]
fn an_unwanted_snapshot_is_abandoned() {
    let (asked, is_written) = written(7 << 20, None, |written| written < 3 << 20);
    assert!(!is_written && asked.len() == (3 << 20) / PIECE_BYTES, "{asked:?}");
}

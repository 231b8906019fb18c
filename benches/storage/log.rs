//! The storage engine as the benches drive it: a log that is appended to and compacted.

use oarlock_storage::{Batch, DiskOptions, DiskPersister, Entry, EntryId, Persister, SnapshotMeta};

/// After this many bytes the log is compacted, and the baseline starts over at its beginning.
pub(crate) const KEPT_BYTES: u64 = 64 << 20;

/// A log whose entries all have the same value.
pub(crate) struct Log {
    persister: DiskPersister,
    next_index: u64,
    entry: Entry,
    /// The bytes of values appended since the last compaction.
    kept_bytes: u64,
}

impl Log {
    pub(crate) fn open(dir: &std::path::Path, options: DiskOptions, value: usize) -> Self {
        let mut persister = DiskPersister::open(dir, options).expect("a new directory");
        persister.load();

        // The value has no zeros and no runs, which a disk could store more cheaply.
        let data: Vec<u8> = (0..value).map(|at| (at * 31 % 251) as u8 + 1).collect();
        let entry = Entry { id: EntryId::new(0, 1), tag: 0, data: data.into() };
        Self { persister, next_index: 1, entry, kept_bytes: 0 }
    }

    /// A batch of `count` entries that share their data.
    pub(crate) fn batch(&self, count: u64) -> Batch {
        Batch { entries: vec![self.entry.clone(); count as usize], ..Batch::default() }
    }

    /// Numbers the entries and makes them durable. The numbering costs next to nothing.
    pub(crate) fn append(&mut self, batch: &mut Batch) {
        for entry in &mut batch.entries {
            entry.id.index = self.next_index;
            self.next_index += 1;
        }
        self.persister.persist(batch).expect("a disk that works");
        self.kept_bytes += (batch.entries.len() * self.entry.data.len()) as u64;
    }

    /// Replaces all entries by a small snapshot, once they have [`KEPT_BYTES`].
    pub(crate) fn compact_if_due(&mut self) {
        if self.kept_bytes < KEPT_BYTES {
            return;
        }
        let last_included = EntryId::new(self.next_index - 1, self.entry.id.term);
        let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
        let staged = self.persister.snapshot_stage().write_all(meta, &[7; 1024]);
        let staged = staged.expect("room for a snapshot");
        let saved = self.persister.save_state_and_snapshot(&Batch::default(), staged);
        saved.expect("a disk that works");
        self.kept_bytes = 0;
    }
}

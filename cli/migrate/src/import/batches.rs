//! Sends the commands for many small keys in batches, on several connections at once.
//!
//! The thread that reads the RDB files fills the batches. Each of several worker threads sends one batch at a time, so
//! the cluster already has the next batch while it commits the previous one.

use std::collections::BTreeSet;

use anyhow::anyhow;
use crossbeam_channel::{Sender, bounded};
use oarlock_keyspace::key_slot;
use oarlock_keyspace::rdb_file::KeyRecord;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::target::{Session, Target};

const WORKERS: usize = 4;

/// A batch is full at `KEYS_MAX` keys, or at `FULL_BYTES` bytes of keys and values.
const KEYS_MAX: usize = 4096;
const FULL_BYTES: u64 = 1 << 20;

/// A key with its sequence number in the RDB files, and the data that a worker needs for it.
pub(super) struct Item<T> {
    pub(super) number: u64,
    pub(super) record: KeyRecord,
    pub(super) load: T,
}

/// The filling side of the batches.
pub(super) struct Batches<'a, T> {
    /// Keys of one database.
    filling: Vec<Item<T>>,
    bytes: u64,
    to_workers: Sender<Vec<Item<T>>>,
    shared: &'a Shared,
}

#[derive(Default)]
struct Shared {
    /// The batches that have been started and not completed. Each is identified by the sequence number of its first
    /// key.
    open: Mutex<BTreeSet<u64>>,
    /// Why a worker has given up.
    failure: Mutex<Option<anyhow::Error>>,
}

/// Calls `fill`, which adds keys to the batches. Worker threads call `work` for each batch, with the number of the
/// batch's database. Returns when all batches are done.
pub(super) fn run<T: Send>(
    target: &Target,
    fill: impl FnOnce(&mut Batches<'_, T>) -> anyhow::Result<()>,
    work: impl Fn(&mut Session<'_>, u64, Vec<Item<T>>) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let shared = Shared::default();
    let (to_workers, queue) = bounded::<Vec<Item<T>>>(1);
    let worker = || {
        let mut session = target.session();
        for mut batch in queue.iter().filter(|_| shared.failure.lock().is_none()) {
            let first = batch[0].number;
            // Sort the keys by slot, so that keys of the same Raft group are adjacent. A node executes a connection's
            // commands in order, so it waits for the earlier commands whenever the next one goes to another group.
            batch.sort_by_cached_key(|item| key_slot(&item.record.key));
            match work(&mut session, batch[0].record.db, batch) {
                Ok(()) => _ = shared.open.lock().remove(&first),
                Err(error) => _ = shared.failure.lock().get_or_insert(error),
            }
        }
    };

    let filled = Thread::scope(|scope| {
        let mut batches = Batches { filling: Vec::new(), bytes: 0, to_workers, shared: &shared };
        for _ in 0..WORKERS {
            Thread::optional("import").spawn_scoped(scope, worker)?;
        }
        fill(&mut batches).and_then(|()| batches.flush())
    });
    shared.failure.into_inner().map_or(filled, Err)
}

impl<T> Batches<'_, T> {
    pub(super) fn add(&mut self, item: Item<T>) -> anyhow::Result<()> {
        if self.filling.last().is_some_and(|last| last.record.db != item.record.db) {
            self.flush()?;
        }
        if self.filling.is_empty() {
            self.shared.open.lock().insert(item.number);
        }

        self.bytes += item.record.key.len() as u64 + item.record.unpacked_bytes;
        self.filling.push(item);
        if self.filling.len() >= KEYS_MAX || self.bytes >= FULL_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Passes the batch on, even if it is not full.
    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        self.bytes = 0;
        let batch = std::mem::take(&mut self.filling);
        let has_failed = self.shared.failure.lock().is_some();
        if has_failed || (!batch.is_empty() && self.to_workers.send(batch).is_err()) {
            // `run` returns the worker's own error.
            return Err(anyhow!("a worker has given up"));
        }
        Ok(())
    }

    /// The sequence number of the first key in the oldest batch that has not been completed.
    pub(super) fn first_open(&self) -> Option<u64> {
        self.shared.open.lock().first().copied()
    }
}

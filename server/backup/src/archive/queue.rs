//! The queue of entries from the appliers to the archive's writer, and the status that the writer publishes.
//!
//! An applier never waits for the archive. If the queue is full, its entries are dropped.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use oarlock_kvserver::sharding::LogHook;
use oarlock_raft::memory;
use oarlock_storage::Entry;
use parking_lot::{Condvar, Mutex};

use super::gaps::Runs;

/// The queue's size limit is the process's memory limit divided by this number, and at most [`BYTES_MAX`]. As long as
/// the writer keeps up, the queued entries use little extra memory, because the Raft logs hold the same bytes anyway.
const MEMORY_FRACTION: u64 = 16;
const BYTES_MAX: u64 = 256 << 20;

/// The writer is woken early once this many bytes are queued.
const WAKING_BYTES: u64 = 4 << 20;

/// About how much memory an entry takes besides its data.
const ENTRY_OVERHEAD_BYTES: u64 = 128;

/// A memory-mapped entry counts towards the queue's size limit with its length divided by this number. It uses no heap
/// memory, but it is not free either, because it keeps the mapped file in use.
const MAPPED_FRACTION: u64 = 16;

/// The entries of each group.
pub(crate) type Entries = BTreeMap<u64, Vec<Entry>>;

#[derive(Debug, Default)]
pub struct Queue {
    state: Mutex<State>,
    /// Signalled when the writer should write at once or exit, and when it has exited.
    changed: Condvar,
    pub(crate) runs: Mutex<Runs>,
    pub status: Mutex<Status>,
}

/// What the node's health shows of the archive.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Why the writer's last round has failed.
    pub error: Option<String>,
    /// The archive leaves this many bytes of its disk free, for the next backup and for the node.
    pub reserve_bytes: u64,
    /// Whether the writer is paused to preserve that reserve.
    pub is_full: bool,
    /// When files were last deleted early to preserve that reserve.
    pub shortened_at: Option<Instant>,
    /// The archive's folder, if it is on the disk of the node's data.
    pub(super) beside_data: Option<PathBuf>,
    /// The size of the node's data files. If the archive is on the same disk, it keeps this many bytes free for
    /// compactions and growth of the data, even if it must delete files and so cause a gap.
    pub(super) store_bytes: u64,
}

impl Status {
    /// The archive grows only while this many bytes of its disk are free.
    pub(super) fn bytes_left_free(&self) -> u64 {
        // `reserve_bytes` may be several seconds out of date, so also take the current size of the data into account.
        self.reserve_bytes.max(self.beside_data.as_ref().map_or(0, |_| 2 * self.store_bytes))
    }
}

#[derive(Debug, Default)]
struct State {
    entries: Entries,
    bytes: u64,
    /// When the oldest of those entries was queued.
    since: Option<Instant>,
    /// The same for the entries that the writer has taken, and has not synced.
    taken_bytes: u64,
    taken_since: Option<Instant>,
    must_hurry: bool,
    is_closed: bool,
    has_ended: bool,
}

pub(crate) fn bytes_of(entry: &Entry) -> u64 {
    let len = entry.data.len() as u64;
    ENTRY_OVERHEAD_BYTES + if entry.data.is_mapped() { len / MAPPED_FRACTION } else { len }
}

impl LogHook for Queue {
    fn take(&self, group: u64, entries: &[Entry]) {
        let bytes_max = (memory::limit().bytes / MEMORY_FRACTION).min(BYTES_MAX);
        let mut state = self.state.lock();
        if state.bytes + state.taken_bytes >= bytes_max {
            return;
        }

        state.entries.entry(group).or_default().extend_from_slice(entries);
        state.bytes += entries.iter().map(bytes_of).sum::<u64>();
        state.since.get_or_insert_with(Instant::now);
        if state.bytes >= WAKING_BYTES.min(bytes_max / 4) && !state.must_hurry {
            drop(state);
            self.hurry();
        }
    }

    fn hurry(&self) {
        self.state.lock().must_hurry = true;
        self.changed.notify_all();
    }
}

impl Queue {
    /// Records the size of the node's data files, so that the archive leaves enough disk space for them. Returns the
    /// archive's folder if it is on the same disk as the data, in which case the archive deletes files when the data
    /// needs the space.
    pub fn yield_to_store_of(&self, store_bytes: u64) -> Option<PathBuf> {
        let mut status = self.status.lock();
        status.store_bytes = store_bytes;
        status.beside_data.clone()
    }

    /// How long the oldest entry that is not synced yet has been waiting.
    pub fn lag(&self) -> Duration {
        let state = self.state.lock();
        state.taken_since.or(state.since).map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until `deadline` at most, and moves all queued entries to `unwritten`. Returns whether the queue is
    /// closed.
    pub(crate) fn wait_for_entries(&self, unwritten: &mut Entries, deadline: Instant) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_until(&mut state, |it| !it.must_hurry && !it.is_closed, deadline);
        state.must_hurry = false;
        state.taken_bytes += std::mem::take(&mut state.bytes);
        state.taken_since = state.taken_since.or(state.since.take());
        let entries = std::mem::take(&mut state.entries);
        let is_closed = state.is_closed;
        drop(state);

        for (group, entries) in entries {
            unwritten.entry(group).or_default().extend(entries);
        }
        is_closed
    }

    /// Notes that the writer holds only the entries that are `unwritten`.
    pub(super) fn end_round(&self, unwritten: &Entries, is_last: bool) {
        let bytes = unwritten.values().flatten().map(bytes_of).sum();
        let since = self.state.lock().taken_since.filter(|_| bytes > 0);
        self.hold(bytes, since, is_last);
    }

    /// Records that the writer has taken `bytes` of entries from the queue and has not archived them yet. `since` is
    /// when the oldest of them began to wait. The bucket uploader leaves ticks (the heartbeat entries of an idle group)
    /// out of `since`, because it delays them on purpose.
    pub(crate) fn hold(&self, bytes: u64, since: Option<Instant>, is_last: bool) {
        let mut state = self.state.lock();
        state.taken_bytes = bytes;
        state.taken_since = since;
        state.has_ended = is_last;
        self.changed.notify_all();
    }

    /// Tells the writer to exit, and returns whether it did so within `time_max`.
    pub(crate) fn close(&self, time_max: Duration) -> bool {
        let mut state = self.state.lock();
        state.is_closed = true;
        self.changed.notify_all();
        self.changed.wait_while_for(&mut state, |it| !it.has_ended, time_max);
        state.has_ended
    }
}

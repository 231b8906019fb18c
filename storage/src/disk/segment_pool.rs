//! Spare segments: files that a background thread fills with zeros in advance, so that the log
//! writer does not have to wait for that when it rotates.
//!
//! Overwriting a zero-filled segment needs no new disk space, except on a copy-on-write file
//! system. So the first sign of a full disk is that a spare cannot be created, while the log can
//! still be written. [`Persister::has_room`](crate::Persister::has_room) then returns false, so
//! that a leader can reject new writes before the log runs out of space. The thread retries the
//! spare every half second.
//!
//! # Pacing
//!
//! Writing a whole spare at once would delay the log's syncs. All replicas need their spares at the
//! same log position, so a majority would not hide that delay. The thread therefore only allocates
//! a new spare, which reserves its disk space. It then writes the zeros in small steps, as the log
//! earns *credit* for them with its own writes ([`SegmentPool::pace`]). An idle log causes no work.
//!
//! The thread ignores the credit, and writes as fast as it can, in three cases:
//!
//! - The log writer waits for the spare.
//! - The file could not be allocated, so only the zeros can reserve its space.
//! - The disk was full, and only finished spares prove that it has space again.
//!
//! A spare has a temporary name until it becomes a segment, so recovery deletes it, finished or not.
//!
//! # Lending space to a snapshot
//!
//! Saving a snapshot frees disk space, because old segments can then be deleted, but the snapshot
//! needs space first. If it runs out of space, it takes a [`Loan`]: the pool deletes its spares,
//! and creates no new ones until the loan ends. Without that pause, the thread would compete with
//! the snapshot for the space that was just freed. A spare that the log is about to need is not
//! deleted.
//!
//! The log cannot start a new segment during a loan, however much space has become free. The holder
//! of a loan must therefore never wait for the log.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_sync::threads::Thread;
use oarlock_sync::{Condvar, Mutex, MutexGuard, now, planted};

use super::files::Files;
use super::segment::{ZeroedFile, zero};
use crate::StorageError;
use crate::fs::OpenMode;

/// The number of spares kept ready for a growing log.
pub(crate) const SPARES_MAX: usize = 2;

/// The thread waits until it has credit for this many bytes of zeros. If the log writes faster than
/// the thread, the credit accumulates and the steps grow, up to `SYNC_BYTES`.
const STEP_BYTES: u64 = 64 << 10;

/// How many bytes of a spare are filled with zeros between two syncs. A small amount keeps these
/// syncs short, so that they do not delay the syncs of the log. While the log writer is waiting for
/// the spare, only the final sync is made.
const SYNC_BYTES: u64 = 1 << 20;

/// How long to wait before retrying after the disk was full.
const RETRY_AFTER: Duration = Duration::from_millis(if cfg!(test) { 5 } else { 500 });

/// The spare segments, and the thread that makes them.
pub(crate) struct SegmentPool {
    shared: Arc<Shared>,
    thread: Option<Thread>,
}

struct Shared {
    files: Arc<Files>,
    file_bytes: u64,
    state: Mutex<State>,
    /// Notified when `state` changes. Three kinds of thread wait on it: the pool's thread waits for
    /// work, the log writer waits for a spare, and a snapshot writer that takes a `Loan` waits for
    /// the pool's thread to pause.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    ready: VecDeque<ZeroedFile>,
    /// How many spares the log has asked for and not yet taken.
    wanted: usize,
    /// How many ready spares the log is about to need. A `Loan` does not delete these.
    kept: usize,
    /// How many spares have been started. The newest spare has this number in its file name.
    begun: u64,
    /// The progress of the unfinished spare, if one exists.
    unfinished: Option<Progress>,
    /// How many bytes of zeros the log's writes have earned, and the thread has not yet written.
    credit_bytes: u64,
    /// Whether the log writer waits for the unfinished spare.
    is_awaited: bool,
    /// When to retry; set while a wanted spare does not fit on the disk.
    retry_at: Option<Instant>,
    /// How many snapshots have borrowed the space.
    loans: usize,
    /// How many threads that take a `Loan` are still deleting the spares' files. Dropping the pool
    /// waits until this is zero, so that no deletion happens after the directory is unlocked.
    lending: usize,
    /// Whether the thread should end, or has ended.
    is_stopped: bool,
}

/// How far the preparation of a spare has come.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// Whether the disk space for the whole file is reserved.
    is_allocated: bool,
    zeroed_bytes: u64,
}

/// The thread's next piece of work.
#[derive(Clone, Copy)]
struct Step {
    /// The number in the spare's file name.
    number: u64,
    /// How many bytes of zeros to write, if the file already exists.
    bytes: u64,
    is_awaited: bool,
}

impl State {
    fn missing(&self) -> usize {
        self.wanted.saturating_sub(self.ready.len())
    }

    /// How many bytes of zeros all wanted spares still need.
    fn missing_bytes(&self, file_bytes: u64) -> u64 {
        let zeroed_bytes = self.unfinished.unwrap_or_default().zeroed_bytes;
        (self.missing() as u64 * file_bytes).saturating_sub(zeroed_bytes)
    }

    /// How many bytes of zeros the thread should write next. Zero means that it has nothing to do
    /// until the log asks for a spare or earns more credit.
    fn step_bytes(&self, file_bytes: u64) -> u64 {
        if self.missing() == 0 {
            return 0;
        }

        let Progress { is_allocated, zeroed_bytes } = self.unfinished.unwrap_or_default();
        let bytes_max = (file_bytes - zeroed_bytes).min(SYNC_BYTES - zeroed_bytes % SYNC_BYTES);
        let blocks_log = self.is_awaited && self.ready.is_empty();
        let is_urgent = blocks_log || !is_allocated || self.retry_at.is_some();
        if is_urgent || self.credit_bytes >= bytes_max {
            bytes_max
        } else {
            self.credit_bytes - self.credit_bytes % STEP_BYTES
        }
    }

    /// Removes and returns the ready spares that may be deleted to free space for a snapshot: all
    /// except the first `kept`. If fewer spares than wanted remain, the pool reports from now on
    /// that it is short of space.
    fn take_lendable(&mut self) -> VecDeque<ZeroedFile> {
        let lendable = self.ready.split_off(self.kept.min(self.ready.len()));
        if self.missing() > 0 {
            self.retry_at = Some(now());
        }
        lendable
    }

    /// Stops making spares until the log asks again.
    fn stop_making(&mut self) {
        self.wanted = self.ready.len();
        self.retry_at = None;
        self.unfinished = None;
    }
}

impl SegmentPool {
    /// A pool of spares of `file_bytes` bytes each. None is made until the log asks.
    pub(crate) fn new(files: Arc<Files>, file_bytes: u64) -> Self {
        let state = Mutex::default();
        let changed = Condvar::new();
        Self { shared: Arc::new(Shared { files, file_bytes, state, changed }), thread: None }
    }

    /// Asks for `count` spares in total, including the ready ones. Does not wait. The spares are
    /// filled with zeros as [`pace`](Self::pace) permits, or when the log waits for them.
    pub(crate) fn prepare(&mut self, count: usize) {
        assert!(count <= SPARES_MAX, "{count} segments are more than are kept ready");
        let mut state = self.shared.state.lock();
        if state.is_stopped || count <= state.wanted {
            return;
        }

        state.wanted = count;
        drop(state);
        self.shared.changed.notify_all();
        self.start_thread();
    }

    /// Records that the log has written `logged_bytes`, and that all wanted spares should be ready
    /// when it has written another `left_bytes`. The missing zeros are spread evenly over that
    /// distance.
    pub(crate) fn pace(&self, logged_bytes: u64, left_bytes: u64) {
        let file_bytes = self.shared.file_bytes;
        let mut state = self.shared.state.lock();
        let was_idle = state.step_bytes(file_bytes) == 0;

        let missing_bytes = state.missing_bytes(file_bytes);
        let unearned_bytes = missing_bytes.saturating_sub(state.credit_bytes);
        let distance_bytes = (logged_bytes + left_bytes).max(1);
        let deferred_bytes =
            u128::from(unearned_bytes) * u128::from(left_bytes) / u128::from(distance_bytes);
        state.credit_bytes = missing_bytes - deferred_bytes as u64;

        let has_work = state.step_bytes(file_bytes) > 0;
        drop(state);
        if was_idle && has_work {
            self.shared.changed.notify_all();
        }
    }

    fn start_thread(&mut self) {
        if self.thread.is_some() {
            return;
        }

        let shared = Arc::clone(&self.shared);
        match Thread::needed("oarlock-spare").spawn(move || shared.run()) {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => {
                log::warn!("cannot start the thread that preallocates log segments: {error}");
                self.shared.state.lock().stop_making();
            }
        }
    }

    /// Takes a spare. If none is ready, waits for the one that is being filled. Returns `None` if
    /// no spare was requested, or if none can be created now.
    pub(crate) fn take(&self) -> Option<ZeroedFile> {
        let mut state = self.shared.wait_for_one();
        let taken = state.ready.pop_front()?;
        state.wanted = state.wanted.saturating_sub(1);
        Some(taken)
    }

    /// Whether a spare is ready. If none is ready but one is being filled, first waits until that
    /// has succeeded or failed.
    pub(crate) fn is_one_ready(&self) -> bool {
        !self.shared.wait_for_one().ready.is_empty()
    }

    /// Whether the last attempt to make a wanted spare ran out of space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.shared.state.lock().retry_at.is_some()
    }

    /// Whether the thread has done all work that is due, or the disk is known to be full.
    #[cfg(test)]
    pub(crate) fn is_settled(&self) -> bool {
        let state = self.shared.state.lock();
        state.step_bytes(self.shared.file_bytes) == 0 || state.retry_at.is_some()
    }

    /// Sets how many ready spares must not be lent.
    pub(crate) fn keep(&self, count: usize) {
        self.shared.state.lock().kept = count;
    }

    /// A handle for borrowing the spares' disk space.
    pub(crate) fn reserved_space(&self) -> ReservedSpace {
        ReservedSpace(Arc::clone(&self.shared))
    }
}

impl Drop for SegmentPool {
    /// Stops the thread, and closes the spares without deleting them; the next recovery does that.
    ///
    /// A snapshot writer can outlive the pool and still request a `Loan`, which deletes the ready
    /// spares. The list of spares is therefore emptied here. Otherwise that writer could delete
    /// files of the directory's next owner, which uses the same file names.
    fn drop(&mut self) {
        self.shared.state.lock().is_stopped = true;
        self.shared.changed.notify_all();
        drop(self.thread.take());

        let mut state = self.shared.state.lock();
        while state.lending > 0 {
            self.shared.changed.wait(&mut state);
        }

        let ready = mem::take(&mut state.ready);
        drop(state);
        drop(ready);
    }
}

/// A spare that is being filled with zeros.
struct UnfinishedSpare {
    blank: ZeroedFile,
    progress: Progress,
}

/// Releases all waiters when the thread ends, even by a panic.
struct ThreadExit<'a>(&'a Shared);

impl Drop for ThreadExit<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.stop_making();
        state.is_stopped = true;
        drop(state);
        self.0.changed.notify_all();
    }
}

impl Shared {
    /// The body of the thread.
    fn run(&self) {
        let _exit = ThreadExit(self);
        let mut filling = None;
        // Whether the current shortage of disk space has been logged, so that it is logged only
        // once. `retry_at` cannot serve as this flag, because a loan sets it too, and a snapshot
        // that does not fit takes a loan on every attempt.
        let mut has_warned = false;
        while let Some(step) = self.wait_for_step(&mut filling) {
            let written_bytes = if filling.is_some() { step.bytes } else { 0 };
            let made = self.perform(step, &mut filling);
            let is_full = made.as_ref().is_err_and(StorageError::is_out_of_space);
            if made.is_err() && !is_full {
                self.discard(&mut filling);
            }
            let mut state = self.state.lock();
            state.unfinished = filling.as_ref().map(|spare| spare.progress);
            state.credit_bytes = state.credit_bytes.saturating_sub(written_bytes);
            match made {
                Ok(Some(made)) => {
                    state.ready.push_back(made);
                    if state.missing() == 0 {
                        state.retry_at = None;
                        if mem::take(&mut has_warned) {
                            log::info!("there is disk space for new log segments again");
                        }
                    }
                }
                Ok(None) => {}
                Err(error) if is_full => {
                    if !mem::replace(&mut has_warned, true) {
                        log::warn!(
                            "no disk space for new log segments: {}",
                            error.into_retryable()
                        );
                    }
                    state.retry_at = Some(now() + RETRY_AFTER);
                }
                Err(error) => {
                    log::warn!("cannot preallocate a log segment: {error}");
                    state.stop_making();
                }
            }
            drop(state);
            self.notify_unless("a segment is ready without a notification");
            Thread::checkpoint();
        }
    }

    /// Notifies all waiting threads. A test can suppress the notification by activating the
    /// deliberate bug named `mistake`, to show that it detects a lost wake-up.
    fn notify_unless(&self, mistake: &'static str) {
        if !planted(mistake) {
            self.changed.notify_all();
        }
    }

    /// Creates and allocates a new spare, or writes more zeros to the unfinished one. Returns the
    /// spare if that has finished it.
    ///
    /// If a write runs out of space, the zeros written so far are kept, so that a retry has little
    /// to write. If a sync fails, the file is discarded, because a later sync would not guarantee
    /// that the zeros are on disk.
    fn perform(
        &self,
        step: Step,
        filling: &mut Option<UnfinishedSpare>,
    ) -> Result<Option<ZeroedFile>, StorageError> {
        let Some(UnfinishedSpare { blank, progress }) = filling.as_mut() else {
            *filling = Some(self.begin(step.number)?);
            return Ok(None);
        };

        let end = progress.zeroed_bytes + step.bytes;
        zero(&blank.file, progress.zeroed_bytes, end)?;
        progress.zeroed_bytes = end;

        let is_finished = end == self.file_bytes;
        let needs_sync = is_finished || (end.is_multiple_of(SYNC_BYTES) && !step.is_awaited);
        if needs_sync && let Err(error) = blank.file.sync() {
            self.discard(filling);
            return Err(error);
        }
        Ok(filling.take_if(|_| is_finished).map(|spare| spare.blank))
    }

    /// Creates the file of a spare, and tries to allocate it.
    fn begin(&self, number: u64) -> Result<UnfinishedSpare, StorageError> {
        let file_bytes = self.file_bytes;
        let name = format!("spare-{number}.tmp");
        let file = self.files.open(&name, OpenMode::CreateLog)?;

        // The reason for a failure does not matter. The zeros are then written immediately, which
        // works on every file system, and reports a full or failing disk.
        let is_allocated = file.allocate(file_bytes).is_ok();
        let progress = Progress { is_allocated, zeroed_bytes: 0 };
        Ok(UnfinishedSpare { blank: ZeroedFile { name, file, file_bytes }, progress })
    }

    /// Waits until a step is due and any retry delay has passed. Returns `None` if the thread should
    /// exit. If a snapshot borrows the space meanwhile, the unfinished spare is deleted.
    fn wait_for_step(&self, filling: &mut Option<UnfinishedSpare>) -> Option<Step> {
        let mut state = self.state.lock();
        loop {
            if state.is_stopped {
                return None;
            }

            let bytes = state.step_bytes(self.file_bytes);
            if state.loans > 0 && state.unfinished.is_some() {
                drop(state);
                self.discard(filling);
                state = self.state.lock();
                state.unfinished = None;
                self.changed.notify_all();
            } else if state.loans > 0 || bytes == 0 {
                self.changed.wait(&mut state);
            } else if let Some(at) = state.retry_at.filter(|at| now() < *at) {
                let _ = self.changed.wait_until(&mut state, at);
            } else {
                if state.unfinished.is_none() {
                    state.begun += 1;
                    state.unfinished = Some(Progress::default());
                }
                return Some(Step { number: state.begun, bytes, is_awaited: state.is_awaited });
            }
        }
    }

    /// Waits until a spare is ready, unless none is wanted or there is no space for it.
    fn wait_for_one(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        while state.ready.is_empty()
            && state.missing() > 0
            && state.retry_at.is_none()
            && state.loans == 0
        {
            if !mem::replace(&mut state.is_awaited, true) {
                // The thread may be waiting for credit.
                self.changed.notify_all();
            }
            self.changed.wait(&mut state);
        }
        state.is_awaited = false;
        state
    }

    fn discard(&self, filling: &mut Option<UnfinishedSpare>) {
        self.remove(filling.take().map(|filling| filling.blank));
    }

    fn remove(&self, blanks: impl IntoIterator<Item = ZeroedFile>) {
        for ZeroedFile { name, file, .. } in blanks {
            // The system frees the space once the file is closed.
            drop(file);
            if let Err(error) = self.files.unlink(&name) {
                log::warn!(
                    "cannot delete a preallocated log segment, so it stays until the next start: {error}"
                );
            }
        }
    }
}

/// The disk space of the ready spares, which a snapshot may borrow when the disk is full.
#[derive(Clone)]
pub(crate) struct ReservedSpace(Arc<Shared>);

impl ReservedSpace {
    /// Frees disk space for a snapshot by deleting the spares, except one that the log is about to
    /// need. No new spare is created until the returned `Loan` is dropped. The log counts as short
    /// of space until a spare is ready again.
    pub(crate) fn lend(&self) -> Loan {
        let shared = &self.0;
        let mut state = shared.state.lock();
        state.loans += 1;
        state.lending += 1;
        let mut lent = state.take_lendable();
        shared.changed.notify_all();
        while state.unfinished.is_some()
            && !planted("a loan does not wait for the segment in the making")
        {
            shared.changed.wait(&mut state);
        }

        // The unfinished spare may have become ready during the wait.
        lent.extend(state.take_lendable());
        drop(state);
        shared.remove(lent);
        shared.state.lock().lending -= 1;
        shared.changed.notify_all();
        Loan(self.clone())
    }
}

/// A loan of the spares' space. No spares are made until it is dropped.
pub(crate) struct Loan(ReservedSpace);

impl Drop for Loan {
    fn drop(&mut self) {
        self.0.0.state.lock().loans -= 1;
        self.0.0.notify_unless("a loan ends without a notification");
    }
}

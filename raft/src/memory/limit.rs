//! The memory limit of this process, which follows changes of the system's limits at run time.
//!
//! Linux sends no notification when a resource limit changes, so the limits are polled. A thread that asks for the
//! limit reads the system's limits again if the last reading is older than [`READING_AGE_MAX`] (100 ms). While it does
//! so, other threads use the previous reading.
//!
//! A component that caches a value derived from the limit registers a callback with [`watch`] to keep that value
//! current.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError, Weak};
use std::time::{Duration, Instant};

use oarlock_sync::simulated_process::ProcessLocal;

use super::system::Limits;

/// The limit that is assumed if the system reports none.
const ASSUMED_BYTES: u64 = 4 << 30;

const READING_AGE_MAX: Duration = Duration::from_millis(100);

/// Stands for a limit that is not set.
const UNLIMITED: u64 = u64::MAX;

static TRACKER: ProcessLocal<Tracker> =
    ProcessLocal::new(|| Tracker::new(Limits::read().unwrap_or_default(), real_now()));

/// How much memory a process has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limit {
    /// The size.
    pub bytes: u64,
    /// What sets the size.
    pub source: Source,
}

/// What sets a [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// The machine's memory.
    Machine,
    /// A control group of the process, as in a container.
    ControlGroup,
    /// `ulimit -d`.
    DataSize,
    /// A third of `ulimit -v`. The rest is for mapped files.
    AddressSpace,
    /// [`set_limit`].
    Given,
    /// The system reports no limit, so 4 GiB are assumed.
    Assumed,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Machine => "machine",
            Self::ControlGroup => "cgroup",
            Self::DataSize => "ulimit -d",
            Self::AddressSpace => "a third of ulimit -v",
            Self::Given => "given",
            Self::Assumed => "assumed",
        })
    }
}

/// The memory limit of this process. It is the lowest of the machine's memory, the limits of the process's control
/// groups, its resource limits (`ulimit`), and the value passed to [`set_limit`]. A change of any of these is noticed
/// within 100 ms.
pub fn limit() -> Limit {
    TRACKER.read_if_due(real_now(), Limits::read);
    TRACKER.limit()
}

/// The [`limit`] as of the last reading of the system's limits. This never reads a file. It is meant for periodic
/// reports in a process that calls [`limit`] regularly elsewhere, as a node does.
#[doc(hidden)]
pub fn last_limit() -> Limit {
    TRACKER.limit()
}

/// Lowers the [`limit`] to `bytes`. This also affects peers that are already running. A value above the system's own
/// limit does not raise the limit.
pub fn set_limit(bytes: u64) {
    TRACKER.give(bytes);
}

/// Registers `on_change` as a callback for changes of the memory limits, until the returned `Watch` is dropped.
///
/// The callback is called once immediately, and again whenever a call of [`limit`] finds that a limit has changed. It
/// runs on the thread that made that call, so it must not block.
#[doc(hidden)]
pub fn watch(on_change: impl Fn() + Send + Sync + 'static) -> Watch {
    TRACKER.watch(Arc::new(on_change))
}

/// `ulimit -v`, as of the last reading. This takes no lock, and reads no clock.
pub(super) fn address_bytes() -> Option<u64> {
    Some(TRACKER.address_bytes.load(Ordering::Relaxed)).filter(|&bytes| bytes != UNLIMITED)
}

/// See [`watch`].
#[doc(hidden)]
#[must_use = "the watch ends when this value is dropped"]
pub struct Watch {
    _on_change: Arc<OnChange>,
}

type OnChange = dyn Fn() + Send + Sync;

/// Keeps the last reading, and tells the watchers of a change.
struct Tracker {
    system: Mutex<Limits>,
    /// A copy of the address space limit (`ulimit -v`) in `system`. Every write command reads this limit, so it must be
    /// available without a lock.
    address_bytes: AtomicU64,
    given_bytes: AtomicU64,
    /// Locked while the limits are read and the watchers are called. [`limit`] never waits for it.
    changes: Mutex<Changes>,
}

struct Changes {
    read_at: Instant,
    watchers: Vec<Weak<OnChange>>,
}

impl Tracker {
    fn new(system: Limits, now: Instant) -> Self {
        Self {
            system: Mutex::new(system),
            address_bytes: AtomicU64::new(system.address_space.unwrap_or(UNLIMITED)),
            given_bytes: AtomicU64::new(UNLIMITED),
            changes: Mutex::new(Changes { read_at: now, watchers: Vec::new() }),
        }
    }

    fn limit(&self) -> Limit {
        let found = least_of(*lock(&self.system));
        match self.given_bytes.load(Ordering::Relaxed) {
            bytes if bytes < found.bytes => Limit { bytes, source: Source::Given },
            _ => found,
        }
    }

    /// Reads the system's limits with `read` if the last reading is too old, and notifies the watchers of a change. If
    /// `read` returns `None`, the last reading stays in force.
    fn read_if_due(&self, now: Instant, read: impl FnOnce() -> Option<Limits>) {
        let mut changes = match self.changes.try_lock() {
            Ok(changes) => changes,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        if now < changes.read_at + READING_AGE_MAX {
            return;
        }
        changes.read_at = now;

        let Some(new) = read() else { return };
        let old = std::mem::replace(&mut *lock(&self.system), new);
        if old != new {
            self.address_bytes.store(new.address_space.unwrap_or(UNLIMITED), Ordering::Relaxed);
            changes.announce();
        }
    }

    fn give(&self, bytes: u64) {
        let changes = lock(&self.changes);
        self.given_bytes.store(bytes, Ordering::Relaxed);
        changes.announce();
    }

    fn watch(&self, on_change: Arc<OnChange>) -> Watch {
        let mut changes = lock(&self.changes);
        changes.watchers.retain(|watcher| watcher.strong_count() > 0);
        changes.watchers.push(Arc::downgrade(&on_change));
        on_change();
        Watch { _on_change: on_change }
    }
}

impl Changes {
    fn announce(&self) {
        self.watchers.iter().filter_map(Weak::upgrade).for_each(|on_change| on_change());
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the system's limits ignore a test scheduler's clock"
)]
fn real_now() -> Instant {
    Instant::now()
}

fn least_of(limits: Limits) -> Limit {
    let of = |source| move |bytes| Limit { bytes, source };
    let all = [
        limits.machine.map(of(Source::Machine)),
        limits.control_group.map(of(Source::ControlGroup)),
        limits.data.map(of(Source::DataSize)),
        limits.address_space.map(|bytes| bytes / 3).map(of(Source::AddressSpace)),
    ];
    let least = all.into_iter().flatten().min_by_key(|limit| limit.bytes);
    least.unwrap_or(Limit { bytes: ASSUMED_BYTES, source: Source::Assumed })
}

/// Locks `mutex` and ignores poisoning. A panic in a watcher's callback leaves the guarded values consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_system_down_and_up_and_outlasts_a_failed_reading() {
        let machine = Limits { machine: Some(9000), ..Limits::default() };
        let mut now = real_now();
        let tracker = Tracker::new(machine, now);
        let calls = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&calls);
        let _watch = tracker.watch(Arc::new(move || _ = counted.fetch_add(1, Ordering::Relaxed)));
        tracker.read_if_due(now, || panic!("the reading is fresh"));

        let mut after = |reading| {
            now += READING_AGE_MAX;
            tracker.read_if_due(now, || reading);
            let Limit { bytes, source } = tracker.limit();
            (bytes, source, calls.load(Ordering::Relaxed))
        };
        let contained = Limits { control_group: Some(700), ..machine };
        assert_eq!(after(Some(machine)), (9000, Source::Machine, 1));
        assert_eq!(after(Some(contained)), (700, Source::ControlGroup, 2));
        assert_eq!(after(None), (700, Source::ControlGroup, 2));

        let unmapped = Limits { address_space: Some(600), ..contained };
        assert_eq!(after(Some(unmapped)), (200, Source::AddressSpace, 3));
        assert_eq!(tracker.address_bytes.load(Ordering::Relaxed), 600);
        assert_eq!(after(Some(machine)), (9000, Source::Machine, 4));
        assert_eq!(tracker.address_bytes.load(Ordering::Relaxed), UNLIMITED);
    }
}

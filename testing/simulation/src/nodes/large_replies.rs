//! Tracks the writes whose replies are too large for a session. Replicas keep such replies for retries in a cache of
//! limited size, so a retry may find its reply displaced by others.

use std::ops::Range;
use std::time::Duration;

use oarlock_kernel::elapsed;
use parking_lot::Mutex;

use super::excuse::Excuse;
use super::excuse::overlap;
use super::features::Feature;
use super::plan::Plan;

/// A session holds replies of this total size. A reply that does not fit moves to the cache.
pub(super) const SESSION_BYTES: usize = 1 << 20;

/// The size of the cache at nodes with little memory. At other nodes, the workloads cannot fill it.
const SMALL_CACHE_BYTES: usize = 8 << 20;

/// For each write, the size of its reply and the time during which its client has waited for that reply.
#[derive(Default)]
pub(super) struct LargeReplies(Mutex<Vec<(usize, Range<Duration>)>>);

impl LargeReplies {
    /// Calls `write`, which sends writes and waits for replies of `bytes` in total.
    pub(super) fn track<T>(&self, bytes: usize, write: impl FnOnce() -> T) -> T {
        let index = {
            let mut writes = self.0.lock();
            writes.push((bytes, elapsed()..Duration::MAX));
            writes.len() - 1
        };
        let result = write();
        self.0.lock()[index].1.end = elapsed();
        result
    }

    /// Returns `Excuse::DisplacedReply` if the replies that were awaited during `time` exceed the cache.
    pub(super) fn excuse(&self, plan: &Plan, time: Range<Duration>) -> Option<Excuse> {
        let writes = self.0.lock();
        let concurrent = writes.iter().filter(|(_, awaited)| overlap(awaited, &time));
        let bytes: usize = concurrent.map(|(bytes, _)| bytes).sum();
        (plan.has(Feature::SmallMemory) && bytes > SMALL_CACHE_BYTES)
            .then_some(Excuse::DisplacedReply)
    }
}

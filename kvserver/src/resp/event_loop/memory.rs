//! Accounts for the memory that clients hold, so that an event loop knows when to evict one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A client that holds fewer bytes than this counts as holding none. That is nearly always true of
/// most clients, so their commands do not touch the shared counter.
pub(super) const COUNTED_BYTES_MIN: usize = 16 << 10;

/// One event loop's share in the account of all clients' memory.
pub(super) struct ClientMemory {
    /// The bytes that the clients of all event loops hold.
    total_bytes: Arc<AtomicUsize>,
    total_bytes_max: usize,
    /// The bytes that the clients of this event loop hold.
    own_bytes: usize,
    /// An event loop whose clients hold no more than this evicts none of them.
    fair_share_bytes: usize,
}

impl ClientMemory {
    /// An empty share for one of `threads` event loops.
    pub(super) fn new(
        total_bytes: Arc<AtomicUsize>,
        total_bytes_max: usize,
        threads: usize,
    ) -> Self {
        let fair_share_bytes = total_bytes_max / threads.max(1);
        Self { total_bytes, total_bytes_max, own_bytes: 0, fair_share_bytes }
    }

    /// Records that a client now holds `bytes`. `counted` is the amount for which that client is
    /// in the account, and is updated too.
    pub(super) fn update(&mut self, bytes: usize, counted: &mut usize) {
        let bytes = if bytes < COUNTED_BYTES_MIN { 0 } else { bytes };
        if bytes != *counted {
            self.own_bytes = self.own_bytes + bytes - *counted;
            self.total_bytes.fetch_add(bytes.wrapping_sub(*counted), Ordering::Relaxed);
            *counted = bytes;
        }
    }

    /// Whether this event loop must evict a client.
    ///
    /// While the total is above its limit, no event loop may grow beyond its fair share, and at
    /// least one is beyond it. So the total stays below twice the limit.
    pub(super) fn is_exceeded(&self) -> bool {
        self.own_bytes > self.fair_share_bytes
            && self.total_bytes.load(Ordering::Relaxed) > self.total_bytes_max
    }
}

impl Drop for ClientMemory {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.own_bytes, Ordering::Relaxed);
    }
}

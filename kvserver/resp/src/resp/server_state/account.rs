//! Accounts for the memory that a front end holds on behalf of its clients, and compares it with their budget.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Memory is counted in units of this size, so that small commands do not touch the shared
/// counters. Every connection costs one unit: its state, its names and its smallest buffers.
pub(in crate::resp) const UNIT_BYTES: usize = 4 << 10;

/// A number of bytes that several event loops change.
#[derive(Debug, Default)]
pub(in crate::resp) struct SharedBytes(AtomicUsize);

impl SharedBytes {
    pub(in crate::resp) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Updates the total when one contribution changes from `old` to `new` bytes.
    pub(in crate::resp) fn replace(&self, old: usize, new: usize) {
        self.0.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    }
}

/// The amounts that are currently charged for one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) struct Counted {
    /// The memory that is held for this connection alone.
    pub(in crate::resp) own_bytes: usize,
    /// The message payloads that it shares with other subscribers. The account's total counts each payload only once.
    pub(in crate::resp) shared_bytes: usize,
}

impl Counted {
    /// The size by which the client to evict is chosen.
    pub(in crate::resp) fn bytes(self) -> usize {
        self.own_bytes + self.shared_bytes
    }
}

/// The memory budget for clients (their *share* of the memory limit), and how much of it is in use.
#[derive(Debug, Default)]
pub(in crate::resp) struct MemoryAccount {
    bytes_max: AtomicUsize,
    /// The memory of connections: input buffers, commands, transactions, watched keys and replies.
    pub(in crate::resp) connections: SharedBytes,
    /// The commands that are waiting to be batched, or are part of a request in flight.
    pub(in crate::resp) requests: SharedBytes,
    /// The unsent replies to gateways and other nodes, and the partly received calls from gateways.
    pub(in crate::resp) forwarders: SharedBytes,
    /// The memory that is reserved for connections that have a permit.
    pub(in crate::resp) reserved: SharedBytes,
}

impl MemoryAccount {
    pub(in crate::resp) fn new(bytes_max: usize) -> Self {
        Self { bytes_max: AtomicUsize::new(bytes_max), ..Self::default() }
    }

    /// The size of the budget.
    pub(in crate::resp) fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub(in crate::resp) fn resize(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// The bytes in use.
    ///
    /// A single reply to a forwarder may exceed the forwarders' half of the budget. That excess is not counted, so that it
    /// does not cause the eviction of other clients.
    pub(in crate::resp) fn held_bytes(&self) -> usize {
        self.connections.get()
            + self.requests.get()
            + self.forwarders.get().min(self.bytes_max() / 2)
    }

    /// The unused part of the budget, which is available for the results of requests in flight.
    pub(in crate::resp) fn free_bytes(&self) -> usize {
        self.bytes_max().saturating_sub(self.held_bytes())
    }

    /// Whether so much is in use that long pipelines must wait for permits.
    pub(in crate::resp) fn is_scarce(&self) -> bool {
        self.held_bytes() + self.reserved.get() > self.bytes_max() / 4
    }

    /// Whether `bytes` more may be reserved.
    pub(in crate::resp) fn has_room_for(&self, bytes: usize) -> bool {
        self.held_bytes() + self.reserved.get() + bytes <= self.bytes_max()
    }

    /// Whether a reply of `bytes` may be queued for a [forwarder](super::reply_budget).
    ///
    /// Forwarders normally get at most half of the budget. But while they use no more than an eighth
    /// of it, a reply of any size is admitted, so that shorter replies cannot starve a long one.
    pub(in crate::resp) fn has_room_for_forwarders(&self, bytes: usize) -> bool {
        let held = self.forwarders.get();
        held <= self.bytes_max() / 8
            || (held + bytes <= self.bytes_max() / 2 && self.has_room_for(bytes))
    }

    /// Whether a request of `bytes` may be queued for the store.
    ///
    /// Evicting a client does not free its requests, so requests are limited to three quarters of the budget. A larger
    /// request is admitted if it is the only one.
    pub(in crate::resp) fn has_room_for_request(&self, bytes: usize) -> bool {
        let requests = self.requests.get();
        requests == 0 || requests + bytes <= self.bytes_max() / 4 * 3
    }
}

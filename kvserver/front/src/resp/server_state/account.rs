//! The account of the memory that all clients of a front end make the node hold.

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

    /// Replaces a part of the sum, which was `old` bytes, by `new` bytes.
    pub(in crate::resp) fn replace(&self, old: usize, new: usize) {
        self.0.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    }
}

/// The amounts for which one connection is in the account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) struct Counted {
    /// The memory that is held for this connection alone.
    pub(in crate::resp) own_bytes: usize,
    /// The payloads that it shares with other subscribers. The account has each of them once.
    pub(in crate::resp) shared_bytes: usize,
}

impl Counted {
    /// The size by which the client to evict is chosen.
    pub(in crate::resp) fn bytes(self) -> usize {
        self.own_bytes + self.shared_bytes
    }
}

/// The clients' share of the node's memory, and what is in use of it.
#[derive(Debug, Default)]
pub(in crate::resp) struct MemoryAccount {
    bytes_max: AtomicUsize,
    /// The connections with their input, commands, transactions, watched keys and replies.
    pub(in crate::resp) connections: SharedBytes,
    /// The commands that wait for a request to the store, or are in one.
    pub(in crate::resp) requests: SharedBytes,
    /// The unsent replies to gateways, and their incomplete calls.
    pub(in crate::resp) gateways: SharedBytes,
    /// The room that is set aside for connections that have a permit.
    pub(in crate::resp) reserved: SharedBytes,
}

impl MemoryAccount {
    pub(in crate::resp) fn new(bytes_max: usize) -> Self {
        Self { bytes_max: AtomicUsize::new(bytes_max), ..Self::default() }
    }

    /// The size of the share.
    pub(in crate::resp) fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub(in crate::resp) fn resize(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// The bytes that are in use. One reply to a gateway may exceed the gateways' half of the share, and the
    /// excess does not count, because it must not get other clients evicted.
    pub(in crate::resp) fn held_bytes(&self) -> usize {
        self.connections.get() + self.requests.get() + self.gateways.get().min(self.bytes_max() / 2)
    }

    /// The bytes that are not in use. The answers to requests in flight may take them.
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

    /// Whether a reply of `bytes` may be queued for a gateway. Gateways get at most half of the share. While they
    /// hold little, a reply of any size is admitted, so that a long one does not starve behind shorter ones.
    pub(in crate::resp) fn has_room_for_gateways(&self, bytes: usize) -> bool {
        let held = self.gateways.get();
        held <= self.bytes_max() / 8
            || (held + bytes <= self.bytes_max() / 2 && self.has_room_for(bytes))
    }

    /// Whether a request of `bytes` may be queued for the store. No eviction frees a request, so
    /// requests get at most three quarters of the share, unless one alone is larger.
    pub(in crate::resp) fn has_room_for_request(&self, bytes: usize) -> bool {
        let requests = self.requests.get();
        requests == 0 || requests + bytes <= self.bytes_max() / 4 * 3
    }
}

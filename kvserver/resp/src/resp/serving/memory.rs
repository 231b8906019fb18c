//! Accounts for the client memory of one event loop, and chooses the client to evict.
//!
//! When the client memory limit is exceeded, the client that uses the most memory is evicted first, whichever event
//! loop serves it. So each loop publishes the size of its largest client. A loop that finds the limit exceeded wakes
//! the loop that has the largest one.
//!
//! Eviction is the last resort. Everything that clients make a node hold is counted against that limit
//! (`server_state::account`), including the buffers for gateways. Large values first wait for a permit, and the
//! requests in flight are limited by the memory that their results could take.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::resp::event_queue::EventQueue;
use crate::resp::server_state::account::{Counted, MemoryAccount, UNIT_BYTES};

/// Once the limit is exceeded by a quarter, a loop does not wait for another loop to evict. It
/// evicts its own clients that hold at least this much.
const URGENT_BYTES_MIN: usize = 1 << 20;

/// What the other threads of a port know of one event loop.
pub(in crate::resp) struct LoopHandle {
    pub(in crate::resp) events: Arc<EventQueue>,
    /// The bytes that the loop's largest client holds.
    largest_bytes: AtomicUsize,
}

impl LoopHandle {
    pub(in crate::resp) fn new(events: EventQueue) -> Self {
        Self { events: Arc::new(events), largest_bytes: AtomicUsize::new(0) }
    }

    fn largest_bytes(&self) -> usize {
        self.largest_bytes.load(Ordering::Relaxed)
    }
}

/// The entries of one event loop in the [`MemoryAccount`].
pub(in crate::resp) struct ClientMemory {
    account: Arc<MemoryAccount>,
    loops: Arc<[LoopHandle]>,
    /// The position of this event loop in `loops`.
    number: usize,
    /// The bytes for which this loop's connections are in the account.
    connection_bytes: usize,
    /// The bytes and the token of each connection that holds more than the minimum of [`UNIT_BYTES`].
    by_size: BTreeSet<(usize, u64)>,
    /// The size of each large request by its connection's token. A request may outlive its
    /// connection.
    requests: HashMap<u64, usize>,
}

impl ClientMemory {
    pub(super) fn new(
        account: Arc<MemoryAccount>,
        loops: Arc<[LoopHandle]>,
        number: usize,
    ) -> Self {
        let (by_size, requests) = Default::default();
        Self { account, loops, number, connection_bytes: 0, by_size, requests }
    }

    /// Updates the memory that is charged to a connection. `kept_bytes` is its own memory, or
    /// `None` if it has ended. `shared_bytes` is the size of the payloads that it shares with other
    /// subscribers. `counted` has the previous charge, and receives the new one.
    pub(in crate::resp) fn update(
        &mut self,
        token: u64,
        kept_bytes: Option<usize>,
        shared_bytes: usize,
        counted: &mut Counted,
    ) {
        let own_bytes = kept_bytes.map_or(0, |kept| (1 + kept / UNIT_BYTES) * UNIT_BYTES);
        let old = std::mem::replace(counted, Counted { own_bytes, shared_bytes });
        if old == *counted {
            return;
        }

        let bytes = counted.bytes();
        self.by_size.remove(&(old.bytes(), token));
        if bytes > UNIT_BYTES {
            self.by_size.insert((bytes, token));
        }
        let largest = self.by_size.last().map_or(0, |(bytes, _)| *bytes);
        self.loops[self.number].largest_bytes.store(largest, Ordering::Relaxed);

        self.account.connections.replace(old.own_bytes, own_bytes);
        self.connection_bytes = self.connection_bytes + own_bytes - old.own_bytes;
    }

    /// Counts a connection's request until [`end_request`](Self::end_request). Returns false if
    /// there is no memory for it. A small request is covered by its connection's minimum.
    pub(super) fn begin_request(&mut self, token: u64, bytes: usize) -> bool {
        if bytes < UNIT_BYTES {
            return true;
        }
        if !self.account.has_room_for_request(bytes) {
            return false;
        }
        let earlier = self.requests.insert(token, bytes);
        self.account.requests.replace(earlier.unwrap_or(0), bytes);
        true
    }

    /// Records that a connection's request has been answered.
    pub(in crate::resp) fn end_request(&mut self, token: u64) {
        if !self.requests.is_empty()
            && let Some(bytes) = self.requests.remove(&token)
        {
            self.account.requests.replace(bytes, 0);
        }
    }

    /// The connection that this loop must evict now, if any. If another loop must evict one, that
    /// loop is woken.
    pub(in crate::resp) fn next_to_evict(&self) -> Option<u64> {
        let bytes_max = self.account.bytes_max();
        let excess = self.account.held_bytes().checked_sub(bytes_max).filter(|bytes| *bytes > 0)?;
        let own = self.by_size.last().copied();
        let own_bytes = own.map_or(0, |(bytes, _)| bytes);

        let other = self.loops.iter().max_by_key(|handle| handle.largest_bytes());
        if let Some(other) = other.filter(|other| other.largest_bytes() > own_bytes) {
            // A loop that has ended holds nothing any more.
            let _ = other.events.push(|_| {});
            let is_urgent = excess > bytes_max / 4 && own_bytes >= URGENT_BYTES_MIN;
            if !is_urgent {
                return None;
            }
        }
        own.map(|(_, token)| token)
    }
}

impl Drop for ClientMemory {
    fn drop(&mut self) {
        self.loops[self.number].largest_bytes.store(0, Ordering::Relaxed);
        self.account.connections.replace(self.connection_bytes, 0);
        self.account.requests.replace(self.requests.values().sum(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::event_queue::poller::Poller;

    #[test]
    fn largest_client_of_all_event_loops_is_evicted_first() {
        let account = Arc::new(MemoryAccount::new(20 * UNIT_BYTES));
        let handle = |_| LoopHandle::new(EventQueue::new(Poller::new().unwrap()));
        let loops: Arc<[LoopHandle]> = (0..2).map(handle).collect();
        let [mut many, mut one] = [0, 1]
            .map(|number| ClientMemory::new(Arc::clone(&account), Arc::clone(&loops), number));
        let mut counted = [Counted::default(); 5];

        one.update(9, Some(6 * UNIT_BYTES), 0, &mut counted[4]);
        for token in 0..3 {
            many.update(token, Some(3 * UNIT_BYTES), 0, &mut counted[token as usize]);
        }
        many.update(3, Some(0), 0, &mut counted[3]);
        assert_eq!((many.next_to_evict(), one.next_to_evict()), (None, None));
        assert!(loops[1].events.take().is_none());

        assert!(many.begin_request(3, UNIT_BYTES));
        assert_eq!((many.next_to_evict(), one.next_to_evict()), (None, Some(9)));
        assert!(loops[1].events.take().is_some(), "the other loop is woken");

        drop((many, one));
        assert_eq!(account.held_bytes(), 0);
    }
}

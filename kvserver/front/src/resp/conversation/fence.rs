//! A *fence* lets a client wait until its node knows the changes of all writes that were answered before.

use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use crate::error::CaughtUp;
use crate::listeners::caches::Demand;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::announcer::PATIENCE;

/// Where a fence stands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Before a tracked read, so that the writes which the read sees do not invalidate its value.
    BeforeRead,
    /// Before a command such as `PING`, whose reply proves that the cache is current.
    BeforeCheck,
    /// Before the replies to a write of a key that a client of this node caches, so that the invalidations come no
    /// later. A program may write on one connection, and read from the cache of another.
    AfterWrite,
}

impl Place {
    pub(super) fn wait_max(self) -> Duration {
        match self {
            Self::BeforeRead => PATIENCE / 4,
            Self::BeforeCheck | Self::AfterWrite => PATIENCE,
        }
    }
}

/// The fences of one client.
#[derive(Default)]
pub(super) struct Fences {
    /// Whether the node has caught up for the latest fence, once that is known.
    outcome: Arc<OnceLock<bool>>,
    /// The reads that end at this offset in the input, or before it, have had their fence.
    pub(super) reads_up_to: u64,
    /// Likewise, the other commands.
    pub(super) checks_up_to: u64,
    /// Set if the request in flight needs a fence behind it. It has the written slots, or none if any may be written.
    pub(super) written_slots: Option<Vec<u16>>,
    /// Kept from the fence before `CLIENT TRACKING` until that command has been executed.
    pub(super) demand: Option<Demand>,
}

impl Fences {
    /// Begins a fence for the keys in `slots`, or for all keys if there is no slot.
    pub(super) fn begin(&mut self, front: &FrontEnd, slots: &[u16], waker: Waker) {
        // Only this node's member of the first group knows which groups there are.
        if slots.is_empty() && !front.store.is_in_step() {
            self.outcome = Arc::new(false.into());
            return waker.wake();
        }
        self.outcome = Arc::default();
        let outcome = Arc::clone(&self.outcome);
        let done: CaughtUp = Box::new(move |result| {
            outcome.get_or_init(|| result.is_ok());
            waker.wake();
        });
        if slots.is_empty() {
            front.store.catch_up(done);
        } else {
            front.store.catch_up_with(slots, done);
        }
    }

    /// Whether the node has caught up; `None` while it still tries.
    pub(super) fn outcome(&self) -> Option<bool> {
        self.outcome.get().copied()
    }
}

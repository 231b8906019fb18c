//! The queue of cache invalidations that have not yet been sent on one connection.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oarlock_keyspace::Bytes;
use parking_lot::Mutex;

/// The size limit of the queued key names. Above it, the client is told to drop its whole cache instead.
const BYTES_MAX: usize = 4 << 20;

/// What a client must drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Invalidation {
    Keys(Arc<[Bytes]>),
    All,
}

/// A queue of bounded size, which any thread can add to.
#[derive(Default)]
pub(crate) struct Invalidations {
    queue: Mutex<Queue>,
    /// Lets the event loop skip the lock while the queue is empty.
    has_any: AtomicBool,
}

#[derive(Default)]
struct Queue {
    items: Vec<Invalidation>,
    bytes: usize,
}

impl Invalidations {
    /// Queues an invalidation. Returns true if the queue was empty, in which case the caller must wake the connection.
    pub(crate) fn push(&self, invalidation: Invalidation) -> bool {
        let mut queue = self.queue.lock();
        match &invalidation {
            Invalidation::Keys(keys) if queue.bytes <= BYTES_MAX => {
                queue.bytes +=
                    size_of_val(&**keys) + keys.iter().map(|key| key.len()).sum::<usize>();
                queue.items.push(invalidation);
            }
            // `All` does not replace the queued names, because some clients act only on named invalidations.
            _ if queue.items.last() == Some(&Invalidation::All) => {}
            _ => queue.items.push(Invalidation::All),
        }
        !self.has_any.swap(true, Ordering::SeqCst)
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    pub(crate) fn take(&self) -> Vec<Invalidation> {
        if !self.has_any() {
            return Vec::new();
        }
        let mut queue = self.queue.lock();
        self.has_any.store(false, Ordering::SeqCst);
        mem::take(&mut *queue).items
    }
}

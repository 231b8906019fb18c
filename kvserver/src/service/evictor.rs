//! Evicts keys while the data exceeds `maxmemory`.
//!
//! Reads bypass the log, so only the leader knows which keys are in use. The leader therefore chooses the keys to
//! evict, using access statistics in its own memory. It appends the list of keys as a log entry, which all replicas
//! apply. Only one such entry is in progress at a time.

use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use oarlock_keyspace::eviction::Chooser;
use oarlock_raft::Replicated;
use oarlock_rpc::codec;
use parking_lot::Mutex;

use super::maintenance::Maintenance;
use crate::machine::{Gauges, KvMachine, PublishedMaintenance};

/// The eviction of one group.
pub(crate) struct Evictor {
    replicated: Replicated<KvMachine>,
    state: Arc<PublishedMaintenance>,
    gauges: Arc<Gauges>,
    /// Absent while a choice is under way.
    idle_chooser: Mutex<Option<Chooser>>,
}

/// One eviction in progress, which owns the `Chooser`. Dropping it returns the chooser to the `Evictor`, so the next
/// eviction can start whether this one was applied or has failed.
struct Attempt {
    evictor: Weak<Evictor>,
    chooser: Chooser,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(evictor) = self.evictor.upgrade() {
            *evictor.idle_chooser.lock() = Some(mem::take(&mut self.chooser));
        }
    }
}

impl Evictor {
    pub(crate) fn new(
        replicated: Replicated<KvMachine>,
        state: Arc<PublishedMaintenance>,
        gauges: Arc<Gauges>,
    ) -> Arc<Self> {
        Arc::new(Self { replicated, state, gauges, idle_chooser: Some(Chooser::default()).into() })
    }

    /// Begins to evict if this peer leads and its state needs that. Does not wait.
    pub(super) fn evict_if_due(self: &Arc<Self>) {
        if !self.state.needs_eviction() {
            return;
        }
        let Some(chooser) = self.idle_chooser.lock().take() else { return };
        let mut attempt = Attempt { evictor: Arc::downgrade(self), chooser };

        self.replicated.read_with(move |machine| {
            let choice =
                machine.ok().and_then(|machine| attempt.chooser.choose(machine.keyspace()));
            let Some((choice, evictor)) = choice.zip(attempt.evictor.upgrade()) else { return };
            let entry: Maintenance = Maintenance::Evict(choice);
            let bytes_before = evictor.data_bytes();

            evictor.replicated.submit_encoded_with(codec::encode(&entry), move |result| {
                let Some(evictor) = attempt.evictor.upgrade() else { return };
                drop(attempt);
                // Continue at once only if this entry has freed memory. Otherwise the next request, or the next
                // periodic check of the leader watcher thread, tries again.
                if result.is_ok() && evictor.data_bytes() != bytes_before {
                    evictor.evict_if_due();
                }
            });
        });
    }

    fn data_bytes(&self) -> u64 {
        self.gauges.data_bytes.load(Ordering::Relaxed)
    }
}

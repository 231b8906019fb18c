//! Evicts keys while the data exceeds `maxmemory`.
//!
//! Reads bypass the log, so only the leader knows which keys are in use. It therefore chooses the keys from statistics
//! in its own memory, and appends the choice as a log entry that all replicas apply. One choice is in progress at a
//! time.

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

/// Allows the next choice when this one has been applied, or has failed in any way.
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
                // If nothing was freed, the next request or the leader watcher tries again.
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

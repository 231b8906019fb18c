//! What a peer reports about itself for `INFO` and `oarlock status`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oarlock_front_end::NodeStatus;
use oarlock_raft::{HealthIssue, PeerId, Status};
use parking_lot::Mutex;

use crate::machine::{Gauges, KeyCounts, KvMachine};

/// Completes Raft's status with what only the store knows. It never waits for the state machine.
pub(crate) struct StatusReporter {
    gauges: Arc<Gauges>,
    key_counts: Arc<Mutex<KeyCounts>>,
    /// The `host:port` at which each member serves clients, as far as this node has been told.
    client_addrs: Mutex<BTreeMap<PeerId, String>>,
    /// The reason why the node must not bootstrap a cluster. Raft knows only that it is forbidden, so the status takes
    /// the explanation from here.
    objection_to_bootstrap: Option<String>,
}

impl StatusReporter {
    pub(crate) fn new(
        machine: &KvMachine,
        client_addrs: BTreeMap<PeerId, String>,
        objection_to_bootstrap: Option<String>,
    ) -> Self {
        Self {
            gauges: machine.gauges(),
            key_counts: Arc::clone(&machine.key_counts),
            client_addrs: Mutex::new(client_addrs),
            objection_to_bootstrap,
        }
    }

    pub(crate) fn set_client_addr(&self, member: PeerId, addr: String) {
        self.client_addrs.lock().insert(member, addr);
    }

    pub(crate) fn key_counts(&self) -> KeyCounts {
        self.key_counts.lock().clone()
    }

    pub(super) fn report(&self, raft: Status) -> NodeStatus {
        let waits = matches!(raft.trouble, Some(HealthIssue::WaitsForCluster { .. }));
        let mut status = NodeStatus {
            keys: self.gauges.keys.load(Ordering::Relaxed),
            data_bytes: self.gauges.data_bytes.load(Ordering::Relaxed),
            sessions: self.gauges.sessions.load(Ordering::Relaxed),
            ..NodeStatus::new(raft, &self.client_addrs.lock())
        };
        if waits && let Some(why) = &self.objection_to_bootstrap {
            status.trouble = Some(format!("node {} is empty, and waits: {why}", status.id));
        }
        status
    }
}

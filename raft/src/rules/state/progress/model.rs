//! The model checker's abstraction of flow control.
//!
//! The checker lets a leader send at any moment, so it resets the fields that only decide when a
//! message is sent.

use std::hash::{Hash, Hasher};
use std::time::{Duration, Instant};

use super::{Progress, ReplicationMode, SnapshotTransfer};
use crate::fingerprint::Hashed;

impl Progress {
    /// A copy in which no message is in flight, and none is being delayed.
    pub(crate) fn without_flow_control(&self, now: Instant) -> Self {
        let mut mode = self.mode.clone();
        if let ReplicationMode::Snapshot(transfer) = &mut mode {
            transfer.sent_at = None;
            transfer.first_sent_at = None;
            transfer.timeout_factor = 1;
        }
        Self {
            match_index: self.match_index,
            next_index: self.next_index,
            mode,
            has_answered: self.has_answered,
            round_sent: self.round_sent,
            round_acked: self.round_acked,
            room: self.room,

            // The epoch is only compared with that of a reply. The checker delivers each delayed
            // reply in both ways: as one of the current epoch, and as one of an earlier epoch.
            epoch: 0,

            // These fields delay a message, or turn it into a heartbeat. The checker tries both a
            // message with entries and a heartbeat in every state.
            in_flight: 0,
            in_flight_bytes: 0,
            unanswered_since: None,
            last_heartbeat: now,
            losses: 0,
            send_after: now,
            probes: 0,
            last_sent: now,
            commit_sent: 0,
            announce_commit_after: now,

            // A leader's loss of contact is an event of its own.
            last_contact: now,
        }
    }

    /// Makes the next message due, even if there is nothing new to send.
    pub(crate) fn expire_idle_time(&mut self, heartbeat_interval: Duration) {
        self.last_sent -= heartbeat_interval;
    }

    /// Makes a message without entries due, as if earlier entries were still unanswered.
    pub(crate) fn expire_heartbeat(&mut self, heartbeat_interval: Duration) {
        self.expire_idle_time(heartbeat_interval);
        self.last_heartbeat = self.last_sent;
        self.unanswered_since = Some(self.last_sent);
        self.probes = 1;
    }
}

impl Hash for SnapshotTransfer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { snapshot, offset, sent_at, first_sent_at, timeout_factor } = self;
        (Hashed(snapshot), offset, sent_at, first_sent_at, timeout_factor).hash(state);
    }
}

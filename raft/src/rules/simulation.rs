//! The parts of the rules' state that only the simulation of whole clusters reads.

use std::time::{Duration, Instant};

use super::{Rules, SnapshotReason};
use crate::configuration::Configuration;

impl Rules {
    /// The latest configuration that this peer knows to be committed.
    pub(crate) fn committed_configuration(&self) -> &Configuration {
        self.configurations.at(self.commit_index)
    }

    /// When this peer campaigns unless something happens, and its random timeout.
    pub(crate) fn election_timer(&self) -> (Instant, Duration) {
        (self.election_timer.deadline, self.election_timer.timeout)
    }

    /// Whether this peer is taking a snapshot of its own state. That includes the time after the
    /// snapshot is written, until the state machine has been notified.
    pub(crate) fn snapshot_is_under_way(&self) -> bool {
        !self.snapshots.own.may_begin(SnapshotReason::Asked, self.election_timer.deadline)
    }
}

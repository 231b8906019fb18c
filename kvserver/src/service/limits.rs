//! The size limits for requests at one replica, and the log entries with which a leader keeps them up to date.

use std::sync::Arc;

use oarlock_front_end::heartbeat::Heartbeat;
use oarlock_keyspace::SizeLimits;
use oarlock_raft::{PeerId, Replicated};

use crate::machine::{KvMachine, PublishedSettings};
use crate::service::capacity::{CapacityTracker, Recorded, new_disk_limit, new_memory};
use crate::service::level::manager::LevelManager;
use crate::service::maintenance::Maintenance;
use crate::service::messages::REQUEST_BYTES_MAX;

/// The largest factor by which an encoded request may exceed the size of the Redis commands that it was built from.
const ENCODING_FACTOR: usize = 2;

/// Derives the limits of one group from its settings, and from the capacities that its members report.
pub(crate) struct LimitManager {
    pub(crate) settings: Arc<PublishedSettings>,
    pub(crate) capacity: Arc<CapacityTracker>,
    /// Carries the requests for the other members' capacities.
    pub(crate) heartbeat: Arc<Heartbeat>,
    pub(crate) level_manager: Arc<LevelManager>,
    /// Only the first group records the members' memory.
    pub(crate) is_first_group: bool,
}

impl LimitManager {
    /// The entry that this leader should append so that the recorded memory size matches the members' capacities.
    pub(super) fn memory_entry(
        &self,
        me: PeerId,
        replicated: &Replicated<KvMachine>,
    ) -> Option<Maintenance> {
        let answers = self.capacity.answers((replicated.leader().0, me), &self.heartbeat)?;
        new_memory(&answers, &replicated.raft().configuration(), self.recorded())
    }

    /// The entry that this leader should append so that the disk limit matches the members' capacities. `disk_limit` is
    /// the limit at the end of the log.
    pub(super) fn disk_limit_entry(
        &self,
        disk_limit: Option<u64>,
        me: PeerId,
        replicated: &Replicated<KvMachine>,
    ) -> Option<Maintenance> {
        let answers = self.capacity.answers((replicated.leader().0, me), &self.heartbeat)?;
        let recorded = Recorded { disk_limit, ..self.recorded() };
        new_disk_limit(&answers, &replicated.raft().configuration(), recorded)
    }

    fn recorded(&self) -> Recorded {
        let settings = self.settings.get();
        Recorded {
            member_memory: self.is_first_group.then(|| settings.member_memory()),
            wants_disk_limit: settings.wants_disk_limit(),
            disk_limit: self.capacity.state.disk_limit(),
            state_bytes: self.capacity.state.state_bytes(),
            is_unused: self.level_manager.is_unused(),
        }
    }

    /// The size limits that this node applies to incoming commands. They normally derive from the smallest member's
    /// memory, which the leader records in the log. Until that has happened, the node uses its own memory size, so that
    /// it does not reject valid commands just after it starts. The state machine checks the limits again.
    pub(crate) fn size_limits(&self) -> SizeLimits {
        let settings = self.settings.get();
        let is_unknown = settings.member_memory() == 0;
        match is_unknown.then(|| self.capacity.own()).flatten() {
            Some(own) => settings.size_limits_at(own.memory_bytes),
            None => settings.size_limits(),
        }
    }

    /// Whether this peer accepts a request of `len` bytes. It is called only for requests that are too large for one
    /// log entry, and must therefore be appended in pieces.
    pub(super) fn takes_request_of(&self, len: usize) -> bool {
        let limit = self.size_limits().request_bytes;
        limit > REQUEST_BYTES_MAX && len <= ENCODING_FACTOR * limit
    }
}

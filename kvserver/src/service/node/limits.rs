//! The limits by which a node takes requests, and the entries by which a leader keeps them up.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::SizeLimits;
use oarlock_rpc::{codec, promise};

use super::Node;
use crate::service::capacity::Recorded;
use crate::service::maintenance::Maintenance;
use crate::service::messages::{QueuedCall, REQUEST_BYTES_MAX};

/// A request's encoding may be this many times as long as the commands that its client has sent.
const ENCODING_FACTOR: usize = 2;

/// How long the first requests of a level wait for the limits that come with it.
const FIRST_LIMITS_WAIT_MAX: Duration = Duration::from_millis(500);

impl Node {
    /// The body of the level thread: see [`LevelKeeper::run`].
    pub(crate) fn keep_level(self: &Arc<Self>, was_empty: bool) {
        let resume = |(request, done): QueuedCall| self.execute_here(request, done);
        self.level_keeper.run(was_empty, &self.replicated, resume, || {
            let deadline = Instant::now() + FIRST_LIMITS_WAIT_MAX;
            for entry in self.due_limits() {
                let (promise, applied) = promise();
                self.append_maintenance(&entry, move || promise.keep(()));
                // If the entry is late or lost, the leader watcher appends it again.
                _ = applied.wait_until(deadline);
            }
        });
    }

    /// The entries by which this leader would bring the limits in step with the members' capacities.
    pub(in crate::service) fn due_limits(&self) -> Vec<Maintenance> {
        let settings = self.settings.get();
        let recorded = Recorded {
            member_memory: self.is_first_group.then(|| settings.member_memory()),
            wants_disk_limit: settings.wants_disk_limit(),
            disk_limit: self.capacity.state.disk_limit(),
            state_bytes: self.capacity.state.state_bytes(),
            is_unused: self.level_keeper.is_unused(),
        };
        let (term, _) = self.replicated.leader();
        let members = self.replicated.raft().configuration();
        self.capacity.due_entries((term, self.me), &members, &self.heartbeat, recorded)
    }

    /// Appends `entry`, if this peer leads and its level allows. `done` runs when the entry is applied or has failed.
    pub(in crate::service) fn append_maintenance(
        &self,
        entry: &Maintenance,
        done: impl FnOnce() + Send + 'static,
    ) {
        if self.level.get() < Maintenance::LEVEL {
            return done();
        }
        self.replicated.submit_encoded_with(codec::encode(entry), move |_| done());
    }

    /// The limits by which this node takes commands. Until it knows the members' memory it goes by its own, so that
    /// it refuses nothing just after its start. The store checks again.
    pub(crate) fn size_limits(&self) -> SizeLimits {
        let settings = self.settings.get();
        let is_unknown =
            settings.member_memory() == 0 && self.level_keeper.may_reach(Maintenance::LEVEL);
        match is_unknown.then(|| self.capacity.own()).flatten() {
            Some(own) => settings.size_limits_at(own.memory_bytes),
            None => settings.size_limits(),
        }
    }

    /// Whether this peer takes a request of `len` bytes, which are too many for one entry.
    pub(in crate::service) fn takes_request_of(&self, len: usize) -> bool {
        let limit = self.size_limits().request_bytes;
        limit > REQUEST_BYTES_MAX && len <= ENCODING_FACTOR * limit
    }
}

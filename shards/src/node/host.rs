//! This node as a place for replicas: its options, and whether it can take one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_raft::{PeerId, memory};
use parking_lot::Mutex;

use crate::remote::new_identity;
use crate::replicas::desired::ProcessId;

/// A node that had no room for a new replica asks for none during this time. Deleting the partial copy
/// makes room, and the next copy would fill the disk again.
const UNFIT_FOR: Duration = Duration::from_secs(600);

/// What a node has to say about the placement of replicas.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PlacementOptions {
    /// Nodes of one zone may fail together, so the replicas of a group go to different zones.
    /// Default: none, which makes the node a zone of its own.
    pub zone: Option<String>,
    /// While this node leads the first group, it has the replicas of a node that has been silent for
    /// this long made anew on other nodes. Default: 5 minutes.
    pub replace_after: Duration,
}

impl Default for PlacementOptions {
    fn default() -> Self {
        Self { zone: None, replace_after: Duration::from_secs(300) }
    }
}

pub(super) struct Host {
    pub(super) options: PlacementOptions,
    pub(super) process: ProcessId,
    /// Whether the node has applied all that the first group had committed when the node started.
    is_current: AtomicBool,
    /// When the node last lacked the room for a new replica.
    lacked_room_at: Mutex<Option<Instant>>,
}

impl Host {
    pub(super) fn new(options: PlacementOptions) -> Self {
        let process = new_identity();
        Self { options, process, is_current: false.into(), lacked_room_at: Mutex::default() }
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub(super) fn set_current(&self) {
        self.is_current.store(true, Ordering::Release);
    }

    /// Notes whether a new replica has found room.
    pub(super) fn note_room(&self, has_room: bool) {
        *self.lacked_room_at.lock() = (!has_room).then(Instant::now);
    }

    pub(super) fn has_lacked_room(&self) -> bool {
        self.lacked_room_at.lock().is_some_and(|time| time.elapsed() < UNFIT_FOR)
    }
}

/// Fails, with a sentence for the operator, if the node `me` lacks the memory for replicas of `groups`
/// groups.
pub(super) fn check_memory(me: PeerId, groups: usize) -> Result<(), String> {
    let groups_max = memory::peers_max();
    if groups as u64 <= groups_max {
        return Ok(());
    }

    let limit = memory::limit();
    Err(format!(
        "node {} has {} MiB of memory ({}), which is enough for {groups_max} groups but not for \
         {groups}; give the nodes more memory, or use fewer groups",
        me.0,
        limit.bytes >> 20,
        limit.source
    ))
}

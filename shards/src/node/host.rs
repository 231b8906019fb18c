//! This node as a host of replicas: its placement options, and whether it can accept another replica.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_raft::{PeerId, memory};
use parking_lot::Mutex;

use crate::remote::new_identity;
use crate::replicas::desired::ProcessId;

/// After a node has run out of disk space for a new replica, it reports for this long that it cannot accept replicas.
///
/// Free space alone would be misleading: deleting the partial copy frees space, and the next copy would fill the disk
/// again.
const UNFIT_FOR: Duration = Duration::from_secs(600);

/// A node's options for replica placement.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PlacementOptions {
    /// The node's failure zone. Nodes in one zone may fail together, so the replicas of a group are placed in different
    /// zones. Default: none, which makes the node a zone of its own.
    pub zone: Option<String>,
    /// How long a node must be unreachable before its replicas are recreated on other nodes. The value applies while
    /// this node leads group 1. Default: 5 minutes.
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
    /// Whether the node has applied everything that group 1 had committed when the node started.
    is_current: AtomicBool,
    /// When the node last lacked the disk space for a new replica.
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

    /// Records whether there was enough disk space for a new replica.
    pub(super) fn note_room(&self, has_room: bool) {
        *self.lacked_room_at.lock() = (!has_room).then(Instant::now);
    }

    pub(super) fn has_lacked_room(&self) -> bool {
        self.lacked_room_at.lock().is_some_and(|time| time.elapsed() < UNFIT_FOR)
    }
}

/// Fails, with a message for the operator, if the node `me` has too little memory to host replicas of `groups` groups.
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

//! This node as a host of replicas: its placement options, and whether it can accept another replica.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_raft::{PeerId, memory};
use parking_lot::Mutex;

use super::supervisor::directories::group_dir;
use crate::config::GroupId;
use crate::remote::new_identity;
use crate::replicas::desired::ProcessId;

/// After a node has failed to take a new replica, it reports for at most this long that it cannot accept replicas.
const UNFIT_FOR: Duration = Duration::from_secs(600);
/// Covers the log segments of an empty replica, which matter if the failed attempt had almost no space.
const MARGIN_BYTES: u64 = 16 << 20;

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

/// A failed attempt to create or copy a replica on this node.
#[derive(Clone, Copy)]
struct Failure {
    at: Instant,
    /// The disk space that proved too small: the size of the replica's directory plus the free space at that time.
    /// `None` if that is unknown or the failure had another cause, so that free space does not end the failure.
    insufficient_bytes: Option<u64>,
}

impl Failure {
    fn is_recent(self) -> bool {
        self.at.elapsed() < UNFIT_FOR
    }

    /// Whether another attempt would have clearly more space than the failed one.
    ///
    /// Free space alone would be misleading: deleting the partial copy frees space, and the next copy would fill the
    /// disk again. Requiring twice the space ensures that only a few copies can fail in a row.
    fn is_resolved(self, free_bytes: impl FnOnce() -> Option<u64>) -> bool {
        let Some(insufficient_bytes) = self.insufficient_bytes else { return false };
        let required_bytes = insufficient_bytes.saturating_mul(2).saturating_add(MARGIN_BYTES);
        free_bytes().is_some_and(|free_bytes| free_bytes >= required_bytes)
    }
}

pub(super) struct Host {
    pub(super) options: PlacementOptions,
    pub(super) process: ProcessId,
    /// Whether the node has applied everything that group 1 had committed when the node started.
    is_current: AtomicBool,
    /// The node's directory, which contains the directories of the groups.
    dir: PathBuf,
    /// The latest failure since a replica was last started.
    failure: Mutex<Option<Failure>>,
}

impl Host {
    pub(super) fn new(options: PlacementOptions, dir: PathBuf) -> Self {
        let process = new_identity();
        Self { options, process, is_current: false.into(), dir, failure: Mutex::default() }
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    pub(super) fn set_current(&self) {
        self.is_current.store(true, Ordering::Release);
    }

    /// Records that a new replica has started.
    pub(super) fn note_start(&self) {
        *self.failure.lock() = None;
    }

    /// Records that a new replica of `group` could not start.
    pub(super) fn note_failed_start(&self, group: GroupId, is_out_of_space: bool) {
        let insufficient_bytes = if is_out_of_space { self.space_for(group) } else { None };
        *self.failure.lock() = Some(Failure { at: Instant::now(), insufficient_bytes });
    }

    /// Records that the replica of `group`, which is not a voter yet, reports a full disk.
    ///
    /// Only the first such report measures the space. A replica takes up to a second to notice that space was freed,
    /// so a later measurement could record the freed space as insufficient.
    pub(super) fn note_blocked_copy(&self, group: GroupId) {
        if let Some(failure) = self.failure.lock().as_mut().filter(|it| it.is_recent()) {
            failure.at = Instant::now();
            return;
        }

        let failure = Failure { at: Instant::now(), insufficient_bytes: self.space_for(group) };
        *self.failure.lock() = Some(failure);
        log::warn!(target: "MOVE", "no disk space to finish the copy of {group}");
    }

    /// Whether another attempt to take a replica would probably fail as the last one did. This makes a system call
    /// only within [`UNFIT_FOR`] of a shortage of disk space.
    pub(super) fn has_lacked_room(&self) -> bool {
        let failure = *self.failure.lock();
        failure.is_some_and(|it| it.is_recent() && !it.is_resolved(|| free_bytes(&self.dir)))
    }

    /// The disk space that the replica of `group` occupies or could still take.
    fn space_for(&self, group: GroupId) -> Option<u64> {
        // Measure the directory first, so that a file that is deleted meanwhile is counted twice and not missed.
        let used_bytes =
            oarlock_storage::inspect::bytes_in(&group_dir(&self.dir, group)).unwrap_or(0);
        Some(free_bytes(&self.dir)?.saturating_add(used_bytes))
    }
}

/// The free space of the file system that holds `dir`, if it is known.
fn free_bytes(dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(dir).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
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

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::{Failure, MARGIN_BYTES};

    #[test]
    fn a_disk_that_is_too_small_stays_unfit_after_the_partial_copy_is_deleted() {
        for disk_bytes in [0, 1 << 20, 1 << 40] {
            let failure = Failure { at: Instant::now(), insufficient_bytes: Some(disk_bytes) };
            assert!(!failure.is_resolved(|| Some(disk_bytes)));
            assert!(!failure.is_resolved(|| Some(2 * disk_bytes + MARGIN_BYTES - 1)));
            assert!(!failure.is_resolved(|| None));
            assert!(failure.is_resolved(|| Some(2 * disk_bytes + MARGIN_BYTES)));
        }
    }

    #[test]
    fn free_space_does_not_resolve_a_failure_with_another_cause() {
        let failure = Failure { at: Instant::now(), insufficient_bytes: None };
        assert!(!failure.is_resolved(|| Some(u64::MAX)));
    }
}

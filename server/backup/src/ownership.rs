//! Decides whether the backups and the archive in a destination belong to this cluster.
//!
//! The cluster id cannot decide that, because with fixed node ids it is derived from the members' addresses. Such nodes
//! bootstrap an empty cluster with the old id if they have lost their disks, and cannot see their backups when they
//! start. That cluster must neither add to the old cluster's history nor prune it.
//!
//! Raft's *bootstrap number* does tell the two apart. It is drawn at random when a cluster is bootstrapped or restored,
//! and it is part of the configuration of group 1. A destination records the bootstrap number of its owner: see
//! `bucket/owner.rs` and `BackupDirectory::claim`.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use oarlock_shards::node::ShardedNode;
use parking_lot::Mutex;

use super::error::Error;

/// How long the owner that was read from a bucket's backups is remembered. Reading it can download a backup's whole
/// log, and a cluster that is locked out asks again every second.
const INFERENCE_AGE_MAX: Duration = Duration::from_secs(60);

/// What the scheduler and the archive's writer know about their cluster's claim to the destination.
pub(crate) struct Ownership {
    /// Set once the groups run.
    groups: Arc<OnceLock<Weak<ShardedNode>>>,
    bootstrap: OnceLock<u64>,
    is_confirmed: AtomicBool,
    /// The owner that was last read from the backups, and when.
    inferred: Mutex<Option<(u64, Instant)>>,
}

impl Ownership {
    pub(crate) fn new(groups: Arc<OnceLock<Weak<ShardedNode>>>) -> Self {
        Self {
            groups,
            bootstrap: OnceLock::new(),
            is_confirmed: AtomicBool::new(false),
            inferred: Mutex::new(None),
        }
    }

    /// The cluster's bootstrap number. While it is `None`, nothing may be written to the destination or deleted there.
    pub(crate) fn bootstrap(&self) -> Option<u64> {
        if let Some(number) = self.bootstrap.get() {
            return Some(*number);
        }
        let node = self.groups.get()?.upgrade()?;
        let raft = node.first().replicated().raft().clone();
        let status = raft.status();
        let configuration = raft.configuration();

        // A bootstrap can be abandoned until its first entry is committed. And a node that is still joining may have
        // received only an early part of the log, whose configurations do not have that node as a member.
        let is_final = status.commit_index > 0 && configuration.is_member(status.id);
        is_final.then(|| *self.bootstrap.get_or_init(|| configuration.bootstrap_number()))
    }

    /// Returns the owner that `infer` reads from the backups. A recent result that named another cluster is reused.
    pub(crate) fn inferred_owner(
        &self,
        own: u64,
        infer: impl FnOnce() -> Result<Option<u64>, Error>,
    ) -> Result<Option<u64>, Error> {
        let known = *self.inferred.lock();
        if let Some((owner, at)) = known
            && owner != own
            && at.elapsed() < INFERENCE_AGE_MAX
        {
            return Ok(Some(owner));
        }
        let owner = infer()?;
        *self.inferred.lock() = owner.map(|owner| (owner, Instant::now()));
        Ok(owner)
    }

    /// Whether the last check that reached the destination found that it belongs to this cluster.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::SeqCst)
    }

    pub(crate) fn set_confirmed(&self, is_confirmed: bool) {
        self.is_confirmed.store(is_confirmed, Ordering::SeqCst);
    }
}

/// The error for a destination `place` whose history belongs to another cluster with the same id.
pub(crate) fn foreign_history(place: &dyn Display, cluster_id: u64) -> Error {
    Error::Failed(format!(
        "{place} has the backups of a different cluster with the same id {cluster_id}, so this cluster writes and \
         deletes nothing there. If the nodes were started empty by mistake, stop them and restore from {place}. \
         Otherwise, give this cluster another destination"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backups_of_another_cluster_are_not_downloaded_again_at_every_check() {
        let ownership = Ownership::new(Arc::default());
        assert_eq!(ownership.inferred_owner(1, || Ok(Some(1))).unwrap(), Some(1));
        assert_eq!(ownership.inferred_owner(1, || Ok(Some(2))).unwrap(), Some(2));
        assert_eq!(ownership.inferred_owner(1, || Ok(None)).unwrap(), Some(2));
    }
}

//! Copies the committed state of a running node into a directory.

use std::path::Path;

use oarlock_raft::{CommittedState, EntryId, ReadError, StateMachine};
use oarlock_storage::Identity;
use oarlock_storage::inspect::create_directory;

use super::Node;
use crate::backup_error::BackupError;
use crate::new_cluster::BACKUP_NODE_ID;

impl<M: StateMachine> Node<M> {
    /// Writes a backup into `dir`, which must be new or empty, and returns its last entry.
    ///
    /// The backup contains every command that any node acknowledged before this call. [`restore`](crate::restore)
    /// creates a new cluster from it.
    ///
    /// Any node can make a backup while a majority is running, and keeps serving meanwhile. The backup is written under
    /// a temporary name, and is renamed to `dir` only when it is complete and durable.
    ///
    /// ```
    #[doc = include_str!("example_setup.txt")]
    /// node.execute(Add(2))?;
    /// node.backup(dir.join("monday"))?;
    ///
    /// let (id, address) = (PeerId(2), "127.0.0.1:0");
    /// restore(dir.join("monday"), dir.join("node-2"), id, address)?;
    /// let site = SiteOptions::new(id, [(id, address.to_owned())].into(), dir.join("node-2"));
    /// let restored = Node::start(&site, Once::new(Counter::default()), ReplicatedOptions::default())?;
    /// assert_eq!(restored.read(|counter| counter.0)?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn backup(&self, dir: impl AsRef<Path>) -> Result<EntryId, BackupError> {
        let deadline = oarlock_sync::deadline_in(self.timeout);
        self.read_until(|_| (), deadline)?;
        let state = self.replicated.raft().wait_for_committed_state(deadline);
        let CommittedState { current_term, snapshot, entries } =
            state.map_err(ReadError::from)?.ok_or(ReadError::TimedOut)?;

        let cluster_id = self.cluster_id.unwrap_or_default();
        let identity = Identity { cluster_id, node_id: BACKUP_NODE_ID };
        create_directory(dir.as_ref(), identity, current_term, snapshot.as_ref(), &entries, true)?;

        let base = snapshot.map_or_default(|snapshot| snapshot.meta.last_included);
        Ok(entries.last().map_or(base, |entry| entry.id))
    }
}

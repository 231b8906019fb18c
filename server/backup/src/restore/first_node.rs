//! Writes the directory of a new cluster's first node.

use std::path::Path;

use oarlock_node::begin_new_cluster;
use oarlock_raft::{Configuration, PeerId};
use oarlock_storage::Identity;
use oarlock_storage::inspect::Copy;

use super::replay::Restored;
use crate::copy::verify;
use crate::error::Error;
use crate::target::NO_NODE;

/// The node that is to serve the restored data.
pub struct FirstNode {
    /// By default the lowest id above those of the old cluster.
    pub id: Option<u64>,
    pub peer_addr: String,
    pub client_addr: String,
}

impl FirstNode {
    /// Writes `restored` into the new directory `dir`, and verifies it by reading it back.
    pub fn write(
        &self,
        restored: &Restored,
        old_cluster_id: u64,
        dir: &Path,
    ) -> Result<Identity, Error> {
        let mut snapshot = restored.snapshot.clone();
        let unused =
            Configuration::decode(&snapshot.meta.configuration).map(|old| old.unused_id().0);
        let unused = unused.map_err(|_| {
            Error::Failed("the cluster had no members yet; choose a later point in time".to_owned())
        })?;

        let former = Identity { cluster_id: old_cluster_id, node_id: NO_NODE };
        let former = (former, snapshot.meta.last_included.term);
        let first =
            (PeerId(self.id.unwrap_or(unused)), format!("{}/{}", self.peer_addr, self.client_addr));
        let mut entries = Vec::new();
        let begun = begin_new_cluster(former, Some(&mut snapshot), &mut entries, first);
        let (identity, term) = begun.map_err(|error| Error::Failed(error.to_string()))?;

        let mut copy = Copy::begin(dir, identity, term)?;
        copy.write_snapshot(&snapshot)?;
        copy.append(&entries)?;
        drop(copy);
        verify(dir).map(|()| identity)
    }
}

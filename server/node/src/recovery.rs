//! Disaster recovery: creates a new single-node cluster from a backup, or from the directory of a node whose cluster
//! has lost its majority.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use oarlock_raft::{EntryId, Index, NewClusterError, PeerId, applied_max_at_fork, fork_marker};
use oarlock_storage::inspect::{Salvage, create_directory};
use oarlock_storage::{BootstrapPermit, Identity, StorageError};

use crate::addresses;
use crate::new_cluster::{BACKUP_NODE_ID, begin_new_cluster};

/// The cluster that [`restore`] or [`recover`] has prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewCluster {
    /// The new cluster's id. It differs from the old cluster's, so the nodes of the two clusters reject each other.
    pub cluster_id: u64,
    /// The last entry that it has of the old cluster's log.
    pub last_entry: EntryId,
    /// Descriptions of what [`recover`] could not read; empty unless the directory was damaged.
    pub given_up: Vec<String>,
    /// Where [`recover`] has put the old directory, unchanged.
    pub old_dir: Option<PathBuf>,
}

/// Why [`restore`] or [`recover`] has failed. The old data is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The new node's id or address is invalid.
    #[error("{0}")]
    Member(String),
    /// The old cluster has already used the new node's id, or its membership cannot be read.
    #[error(transparent)]
    OldCluster(#[from] NewClusterError),
    /// The backup is damaged.
    #[error(
        "{dir} is not a complete backup: it lacks {}; restore another backup, or salvage its contents with `recover`",
        given_up.join(", and ")
    )]
    Damaged {
        /// The backup.
        dir: PathBuf,
        /// Descriptions of the lost data.
        given_up: Vec<String>,
    },
    /// The node was in quarantine, because its state differed from that of the majority.
    #[error(
        "this node's state differed from that of the other replicas; use another node's directory or a backup, or \
         remove {mark} to use this directory anyway"
    )]
    Diverged {
        /// The marker file that records the divergence.
        mark: PathBuf,
    },
    /// [`permit_bootstrap`](crate::permit_bootstrap) was called for the directory into which a backup is restored.
    #[error(
        "{dir} is not empty: it holds the file BOOTSTRAP, which `permit_bootstrap` has created. A restored node needs \
         no such permission, so delete the file and restore again"
    )]
    BootstrapPermitted {
        /// The directory.
        dir: PathBuf,
    },
    /// A directory cannot be read or written, or a node runs on it.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Makes `dir` the directory of a new cluster's only node, with the data of a [`backup`](crate::Node::backup).
///
/// The node is `id`, which the old cluster must never have had, and its peers reach it at `address`. `dir` must be
/// new or empty. The backup is only read. Restore on one machine, and let further nodes
/// [join](crate::Node::change_membership). [`Node::backup`](crate::Node::backup) has an example.
///
/// A state machine with [its own database](crate::StateMachine::applied_index) must start with an empty database.
pub fn restore(
    backup: impl AsRef<Path>,
    dir: impl AsRef<Path>,
    id: PeerId,
    address: &str,
) -> Result<NewCluster, RecoveryError> {
    if BootstrapPermit::in_dir(dir.as_ref()).is_granted() {
        return Err(RecoveryError::BootstrapPermitted { dir: dir.as_ref().to_owned() });
    }

    let salvage = Salvage::read_only(backup.as_ref())?;
    let mut given_up = salvage.given_up.clone();
    if given_up.is_empty() && !salvage.is_whole_backup()? {
        given_up.push(format!(
            "the entries after {}, or the file that records its last entry",
            salvage.last().index
        ));
    }
    if !given_up.is_empty() {
        return Err(RecoveryError::Damaged { dir: backup.as_ref().to_owned(), given_up });
    }

    let (salvage, identity, cluster) = prepare(salvage, id, address)?;
    let Salvage { current_term, snapshot, entries, .. } = &salvage;
    create_directory(dir.as_ref(), identity, *current_term, snapshot.as_ref(), entries, false)?;
    Ok(cluster)
}

/// Converts the directory of a stopped node into that of a new single-node cluster, after a majority is permanently
/// lost.
///
/// The node is `id`, which the old cluster must never have had, and its peers reach it at `address`. The old
/// directory is kept beside the new one. If the call is interrupted, repeat it with the same `id`.
///
/// **Acknowledged commands that only the lost nodes had are lost,** and unacknowledged commands in this log take
/// effect. If several directories survive, use the one with the greatest [`last_entry`]. Never start a node of the old
/// cluster again.
///
/// ```
#[doc = include_str!("node/example_setup.txt")]
/// node.execute(Add(2))?;
/// drop(node);
///
/// let (id, address) = (PeerId(4), "127.0.0.1:0");
/// recover(&site.dir, id, address)?;
/// let site = SiteOptions::new(id, [(id, address.to_owned())].into(), site.dir);
/// let node = Node::start(&site, Once::new(Counter::default()), ReplicatedOptions::default())?;
/// assert_eq!(node.read(|counter| counter.0)?, 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn recover(
    dir: impl AsRef<Path>,
    id: PeerId,
    address: &str,
) -> Result<NewCluster, RecoveryError> {
    let salvage = Salvage::read(dir.as_ref())?;
    if let Some(mark) = salvage.divergence_mark()? {
        return Err(RecoveryError::Diverged { mark });
    }
    let (salvage, identity, cluster) = prepare(salvage, id, address)?;
    let repaired = salvage.put_in_place(identity)?;
    Ok(NewCluster { old_dir: Some(repaired.evidence), ..cluster })
}

/// Returns the last readable entry in a backup, or in the directory of a stopped node.
///
/// Use this to choose among several directories of the same cluster. The directory with the greater last entry contains
/// every acknowledged command that the other one contains.
pub fn last_entry(dir: impl AsRef<Path>) -> Result<EntryId, StorageError> {
    Ok(Salvage::read_only(dir.as_ref())?.last())
}

/// The highest applied index that a database may have at the first start of a node that is created from `salvage`.
fn applied_index_max(salvage: &Salvage) -> Index {
    if salvage.identity.node_id == BACKUP_NODE_ID {
        // Nothing shows whether an existing database has followed a backup's history. It is accepted only if the
        // snapshot replaces all of its content.
        return salvage.snapshot.as_ref().map_or(0, |it| it.meta.last_included.index);
    }

    // A node's own database has followed its log, so it stays valid unless it is ahead of the salvaged part. But if
    // the node has not run since an earlier restore or recovery, no database has followed this log yet.
    applied_max_at_fork(&salvage.entries, salvage.current_term).unwrap_or(salvage.last().index)
}

/// Turns the salvaged data into that of the new node `id` at `address`, which gets the returned identity.
fn prepare(
    mut salvage: Salvage,
    id: PeerId,
    address: &str,
) -> Result<(Salvage, Identity, NewCluster), RecoveryError> {
    if id.0 == 0 {
        return Err(RecoveryError::Member("ids begin at 1".to_owned()));
    }
    let members = addresses::checked(&BTreeMap::from([(id, address.to_owned())]));
    let first = (id, members.map_err(RecoveryError::Member)?[&id].clone());

    let last_entry = salvage.last();
    let applied_max = applied_index_max(&salvage);
    let former = (salvage.identity, salvage.current_term);
    let (identity, term) =
        begin_new_cluster(former, salvage.snapshot.as_mut(), &mut salvage.entries, first)?;
    salvage.current_term = term;
    let marker = fork_marker(salvage.last(), applied_max);
    salvage.entries.push(marker);

    let given_up = salvage.given_up.clone();
    let cluster =
        NewCluster { cluster_id: identity.cluster_id, last_entry, given_up, old_dir: None };
    Ok((salvage, identity, cluster))
}

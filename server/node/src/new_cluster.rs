//! Prepares the data directories of a new cluster: permits empty ones to bootstrap it, or turns the data of one node,
//! or of a backup, into the data of its first node.
//!
//! `oarlock log new-cluster`, `oarlock restore`, and the library's `recover` and `restore` all use that conversion.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use oarlock_raft::{
    Entry, NewClusterError, PeerId, Snapshot, Term, adopt_history, first_of_new_cluster,
};
use oarlock_storage::{BootstrapPermit, Identity, StorageError};

use crate::site::cluster_id_of;

/// The node id that is recorded in a backup's directory. No running node has this id, because ids begin at 1.
pub const BACKUP_NODE_ID: u64 = 0;

/// Permits the next [start](crate::Node::start) of the node in `dir` to bootstrap a new cluster, although its
/// [`may_found`](crate::Options::may_found) is false. Creates `dir` if it does not exist.
///
/// Call this for every initial member, and only when an operator asks for a new cluster. The permission is a file in
/// `dir` which the next successful start deletes, so a node that loses its directory does not have it. It has no effect on a node
/// that has data, or that reaches a member with data. It cannot protect the data of a member that is down.
///
/// ```
#[doc = include_str!("node/example_setup.txt")]
/// # let site = SiteOptions::new(PeerId(1), [(PeerId(1), free_address())].into(), dir.join("strict"));
/// # let operator_asks_for_a_new_cluster = true;
/// if operator_asks_for_a_new_cluster {
///     permit_bootstrap(&site.dir)?;
/// }
/// let mut options = ReplicatedOptions::default();
/// options.raft.may_found = false;
/// let node = Node::start(&site, Once::new(Counter::default()), options)?;
/// assert_eq!(node.execute(Add(2))?, 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn permit_bootstrap(dir: impl AsRef<Path>) -> Result<(), StorageError> {
    BootstrapPermit::in_dir(dir.as_ref()).grant()
}

/// Rewrites the `snapshot` and `entries` of an existing directory so that `first`, at `address`, is the only member.
///
/// `former` and `current_term` are that directory's identity and term. Returns the identity and the term for the new
/// directory.
pub fn begin_new_cluster(
    (former, current_term): (Identity, Term),
    snapshot: Option<&mut Snapshot>,
    entries: &mut Vec<Entry>,
    (first, address): (PeerId, String),
) -> Result<(Identity, Term), NewClusterError> {
    let meta = snapshot.map(|snapshot| &mut snapshot.meta);
    let former_node = (PeerId(former.node_id), current_term);
    let entry = first_of_new_cluster(former_node, meta.as_deref(), entries, (first, address))?;
    adopt_history(&entry, meta, entries);

    let term = entry.id.term;
    entries.push(entry);
    Ok((Identity { cluster_id: successor_id(former.cluster_id), node_id: first.0 }, term))
}

/// An id for the successor of a cluster. It depends on the time, so that two restores of one backup get different ids.
fn successor_id(cluster_id: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    cluster_id_of(format!("{cluster_id}, {now:?}").as_bytes())
}

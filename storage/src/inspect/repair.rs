//! Repairs a directory from which a node refuses to start.
//!
//! The repaired directory gets a new node id. The node may have lost votes or entries that it had
//! acknowledged, so under its old id it could vote twice in a term, or help to elect a leader that
//! lacks a committed entry. The corrupt directory is kept unchanged next to the new one.

use std::path::Path;
use std::sync::Arc;

use super::salvage::{Repaired, Salvage, resolve_dir};
use crate::DiskOptions;
use crate::fs::{Fs, RealFs};
use crate::{Identity, StorageError};

/// Replaces the corrupt directory `dir` with a new one that contains the data which is still
/// readable. The new directory belongs to the node `new_node_id`, which must be an id that has
/// never been used.
///
/// The corrupt directory is kept next to it. Repeat an interrupted repair with the same id.
///
/// Fails with [`StorageError::Foreign`] if a node could start from the directory as it is, or if
/// nothing can be saved. In the second case, start a new node with an empty directory.
pub fn repair(dir: &Path, new_node_id: u64) -> Result<Repaired, StorageError> {
    let options = DiskOptions { prepare_spares: false, ..DiskOptions::new(new_node_id) };
    repair_on(&(Arc::new(RealFs) as Arc<dyn Fs>), &resolve_dir(dir)?, &options)
}

/// [`repair`], on any file system, for the node that `options` names.
pub(crate) fn repair_on(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    options: &DiskOptions,
) -> Result<Repaired, StorageError> {
    let salvage = Salvage::read_on(fs, dir)?;
    if salvage.given_up.is_empty() {
        return Err(
            salvage.refused("a node can start from it as it is: there is nothing to repair")
        );
    }
    let node_id = options.node_id;
    if salvage.identity.node_id == node_id {
        let what = format!(
            "node {node_id} may have acknowledged entries or cast votes that are now lost: it needs a new id"
        );
        return Err(salvage.refused(what));
    }
    let identity = Identity { node_id, ..salvage.identity };
    salvage.put_in_place_with(identity, options)
}

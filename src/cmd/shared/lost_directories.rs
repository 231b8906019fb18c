//! Handles nodes of `oarlock cluster` whose directories are gone: new nodes replace them, unless a
//! majority is lost.

use std::path::Path;

use oarlock_cli::output::program;
use oarlock_cli::output::say;

use super::cluster_file::{ClusterFile, holds_node, node_dir};

/// The ids of the nodes that have lost their directories.
fn find(dir: &Path, file: &ClusterFile) -> Vec<u64> {
    let ids = if file.founded { file.ids() } else { Vec::new() };
    ids.into_iter().filter(|&id| !holds_node(dir, id)).collect()
}

/// Plans a replacement for each node that has lost its directory, provided that a majority of the nodes still have
/// their data. Otherwise prints instructions for starting a new cluster from a surviving node, with `address` as that
/// node's address.
pub(crate) fn replace(dir: &Path, file: &mut ClusterFile, address: &str) -> anyhow::Result<()> {
    let joining: Vec<u64> = file.replacements.iter().map(|&(_, new)| new).collect();
    let lost = find(dir, file);
    // Count the nodes that cannot vote: those that have lost their directory, and replacements that are still joining.
    // A joining node that has no directory yet is in both lists, and must be counted only once.
    let unable_to_vote = lost.iter().filter(|id| !joining.contains(id)).count() + joining.len();
    if lost.is_empty() {
        return Ok(());
    }

    for id in &lost {
        let _ =
            say(format_args!("node {id} has lost its directory, {}", node_dir(dir, *id).display()));
    }

    if 2 * unable_to_vote < file.ids().len() {
        for old in lost {
            let new = file.replace(dir, old);
            let _ = say(format_args!("node {new} takes the place of node {old}"));
        }
        return file.save(dir);
    }
    let _ = say(majority_lost(dir, file, &lost, address));
    Ok(())
}

fn majority_lost(dir: &Path, file: &ClusterFile, lost: &[u64], address: &str) -> String {
    let problem = "a majority is lost, so no node will lead, and no write can be answered.";
    let Some(kept) = file.ids().into_iter().find(|id| !lost.contains(id)) else {
        return format!(
            "{problem} No directory is there: restore a backup, or begin with another --dir"
        );
    };
    let new = file.ids().into_iter().max().unwrap_or_default() + 1;
    format!(
        "{problem} The data of node {kept} is safe. Stop this command, and start a new cluster from that data:\n  {} log new-cluster {} \
         {new}={address}",
        program(),
        node_dir(dir, kept).display(),
    )
}

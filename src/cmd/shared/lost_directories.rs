//! `oarlock cluster` finds that nodes have no directory any more: new nodes take their places, or a majority is lost.

use std::path::Path;

use super::cluster_file::{ClusterFile, holds_node, node_dir};
use super::process::output::say;
use super::process::program;

/// The nodes of the cluster in `dir` that have lost their directories.
fn find(dir: &Path, file: &ClusterFile) -> Vec<u64> {
    let ids = if file.founded { file.ids() } else { Vec::new() };
    ids.into_iter().filter(|&id| !holds_node(dir, id)).collect()
}

/// Has new nodes take the places of those that have lost their directories, if a majority still has its own. `address` is
/// where a new cluster can begin from one of the others.
pub(crate) fn replace(dir: &Path, file: &mut ClusterFile, address: &str) -> anyhow::Result<()> {
    let joining: Vec<u64> = file.replacements.iter().map(|&(_, new)| new).collect();
    let lost = find(dir, file);
    // A new node may not have made its directory yet.
    let voters = lost.iter().filter(|id| !joining.contains(id)).count() + joining.len();
    if lost.is_empty() {
        return Ok(());
    }
    for id in &lost {
        let _ =
            say(format_args!("node {id} has lost its directory, {}", node_dir(dir, *id).display()));
    }
    if 2 * voters < file.ids().len() {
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
    let words = "a majority is lost, so no node will lead, and no write can be answered.";
    let Some(kept) = file.ids().into_iter().find(|id| !lost.contains(id)) else {
        return format!(
            "{words} No directory is there: restore a backup, or begin with another --dir"
        );
    };
    let new = file.ids().into_iter().max().unwrap_or_default() + 1;
    format!(
        "{words} What node {kept} has is safe. Stop this, and go on from it with a new cluster:\n  {} log new-cluster {} \
         {new}={address}",
        program(),
        node_dir(dir, kept).display(),
    )
}

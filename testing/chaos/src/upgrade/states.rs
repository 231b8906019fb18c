//! Compares the states of nodes byte by byte, from a backup of each.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, Replayed, group_dirs};
use oarlock_storage::inspect::Salvage;

/// The snapshot and the log of each group of one node.
type Groups = BTreeMap<GroupId, Salvage>;

/// Checks that all `backups` hold the same state, and returns its length in bytes. Returns `None` if they cannot be
/// compared, because the snapshot in one backup is newer than the last log entry in another backup.
///
/// The backups' logs may differ in length, because even an idle leader appends entries that advance the replicated
/// clock. So each group's log is applied only up to the last index that all backups contain.
pub(super) fn check_equal(backups: &[PathBuf]) -> anyhow::Result<Option<usize>> {
    let nodes: Vec<Groups> = backups.iter().map(|dir| read(dir)).collect::<Result<_, _>>()?;

    let mut ends = BTreeMap::new();
    for (&group, salvage) in nodes.iter().flatten() {
        let end = ends.entry(group).or_insert(u64::MAX);
        *end = salvage.last().index.min(*end);
    }

    for (group, Salvage { snapshot, .. }) in nodes.iter().flatten() {
        if snapshot.as_ref().is_some_and(|snapshot| snapshot.meta.last_included.index > ends[group])
        {
            return Ok(None);
        }
    }

    let first = state_at(&nodes[0], &ends)?;
    for (node, dir) in nodes.iter().zip(backups).skip(1) {
        let [one, other] = [&backups[0], dir].map(|dir| dir.display());
        ensure!(
            state_at(node, &ends)? == first,
            "{one} and {other} differ at the entries {ends:?}"
        );
    }
    Ok(Some(first.len()))
}

fn read(dir: &Path) -> anyhow::Result<Groups> {
    let dirs = group_dirs(dir).into_iter().chain([(FIRST, dir.to_owned())]);
    dirs.map(|(group, dir)| Ok((group, Salvage::read(&dir)?))).collect()
}

/// Rebuilds the state in one node's backup, and returns the keys of all its groups encoded as one snapshot. Each
/// group's log is applied up to the index that `ends` gives for that group.
fn state_at(node: &Groups, ends: &BTreeMap<GroupId, u64>) -> anyhow::Result<Vec<u8>> {
    let mut groups = Vec::new();
    for (&group, Salvage { snapshot, entries, .. }) in node {
        let end = ends[&group];
        let entries = &entries[..entries.partition_point(|entry| entry.id.index <= end)];
        groups.push(Replayed::new(group, snapshot.as_ref(), entries).map_err(|why| anyhow!(why))?);
    }

    let mut groups = groups.into_iter();
    let first = groups.next().context("a node has a first group")?;
    Ok(first.merge(groups.collect()).snapshot.bytes().to_vec())
}

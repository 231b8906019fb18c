//! The file `cluster.json`, in which `oarlock cluster` remembers its cluster between runs.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use oarlock_storage::{DiskPersister, inspect};
use serde::{Deserialize, Serialize};

/// The content of `cluster.json`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterFile {
    /// Raised when the file's meaning changes.
    version: u32,
    /// The cluster's random id.
    pub(crate) cluster_id: u64,
    /// The number of nodes.
    pub(crate) nodes: u64,
    /// Whether the cluster has been bootstrapped. From then on, a node without a directory has lost
    /// its data.
    #[serde(default)]
    pub(crate) founded: bool,
    /// The nodes' ids in the order of their ports. Empty means 1 to `nodes`.
    #[serde(default)]
    ids: Vec<u64>,
    /// Pending replacements, each as the id of the old node and the id of the new one.
    #[serde(default)]
    pub(crate) replacements: Vec<(u64, u64)>,
}

const VERSION: u32 = 1;

impl ClusterFile {
    /// Reads the file in `dir`. If there is none, creates the directory and the file for a new
    /// cluster of `nodes` nodes.
    pub(crate) fn open_or_create(dir: &Path, nodes: u64) -> anyhow::Result<Self> {
        let path = path(dir);
        if path.exists() {
            let text =
                fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let file: Self = serde_json::from_slice(&text).with_context(|| {
                format!("{} is damaged or was written by a newer version", path.display())
            })?;
            ensure!(
                file.version == VERSION,
                "{} has format version {}",
                path.display(),
                file.version
            );
            ensure!(
                file.nodes == nodes,
                "{} holds a cluster of {} nodes; start it with --nodes {}, or use another --dir",
                dir.display(),
                file.nodes,
                file.nodes
            );
            // The field is false if the first start was interrupted, and may be missing in a stored file.
            let founded = file.founded || file.ids().iter().any(|&id| has_seen_election(dir, id));
            return Ok(Self { founded, ..file });
        }

        // A start on a full disk may have left the temporary file.
        let temporary = path.with_extension("tmp");
        let is_used = fs::read_dir(dir).is_ok_and(|entries| {
            entries.filter_map(Result::ok).any(|entry| entry.path() != temporary)
        });
        if is_used {
            bail!("{} is not empty and holds no cluster; use another --dir", dir.display());
        }

        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let file = Self {
            version: VERSION,
            cluster_id: new_id(),
            nodes,
            founded: false,
            ids: Vec::new(),
            replacements: Vec::new(),
        };
        file.write(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(file)
    }

    /// Records in the file in `dir` that the cluster has been bootstrapped. `founded` may have been inferred from the
    /// nodes' directories, which can be lost, so only the file's content shows whether it must be written.
    pub(crate) fn record_bootstrap(&mut self, dir: &Path) -> anyhow::Result<()> {
        self.founded = true;
        let stored = fs::read(path(dir)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        if stored.is_some_and(|it: Self| it.founded) { Ok(()) } else { self.save(dir) }
    }

    /// The nodes' ids in the order of their ports.
    pub(crate) fn ids(&self) -> Vec<u64> {
        if self.ids.is_empty() { (1..=self.nodes).collect() } else { self.ids.clone() }
    }

    /// Whether node `id` is the new node of a pending replacement.
    pub(crate) fn joins(&self, id: u64) -> bool {
        self.replacements.iter().any(|&(_, new)| new == id)
    }

    /// Plans the replacement of node `old`, which has lost its directory. Returns the new node's
    /// id.
    pub(crate) fn replace(&mut self, dir: &Path, old: u64) -> u64 {
        let mut ids = self.ids();
        let mut new = ids.iter().max().map_or(1, |last| last + 1);
        while node_dir(dir, new).exists() {
            new += 1;
        }
        ids.iter_mut().filter(|id| **id == old).for_each(|id| *id = new);
        self.ids = ids;

        // If `old` was itself a replacement that had not finished joining, it never became a member. The new node must
        // then replace the member that `old` was meant to replace.
        let before = self.replacements.iter().position(|&(_, joining)| joining == old);
        let member = before.map_or(old, |at| self.replacements.remove(at).0);
        self.replacements.push((member, new));
        new
    }

    /// Replaces the file in `dir`.
    pub(crate) fn save(&self, dir: &Path) -> anyhow::Result<()> {
        let path = path(dir);
        self.write(&path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Writes a temporary file, syncs it and renames it, so that a crash never leaves a partial
    /// file.
    fn write(&self, path: &Path) -> anyhow::Result<()> {
        let temporary = path.with_extension("tmp");
        let mut file = fs::File::create(&temporary)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        let dir = path.parent().unwrap_or(Path::new("."));
        fs::File::open(dir)?.sync_all()?;
        Ok(())
    }
}

/// The data directory of node `id`.
pub(crate) fn node_dir(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("node-{id}"))
}

/// Whether node `id` has a data directory. An unreadable directory counts as present.
pub(crate) fn holds_node(dir: &Path, id: u64) -> bool {
    DiskPersister::read_identity(&node_dir(dir, id)).map_or(true, |identity| identity.is_some())
}

/// Whether node `id` has taken part in an election, so that the cluster may have data. Its directory alone does not show
/// that, because a node creates it even if too few other nodes start. An unreadable directory counts as evidence.
fn has_seen_election(dir: &Path, id: u64) -> bool {
    let summary = || inspect::verify(&node_dir(dir, id)).ok()?.summary;
    holds_node(dir, id) && summary().is_none_or(|it| it.hard_state.current_term > 0)
}

fn path(dir: &Path) -> PathBuf {
    dir.join("cluster.json")
}

fn new_id() -> u64 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    // The hasher's seed is random. Keep 53 bits, because many JSON readers round larger numbers,
    // and avoid 0, which means "any cluster".
    (RandomState::new().build_hasher().finish() >> 11).max(1)
}

#[cfg(test)]
mod tests {
    use oarlock_storage::Identity;

    use super::*;

    #[test]
    fn the_second_start_finds_the_same_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("data");
        let first = ClusterFile::open_or_create(&dir, 3).unwrap();
        assert_eq!(ClusterFile::open_or_create(&dir, 3).unwrap(), first);
        let other = ClusterFile::open_or_create(&dir, 5).unwrap_err().to_string();
        assert!(other.contains("--nodes 3"), "{other}");
    }

    #[test]
    fn a_new_node_gets_an_unused_id_and_the_ports_of_the_lost_one() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("data");
        let mut file = ClusterFile::open_or_create(&dir, 3).unwrap();
        fs::create_dir(node_dir(&dir, 4)).unwrap();
        assert_eq!(file.replace(&dir, 2), 5);
        // The new node loses its directory too, before it has become a member.
        assert_eq!(file.replace(&dir, 5), 6);
        file.save(&dir).unwrap();
        let file = ClusterFile::open_or_create(&dir, 3).unwrap();
        assert_eq!((file.ids(), file.replacements), (vec![1, 6, 3], vec![(2, 6)]));
    }

    #[test]
    fn one_node_that_has_seen_an_election_proves_a_bootstrap_that_the_file_does_not_record() {
        for (term, is_founded) in [(0, false), (1, true)] {
            let dir = tempfile::tempdir().unwrap();
            let file = ClusterFile::open_or_create(dir.path(), 3).unwrap();
            let identity = Identity { cluster_id: file.cluster_id, node_id: 2 };
            inspect::Copy::begin(&node_dir(dir.path(), 2), identity, term).unwrap();

            let file = ClusterFile::open_or_create(dir.path(), 3).unwrap();
            assert_eq!(file.founded, is_founded, "in term {term}");
        }
    }

    #[test]
    fn a_directory_with_unrelated_files_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("letter.txt"), "dear").unwrap();
        assert!(ClusterFile::open_or_create(dir.path(), 3).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing was added");
    }
}

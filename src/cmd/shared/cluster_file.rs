//! What a cluster's directory says of the cluster, so that the next start finds the same one.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use oarlock_storage::DiskPersister;
use serde::{Deserialize, Serialize};

/// `cluster.json` of the directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterFile {
    /// Raised when the file's meaning changes.
    version: u32,
    /// Told apart from every other cluster by this number.
    pub(crate) cluster_id: u64,
    /// How many nodes it has.
    pub(crate) nodes: u64,
    /// Whether a leader was elected once: a node without a directory has lost it then.
    #[serde(default)]
    pub(crate) founded: bool,
    /// The numbers of the nodes, in the order of their ports; from 1 on, if this is empty.
    #[serde(default)]
    ids: Vec<u64>,
    /// New nodes that have yet to take the place of others: the number of the other, and their own.
    #[serde(default)]
    pub(crate) replacements: Vec<(u64, u64)>,
}

const VERSION: u32 = 1;

impl ClusterFile {
    /// Reads the file of `dir`, or makes it, and the directory, for a new cluster of `nodes`.
    pub(crate) fn open_or_create(dir: &Path, nodes: u64) -> anyhow::Result<Self> {
        let path = path(dir);
        if path.exists() {
            let text =
                fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let file: Self = serde_json::from_slice(&text)
                .with_context(|| format!("{} is damaged or of a newer version", path.display()))?;
            ensure!(file.version == VERSION, "{} is of version {}", path.display(), file.version);
            ensure!(
                file.nodes == nodes,
                "{} holds a cluster of {} nodes; start it with --nodes {}, or use another --dir",
                dir.display(),
                file.nodes,
                file.nodes
            );
            // A release that did not write down whether a cluster is founded left directories of nodes.
            let founded = file.founded || file.ids().iter().any(|&id| holds_node(dir, id));
            return Ok(Self { founded, ..file });
        }
        // A start on a full disk may have left the temporary file.
        let aside = path.with_extension("tmp");
        let is_used = fs::read_dir(dir)
            .is_ok_and(|entries| entries.filter_map(Result::ok).any(|entry| entry.path() != aside));
        if is_used {
            bail!("{} is not empty and holds no cluster; use another --dir", dir.display());
        }
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let cluster_id = new_id();
        let (founded, ids, replacements) = (false, Vec::new(), Vec::new());
        let file = Self { version: VERSION, cluster_id, nodes, founded, ids, replacements };
        file.write(&path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(file)
    }

    /// The numbers of the nodes, in the order of their ports.
    pub(crate) fn ids(&self) -> Vec<u64> {
        if self.ids.is_empty() { (1..=self.nodes).collect() } else { self.ids.clone() }
    }

    /// Whether node `id` is new, and has yet to take the place of another.
    pub(crate) fn joins(&self, id: u64) -> bool {
        self.replacements.iter().any(|&(_, new)| new == id)
    }

    /// A new node is to take the place of node `old`, whose directory in `dir` is lost. Returns its number.
    pub(crate) fn replace(&mut self, dir: &Path, old: u64) -> u64 {
        let mut ids = self.ids();
        let mut new = ids.iter().max().map_or(1, |last| last + 1);
        while node_dir(dir, new).exists() {
            new += 1;
        }
        ids.iter_mut().filter(|id| **id == old).for_each(|id| *id = new);
        self.ids = ids;
        // A new node that was lost before it took its place never was a member.
        let before = self.replacements.iter().position(|&(_, joining)| joining == old);
        let member = before.map_or(old, |at| self.replacements.remove(at).0);
        self.replacements.push((member, new));
        new
    }

    /// Writes the file of `dir` anew.
    pub(crate) fn save(&self, dir: &Path) -> anyhow::Result<()> {
        let path = path(dir);
        self.write(&path).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Written aside, synced, renamed: a crash leaves a whole file or none.
    fn write(&self, path: &Path) -> anyhow::Result<()> {
        let aside = path.with_extension("tmp");
        let mut file = fs::File::create(&aside)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        file.sync_all()?;
        fs::rename(&aside, path)?;
        let dir = path.parent().unwrap_or(Path::new("."));
        fs::File::open(dir)?.sync_all()?;
        Ok(())
    }
}

/// Where node `id` of the cluster in `dir` has its data.
pub(crate) fn node_dir(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("node-{id}"))
}

/// Whether the directory of node `id` is there. One that cannot be read is.
pub(crate) fn holds_node(dir: &Path, id: u64) -> bool {
    DiskPersister::read_identity(&node_dir(dir, id)).map_or(true, |identity| identity.is_some())
}

fn path(dir: &Path) -> PathBuf {
    dir.join("cluster.json")
}

fn new_id() -> u64 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    // Seeded by the system; 0 would mean "any cluster", and many readers of JSON round numbers above 2^53.
    (RandomState::new().build_hasher().finish() >> 11).max(1)
}

#[cfg(test)]
mod tests {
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
    fn a_new_node_gets_a_number_that_none_had_and_the_ports_of_the_lost_one() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("data");
        let mut file = ClusterFile::open_or_create(&dir, 3).unwrap();
        fs::create_dir(node_dir(&dir, 4)).unwrap();
        assert_eq!(file.replace(&dir, 2), 5);
        // It is lost, too, before it has taken the place.
        assert_eq!(file.replace(&dir, 5), 6);
        file.save(&dir).unwrap();
        let file = ClusterFile::open_or_create(&dir, 3).unwrap();
        assert_eq!((file.ids(), file.replacements), (vec![1, 6, 3], vec![(2, 6)]));
    }

    #[test]
    fn a_directory_of_something_else_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("letter.txt"), "dear").unwrap();
        assert!(ClusterFile::open_or_create(dir.path(), 3).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing was added");
    }
}

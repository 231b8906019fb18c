//! Faults after which the cluster must rebuild replicas automatically: a node loses the directories
//! of some groups, or stays down.

use std::fs;

use oarlock_shards::node::group_dirs;

use crate::faults::Faults;
use crate::groups::{await_healthy_groups, await_replacement};

/// A node is removed only if at least this many other nodes remain. A group with three replicas then still has a spare
/// node on which a lost replica can be rebuilt.
const NODES_MIN: usize = 4;

impl Faults<'_> {
    /// Waits until earlier data losses have been repaired, so that no group permanently loses its
    /// majority. Returns `false` if they are not repaired in time. The round has then failed, and
    /// destroys no more data.
    pub(super) fn may_destroy_data(&mut self) -> bool {
        let Err(failure) = await_healthy_groups(self.cluster) else { return true };
        self.failures.push(failure);
        self.kinds.retain(|kind| !kind.destroys_data());
        false
    }

    /// Deletes the directories of some Raft groups on one node, and restarts the node. The directory of group 1, which
    /// holds the cluster's metadata, is never deleted.
    pub(super) fn lose_groups(&mut self) -> anyhow::Result<()> {
        let victim = self.random_node();
        self.cluster.nodes.kill(victim);
        let mut folders: Vec<_> = group_dirs(&self.cluster.dir_of(victim)).into_values().collect();
        self.rng.shuffle(&mut folders);
        let count = if self.rng.bool() { 1 } else { folders.len() };
        for folder in folders.into_iter().take(count) {
            fs::remove_dir_all(folder)?;
        }
        self.sleep_millis(0, 1500);
        self.cluster.start_node(victim)?;

        // The node may be killed again while its replicas are being rebuilt.
        if self.rng.bool() {
            self.sleep_millis(0, 1500);
            self.kill()?;
        }
        Ok(())
    }

    /// Keeps a node down until its replicas have been rebuilt on other nodes. The node is then
    /// removed, replaced or restarted.
    pub(super) fn vanish(&mut self) -> anyhow::Result<()> {
        let victim = self.random_node();
        self.cluster.nodes.kill(victim);
        self.cluster.remove_member(victim);
        self.disturb(None)?;
        self.cluster.links.heal()?;
        self.failures.extend(await_replacement(self.cluster, victim).err());

        let old = victim.to_string();
        let has_left = match (self.rng.u32(..3), self.cluster.unused_id()) {
            (0, _) if self.cluster.ids().len() >= NODES_MIN => {
                self.change(&["remove", &old], None)?
            }
            (1, Some(new)) => {
                self.cluster.start_node(new)?;
                let is_done =
                    self.change(&["replace", &old, &self.cluster.nodes.member(new)], Some(new))?;
                if is_done {
                    self.cluster.add_member(new);
                }
                is_done
            }
            _ => false,
        };
        if !has_left {
            self.cluster.start_node(victim)?;
            self.cluster.add_member(victim);
        }
        Ok(())
    }
}

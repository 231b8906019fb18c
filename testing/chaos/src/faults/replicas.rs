//! Faults after which the cluster must make replicas anew by itself: a node loses folders of groups, or
//! stays away.

use std::fs;

use oarlock_shards::node::group_dirs;

use crate::faults::Faults;
use crate::groups::{await_replacement, await_sound_groups};

/// A node is removed only from a cluster with more nodes than this, so that one stays to spare.
const NODES_MIN: usize = 4;

impl Faults<'_> {
    /// Waits until the earlier losses are made good, so that no group loses its majority for ever.
    /// Returns `false` if they are not; the round has then failed, and destroys no more data.
    pub(super) fn may_destroy_data(&mut self) -> bool {
        let Err(failure) = await_sound_groups(self.cluster) else { return true };
        self.failures.push(failure);
        self.kinds.retain(|kind| !kind.destroys_data());
        false
    }

    /// A node starts without the folders of some of its further groups.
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

        // The node may be killed again while its replicas are made anew.
        if self.rng.bool() {
            self.sleep_millis(0, 1500);
            self.kill()?;
        }
        Ok(())
    }

    /// A node stays away until others have its replicas. Then it is removed or replaced, or it returns.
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

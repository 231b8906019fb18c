//! Checks that no node receives anything above the feature level that its build supports (invariant
//! 47).

use oarlock_kvserver::{Batch, Level};
use oarlock_raft::{Index, PeerId};

use crate::cluster::world::Cluster;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;

impl Cluster {
    /// Checks that node `id` applies an entry with a batch of commands only if its build supports the feature level
    /// that introduced batches.
    pub(crate) fn check_batch_is_known(&mut self, id: PeerId, index: Index) {
        self.engine.count(Counter::Batches);
        let known = self.nodes[id].build.level;
        self.engine.require(Invariant::NothingAboveItsLevel, known >= Batch::LEVEL, || {
            format!("S{id} knows level {known}, but the entry at {index} is a batch")
        });
    }

    /// Checks that an old build holds no entry that raises the feature level, and no state of a
    /// higher level.
    pub(crate) fn check_level_is_known(&mut self, id: PeerId) {
        let known = self.nodes[id].build.level;
        if known == Level::HIGHEST {
            return;
        }
        let peer = self.peer(id);
        let mut raises = self.upgrade.raises.iter().copied();
        let raise = raises.find(|entry| peer.id_at(entry.index) == Some(*entry));
        let level = peer.machine().level();
        self.engine.require(
            Invariant::NothingAboveItsLevel,
            raise.is_none() && level <= known,
            || format!("S{id} knows level {known}, but has the raise {raise:?} and level {level}"),
        );
    }
}

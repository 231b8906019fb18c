//! The clerk's rules for which group to ask. A wrong guess costs a try and no more: the groups know what they own.

use std::collections::BTreeSet;

use crate::config::GroupId;
use crate::placement::Placement;

/// What a clerk believes about the owners.
#[derive(Debug, Default)]
pub struct Routes {
    placement: Option<Placement>,
    /// Moving shards that are believed to be at their new owners.
    arrived: BTreeSet<u16>,
}

impl Routes {
    /// The group to ask for `slot`, and its servers.
    pub fn owner(&self, slot: u16) -> Option<(GroupId, &[String])> {
        let placement = self.placement.as_ref()?;
        let shard = placement.settled.shard_of(slot);
        let next = placement.next.as_ref().filter(|_| self.arrived.contains(&shard));
        let group = next.unwrap_or(&placement.settled).owner(shard)?;
        Some((group, placement.servers(group)))
    }

    /// That group did not serve `slot`. Returns whether there is another to try before the controller is asked.
    pub fn try_another(&mut self, slot: u16) -> bool {
        let Some(Placement { settled, next: Some(next) }) = &self.placement else { return false };
        let shard = settled.shard_of(slot);
        let is_moving = settled.owner(shard) != next.owner(shard);
        is_moving && !self.arrived.remove(&shard) && self.arrived.insert(shard)
    }

    /// Takes what the controller says. Returns whether that is news.
    pub fn learn(&mut self, placement: Placement) -> bool {
        let is_news = self.placement.as_ref() != Some(&placement);
        if is_news {
            *self = Self { placement: Some(placement), arrived: BTreeSet::new() };
        }
        is_news
    }

    pub(super) fn servers(&self, group: GroupId) -> &[String] {
        self.placement.as_ref().map_or(&[], |placement| placement.servers(group))
    }
}

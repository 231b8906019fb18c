//! The clerk's logic for choosing a group, without I/O.
//!
//! A wrong guess only costs an attempt, because a group rejects requests for slots that it does not
//! own.

use std::collections::BTreeSet;

use crate::config::GroupId;
use crate::placement::Placement;

/// A clerk's cached knowledge of which group owns which shard.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// The placement that the controller reported last.
    placement: Option<Placement>,
    /// The shards that are being migrated, and for which the clerk tries the new owner instead of the old one.
    arrived: BTreeSet<u16>,
}

impl Routes {
    /// The presumed owner of `slot`, and the addresses of its servers.
    pub(super) fn owner(&self, slot: u16) -> Option<(GroupId, &[String])> {
        let placement = self.placement.as_ref()?;
        let shard = placement.settled.shard_of(slot);
        let config = match &placement.next {
            Some(next) if self.arrived.contains(&shard) => next,
            _ => &placement.settled,
        };

        let group = config.owner(shard)?;
        Some((group, placement.servers(group)))
    }

    /// Records that the presumed owner did not serve `slot`. Returns whether there is another group
    /// to try before the clerk asks the controller.
    ///
    /// For a moving shard the clerk tries the old owner, then the new owner, then the controller,
    /// and then begins again.
    pub(super) fn try_another(&mut self, slot: u16) -> bool {
        let Some(Placement { settled, next: Some(next) }) = &self.placement else { return false };
        let shard = settled.shard_of(slot);
        if settled.owner(shard) == next.owner(shard) {
            return false;
        }

        let has_tried_new_owner = self.arrived.remove(&shard);
        if !has_tried_new_owner {
            self.arrived.insert(shard);
        }
        !has_tried_new_owner
    }

    /// Stores the controller's `placement`. Returns whether it differs from the cached one.
    pub(super) fn learn(&mut self, placement: Placement) -> bool {
        let has_changed = self.placement.as_ref() != Some(&placement);
        if has_changed {
            self.placement = Some(placement);
            self.arrived.clear();
        }
        has_changed
    }

    /// The addresses of the servers of `group`; empty if the group is unknown.
    pub(super) fn servers(&self, group: GroupId) -> &[String] {
        self.placement.as_ref().map_or(&[], |placement| placement.servers(group))
    }
}

//! This node's view of the placement, and of the slots that each group owns.
//!
//! The view holds what the local members have applied, so it may lag behind the groups' leaders. It
//! only decides which group the router asks first; a group rejects slots that it does not own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crossbeam_channel::Sender;

use super::messages::FIRST;
use crate::config::GroupId;
use crate::placement::Placement;
use crate::slots::{SLOTS, SlotSet, Slots};

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// The controller's placement. Until the first group publishes one, that group owns all slots.
    pub(super) placement: Option<Placement>,
    /// The highest number that any group has had.
    pub(super) last_group: u64,
    /// The slots that each group owns, according to its local member.
    pub(super) owned: BTreeMap<GroupId, SlotSet>,
    /// Computed at its first use after a change of the view.
    pub(super) slot_counts: OnceLock<BTreeMap<GroupId, usize>>,
}

impl View {
    /// The groups of the settled and the next configuration, in ascending order.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.placement.as_ref().map_or_else(|| vec![FIRST], Placement::groups)
    }

    /// Whether the moves of a change are under way.
    pub(super) fn is_moving(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.next.is_some())
    }

    /// Whether `group` has left for good. Even a lagging view never says so wrongly, because group
    /// numbers are not reused.
    pub(super) fn has_left(&self, group: GroupId) -> bool {
        group.0 <= self.last_group && !self.groups().contains(&group)
    }

    /// The two groups that may own `slot`, the likelier one first. Both are the same group unless
    /// the slot is moving.
    pub(super) fn possible_owners(&self, slot: u16) -> [GroupId; 2] {
        let Some(Placement { settled, next }) = &self.placement else { return [FIRST; 2] };
        let old = settled.owner(slot).unwrap_or(FIRST);
        let new = next.as_ref().and_then(|next| next.owner(slot)).unwrap_or(old);

        let has_arrived = self.owned.get(&new).is_some_and(|owned| owned.contains(slot));
        if has_arrived { [new, old] } else { [old, new] }
    }

    pub(super) fn likely_owner(&self, slot: u16) -> GroupId {
        self.possible_owners(slot)[0]
    }

    /// All groups, each with the number of slots whose likely owner it is.
    pub(super) fn slot_counts(&self) -> &BTreeMap<GroupId, usize> {
        self.slot_counts.get_or_init(|| {
            let mut counts: BTreeMap<_, _> = self.groups().into_iter().map(|it| (it, 0)).collect();
            for (slots, owner) in self.ranges() {
                *counts.entry(owner).or_default() += slots.len();
            }
            counts
        })
    }

    /// All slots, divided into ranges with the same likely owner.
    pub(super) fn ranges(&self) -> Vec<(Slots, GroupId)> {
        let mut ranges: Vec<(Slots, GroupId)> = Vec::new();
        for slot in 0..SLOTS {
            let owner = self.likely_owner(slot);
            match ranges.last_mut() {
                Some((slots, last_owner)) if *last_owner == owner => slots.end += 1,
                _ => ranges.push((slot..slot + 1, owner)),
            }
        }
        ranges
    }
}

/// The current [`View`]. The groups' appliers update it, and all other threads read it.
#[derive(Debug)]
pub(super) struct SharedView {
    /// Copied on write, so that a reader holds the lock only to clone the `Arc`.
    view: Mutex<Arc<View>>,
    /// Whether the view has several groups. With one group, a request never takes the lock.
    is_sharded: AtomicBool,
    wake_supervisor: Sender<()>,
}

impl SharedView {
    pub(super) fn new(wake_supervisor: Sender<()>) -> Arc<Self> {
        let is_sharded = AtomicBool::new(false);
        Arc::new(Self { view: Mutex::default(), is_sharded, wake_supervisor })
    }

    /// A view without a supervisor, for a state machine that runs outside a node.
    pub(super) fn unwatched() -> Arc<Self> {
        let (sender, _) = crossbeam_channel::bounded(1);
        Self::new(sender)
    }

    pub(super) fn get(&self) -> Arc<View> {
        Arc::clone(&self.view.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether there are several groups.
    pub(super) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Relaxed)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut View)) {
        let mut view = self.view.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = Arc::make_mut(&mut view);
        change(changed);
        changed.slot_counts.take();
        self.is_sharded.store(view.groups().len() > 1, Ordering::Relaxed);
    }

    /// Tells the supervisor that the placement has changed. Never blocks.
    pub(super) fn wake_supervisor(&self) {
        _ = self.wake_supervisor.try_send(());
    }
}

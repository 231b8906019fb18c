//! What this node's members have applied of ownership and configurations. It may lag: it says whom to ask first.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crossbeam_channel::Sender;

use super::messages::FIRST;
use crate::config::GroupId;
use crate::placement::Placement;
use crate::slots::{SLOTS, SlotSet, Slots};

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// `None` until a second group is added.
    pub(super) placement: Option<Placement>,
    /// The highest number that a group has had.
    pub(super) last_group: u64,
    pub(super) owned: BTreeMap<GroupId, SlotSet>,
}

impl View {
    /// The groups that own slots or are to, in order.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.placement.as_ref().map_or_else(|| vec![FIRST], Placement::groups)
    }

    pub(super) fn is_moving(&self) -> bool {
        self.placement.as_ref().is_some_and(|placement| placement.next.is_some())
    }

    /// Whether `group` has left for good. A lagging view never says so wrongly: numbers are not used again.
    pub(super) fn has_left(&self, group: GroupId) -> bool {
        group.0 <= self.last_group && !self.groups().contains(&group)
    }

    /// The likely owner of `slot`, and the other one if it moves.
    pub(super) fn owners(&self, slot: u16) -> [GroupId; 2] {
        let Some(Placement { settled, next }) = &self.placement else { return [FIRST; 2] };
        let old = settled.owner(slot).unwrap_or(FIRST);
        let new = next.as_ref().and_then(|next| next.owner(slot)).unwrap_or(old);
        if self.owned.get(&new).is_some_and(|owned| owned.contains(slot)) {
            [new, old]
        } else {
            [old, new]
        }
    }

    /// All slots in ranges, with their likely owners.
    pub(super) fn ranges(&self) -> Vec<(Slots, GroupId)> {
        let mut ranges: Vec<(Slots, GroupId)> = Vec::new();
        for slot in 0..SLOTS {
            match (ranges.last_mut(), self.owners(slot)[0]) {
                (Some((slots, last)), owner) if *last == owner => slots.end += 1,
                (_, owner) => ranges.push((slot..slot + 1, owner)),
            }
        }
        ranges
    }
}

/// The view, which appliers write and all other threads read.
#[derive(Debug)]
pub(super) struct SharedView {
    view: Mutex<Arc<View>>,
    is_sharded: AtomicBool,
    /// Wakes the supervisor.
    pub(super) changed: Sender<()>,
}

impl SharedView {
    pub(super) fn new(changed: Sender<()>) -> Arc<Self> {
        Arc::new(Self { view: Mutex::default(), is_sharded: AtomicBool::new(false), changed })
    }

    /// For a state machine without a node.
    pub(super) fn unwatched() -> Arc<Self> {
        Self::new(crossbeam_channel::bounded(1).0)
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
        change(Arc::make_mut(&mut view));
        self.is_sharded.store(view.groups().len() > 1, Ordering::Relaxed);
    }
}

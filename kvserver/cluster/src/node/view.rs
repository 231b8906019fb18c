//! This node's view of the placement, and of the slots that each group owns.
//!
//! The view may lag behind the groups' leaders. That is safe for routing: the view only decides which group the router
//! tries first, and a group rejects slots that it does not own.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;

use crate::config::{Config, FIRST, GroupId};
use crate::controller::cluster::ClusterController;
use crate::placement::Placement;
use crate::replicas::desired::ReplicaSet;
use crate::slots::{SLOTS, SlotSet, Slots};

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// The controller's state, as far as this node has applied it.
    pub(super) controller: Arc<ClusterController>,
    /// The slots that each group owns. They are taken from this node's replica of the group, or from the report of the
    /// group's leader if this node has no replica.
    pub(super) owned: BTreeMap<GroupId, SlotSet>,
    /// For each group, the slots that it has stopped serving because they are migrating away, and whose keys it has not
    /// begun to delete. They are taken from this node's replica of the group.
    pub(super) released: BTreeMap<GroupId, Vec<Slots>>,
    /// The groups that have finished their bootstrap, but had no known leader at the last periodic check.
    pub(super) leaderless: Vec<GroupId>,
    /// A cache, computed on first use after each change of the view.
    pub(super) slot_counts: OnceLock<BTreeMap<GroupId, usize>>,
}

impl View {
    /// Group 1 and the groups of the current (`settled`) and the next configuration, in ascending order.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        self.controller.groups()
    }

    /// The *open* groups: all except those that are still being bootstrapped, and so have no slots.
    pub(super) fn open_groups(&self) -> Vec<GroupId> {
        self.groups().into_iter().filter(|group| self.is_open(*group)).collect()
    }

    /// The groups that have been removed in the `newer` state, without being open or removed in this view. Such a group
    /// may have opened in between, so this process may have missed its events.
    pub(super) fn skipped_groups(&self, newer: &ClusterController) -> Vec<GroupId> {
        let open = self.open_groups();
        let was_followed = |group| open.contains(&group) || self.controller.has_left(group);
        let groups = (FIRST.0..=newer.last_group).map(GroupId);
        groups.filter(|&group| newer.has_left(group) && !was_followed(group)).collect()
    }

    /// Whether `group` may be given slots.
    pub(super) fn is_open(&self, group: GroupId) -> bool {
        self.controller.is_open(group)
    }

    /// The desired replicas of `group`; `None` if it mirrors the membership of group 1, as at level 1.
    pub(super) fn replica_set(&self, group: GroupId) -> Option<&ReplicaSet> {
        self.controller.desired().groups.get(&group)
    }

    /// The generation with which the latest bootstrap of `group` began.
    pub(super) fn first_generation(&self, group: GroupId) -> u16 {
        self.replica_set(group).map_or(0, |replica_set| replica_set.first_generation)
    }

    /// The group from which to read the settings and users: normally group 1.
    ///
    /// Every group that owns slots has all acknowledged changes of the settings. So while this node knows no leader of
    /// group 1, it can use such a group instead.
    pub(super) fn source_of_settings(&self) -> GroupId {
        if !self.leaderless.contains(&FIRST) {
            return FIRST;
        }
        let mut owners = self.slot_counts().iter().filter(|(_, slots)| **slots > 0);
        owners.find(|(group, _)| !self.leaderless.contains(group)).map_or(FIRST, |(it, _)| *it)
    }

    /// Whether a slot migration is in progress.
    pub(super) fn is_moving(&self) -> bool {
        self.controller.placement.next.is_some()
    }

    /// The two groups that may own `slot`, the likelier one first. Both are the same group unless
    /// the slot is moving.
    pub(super) fn possible_owners(&self, slot: u16) -> [GroupId; 2] {
        let Placement { settled, next } = &self.controller.placement;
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
        let boundaries = self.boundaries();
        let mut ranges: Vec<(Slots, GroupId)> = Vec::new();
        for (&start, &end) in boundaries.iter().zip(&boundaries[1..]) {
            let owner = self.likely_owner(start);
            match ranges.last_mut() {
                Some((slots, last_owner)) if *last_owner == owner => slots.end = end,
                _ => ranges.push((start..end, owner)),
            }
        }
        ranges
    }

    /// The slots at which the likely owner may change, in ascending order, from 0 to [`SLOTS`].
    fn boundaries(&self) -> Vec<u16> {
        let Placement { settled, next } = &self.controller.placement;
        let mut boundaries = vec![0, SLOTS];
        boundaries.extend(settled.boundaries());
        boundaries.extend(next.iter().flat_map(Config::boundaries));
        for slots in self.owned.values().flat_map(SlotSet::ranges) {
            boundaries.extend([slots.start, slots.end]);
        }

        boundaries.sort_unstable();
        boundaries.dedup();
        boundaries
    }
}

/// The polling interval of a thread that watches the cluster.
///
/// Each step of a change to the groups or replicas begins only after a poll has shown that the previous step is
/// complete. So the interval is shorter while slots migrate, and for a while after the controller's state has changed.
#[derive(Default)]
pub(super) struct PollInterval {
    seen: Option<(Arc<ClusterController>, Instant)>,
}

impl PollInterval {
    const QUICK: Duration = Duration::from_millis(50);
    const QUICK_FOR: Duration = Duration::from_secs(3);
    const MOVING: Duration = Duration::from_millis(100);
    const SLOW: Duration = Duration::from_millis(500);

    /// The time until the next poll, given the current `view`.
    pub(super) fn interval(&mut self, view: &View) -> Duration {
        self.seen.take_if(|(seen, _)| !Arc::ptr_eq(seen, &view.controller));
        let (_, since) =
            self.seen.get_or_insert_with(|| (Arc::clone(&view.controller), Instant::now()));
        if since.elapsed() < Self::QUICK_FOR {
            Self::QUICK
        } else if view.is_moving() {
            Self::MOVING
        } else {
            Self::SLOW
        }
    }
}

/// A group that was or may have been open, and has left the cluster.
#[derive(Debug)]
pub(super) struct Departure {
    pub(super) group: GroupId,
    /// Identifies the bootstrap after which the group opened. `None` if this node has not seen the group open.
    pub(super) first_generation: Option<u16>,
}

/// The current [`View`]. The groups' appliers update it, and all other threads read it.
#[derive(Debug)]
pub(super) struct SharedView {
    /// Copied on write, so that a reader holds the lock only to clone the `Arc`.
    view: Mutex<Arc<View>>,
    /// Whether the view has several groups. It is kept outside the mutex, so that requests in a cluster with one group
    /// never take the lock.
    is_sharded: AtomicBool,
    /// Whether this node knows no leader of group 1, but does know one of another group that owns slots.
    lacks_first_leader: AtomicBool,
    /// The departures that no thread has handled yet.
    ///
    /// A *departure* is the removal of a group that had finished its bootstrap. Departures are queued because comparing
    /// two views could miss one: a node that is catching up may apply both the creation and the removal of a group
    /// between two polls of the view.
    departures: Mutex<Vec<Departure>>,
    /// Wake-up channels of the threads that react to the controller's state.
    watchers: Vec<Sender<()>>,
}

impl SharedView {
    pub(super) fn new(watchers: Vec<Sender<()>>) -> Arc<Self> {
        let is_sharded = AtomicBool::new(false);
        let lacks_first_leader = AtomicBool::new(false);
        Arc::new(Self {
            view: Mutex::default(),
            departures: Mutex::default(),
            is_sharded,
            lacks_first_leader,
            watchers,
        })
    }

    /// A view without a supervisor, for a state machine that runs outside a node.
    pub(super) fn unwatched() -> Arc<Self> {
        Self::new(Vec::new())
    }

    pub(super) fn get(&self) -> Arc<View> {
        Arc::clone(&self.view.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether there are several groups.
    pub(super) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Relaxed)
    }

    /// Whether this node can reach another group, but not group 1. Group 1 may then be making progress without this
    /// node.
    pub(super) fn lacks_first_leader(&self) -> bool {
        self.lacks_first_leader.load(Ordering::Acquire)
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut View)) {
        let mut view = self.view.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = Arc::make_mut(&mut view);
        change(changed);
        changed.slot_counts.take();
        self.is_sharded.store(view.groups().len() > 1, Ordering::Relaxed);
        self.lacks_first_leader.store(view.source_of_settings() != FIRST, Ordering::Release);
    }

    /// Publishes a new state of the controller. Only the applier of group 1 calls this.
    pub(super) fn set_controller(&self, controller: ClusterController) {
        let before = self.get();
        let left = before.open_groups().into_iter().filter(|group| controller.has_left(*group));
        let departure =
            |group| Departure { group, first_generation: Some(before.first_generation(group)) };
        self.departures.lock().unwrap_or_else(PoisonError::into_inner).extend(left.map(departure));

        self.update(|view| view.controller = Arc::new(controller));
        self.wake_watchers();
    }

    /// Must be called before `controller` is published, if it comes from a snapshot. Log entries show every group
    /// opening before it is removed, but a snapshot can skip both steps.
    pub(super) fn note_skipped_groups(&self, controller: &ClusterController) {
        let skipped = self.get().skipped_groups(controller).into_iter();
        let departures = skipped.map(|group| Departure { group, first_generation: None });
        self.departures.lock().unwrap_or_else(PoisonError::into_inner).extend(departures);
    }

    /// Passes each queued removal of a group to `act`, exactly once. The queue stays locked while `act` runs. So when
    /// this returns, all earlier removals have been handled, even those that another thread took from the queue.
    pub(super) fn take_departures(&self, act: impl FnMut(Departure)) {
        self.departures.lock().unwrap_or_else(PoisonError::into_inner).drain(..).for_each(act);
    }

    /// Wakes the supervisor and the client updater. Never blocks.
    pub(super) fn wake_watchers(&self) {
        for watcher in &self.watchers {
            _ = watcher.try_send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Change;

    const GROUPS: [GroupId; 3] = [FIRST, GroupId(2), GroupId(3)];

    fn any_slots(random: &mut fastrand::Rng) -> Slots {
        let start = random.u16(..SLOTS);
        start..random.u16(start + 1..=SLOTS)
    }

    /// A view in which a move is under way, and in which groups own slots that no configuration gives them.
    fn any_view(random: &mut fastrand::Rng) -> View {
        let mut config = Config::new(SLOTS).unwrap();
        for group in GROUPS {
            config = config.changed(&Change::join(group, ["a:1"])).unwrap();
        }
        let change = Change::MoveRange { shards: any_slots(random), to: GROUPS[random.usize(..3)] };
        let placement = Placement { next: config.changed(&change).ok(), settled: config };

        let controller = ClusterController { placement, ..ClusterController::default() };
        let mut view = View { controller: Arc::new(controller), ..View::default() };
        for group in GROUPS {
            view.owned.entry(group).or_default().set(&any_slots(random), true);
        }
        view
    }

    #[test]
    fn the_ranges_give_each_slot_its_likely_owner() {
        for seed in 0..20 {
            let view = any_view(&mut fastrand::Rng::with_seed(seed));
            let ranges = view.ranges();

            let found =
                ranges.iter().flat_map(|(slots, owner)| slots.clone().map(|it| (it, *owner)));
            assert!(
                found.eq((0..SLOTS).map(|slot| (slot, view.likely_owner(slot)))),
                "seed {seed}"
            );
            assert!(ranges.array_windows().all(|[a, b]| a.1 != b.1), "seed {seed}");
        }
    }
}

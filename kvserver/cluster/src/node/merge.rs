//! Merges all groups of a stopped node, or of a backup, into one group for a new cluster.
//!
//! The groups' logs need not be consistent with each other. On one node, the log of one group may be several slot
//! migrations behind the log of another. So each slot is taken from the group that has the most recent complete copy of
//! that slot.
//!
//! A group applies configurations in order, and a slot moves at most once in a configuration. So
//! the most recent copy is at the group that has reached the highest configuration. If both the old
//! and the new owner have reached it, the new owner has that copy.
//!
//! The data may be much larger than memory. So the replay and the merge write a snapshot whenever the changes in memory
//! reach their limit, and then read from that snapshot, as a running node does. These snapshots are stored in
//! [`Scratch`] files.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_keyspace::Keyspace;
use oarlock_kvserver::sharding::{Kind, MovingRecord};
use oarlock_kvserver::{KvMachine, Level, Request};
use oarlock_raft::{
    Entry, EntryKind, Frozen as _, Index, Room, Snapshot, SnapshotMeta, StateMachine as _,
};
use oarlock_storage::inspect::Scratch;

use super::shard_state::{GroupShardState, NodeGroupState};
use super::view::SharedView;
use crate::config::{FIRST, GroupId};
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::Cursor;
use crate::group::pages::{GroupData, PAGE_BYTES_MAX, PIECE_BYTES_MAX};
use crate::placement::Move;
use crate::sessions::{SESSIONS_MAX, Sessions};
use crate::slots::{SLOTS, SlotSet, Slots};

/// The maximum number of records that `keep_only_strings` deletes in one batch. It bounds the memory that the keys of a
/// batch take.
const DELETIONS_MAX: usize = 64;

/// The state of a group after all entries of its log were applied, committed or not.
pub struct Replayed {
    store: KvMachine,
    state: NodeGroupState,
    /// The last applied entry, and the group's members at that entry.
    meta: SnapshotMeta,
    /// The snapshot from which the store reads. The next snapshot may reuse its files.
    base: Option<Snapshot>,
}

/// The result of [`Replayed::merge`].
#[non_exhaustive]
pub struct Merged {
    /// A snapshot of the first group, in which it is the only group and holds all keys.
    pub snapshot: Snapshot,
    /// The slots of which no group had a complete copy. Their strings may be missing or out of date,
    /// and their keys of other types are left out.
    pub incomplete: Vec<Slots>,
}

/// Which group each slot is taken from.
#[derive(Default)]
struct MergePlan {
    /// The slots in which the first group's keys are out of date.
    to_delete: SlotSet,
    /// For each of the other groups, the slots to copy from it.
    to_copy: Vec<SlotSet>,
    /// The slots of which no group has a complete copy. Their strings are taken from every group.
    incomplete: SlotSet,
}

impl MergePlan {
    fn new(first: &Replayed, others: &[Replayed]) -> Self {
        let mut plan = Self { to_copy: vec![SlotSet::default(); others.len()], ..Self::default() };
        for slot in 0..SLOTS {
            let claim_of = |group: &Replayed| group.state.group.ownership.claim_to(slot);
            let best_claim = others.iter().chain([first]).filter_map(claim_of).max();

            let slots = slot..slot + 1;
            plan.incomplete.set(&slots, best_claim.is_none());
            plan.to_delete.set(&slots, claim_of(first) != best_claim);
            for (other, to_copy) in others.iter().zip(&mut plan.to_copy) {
                to_copy.set(&slots, claim_of(other) == best_claim);
            }
        }
        plan
    }
}

impl Replayed {
    /// Restores `group` from `snapshot`, and applies the `entries` that follow the snapshot. An
    /// error says which part could not be read.
    ///
    /// All changes stay in memory; [`on_disk`](Self::on_disk) is for large data.
    pub fn new(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
    ) -> Result<Self, String> {
        Self::replay(group, snapshot, entries, None)
    }

    /// Like [`new`](Self::new), in bounded memory: the changes go to `scratch`.
    pub fn on_disk(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
        scratch: &Arc<Scratch>,
    ) -> Result<Self, String> {
        Self::from_stream(group, snapshot, entries, scratch)
    }

    /// Like [`on_disk`](Self::on_disk), for more entries than fit in memory.
    #[doc(hidden)]
    pub fn from_stream(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: impl IntoIterator<Item: Borrow<Entry>>,
        scratch: &Arc<Scratch>,
    ) -> Result<Self, String> {
        let mut replayed = Self::replay(group, snapshot, entries, Some(scratch))?;
        // Write the replayed changes to disk now. Up to 64 replayed groups exist at once until they are merged, so none
        // of them may keep its changes or log entries in memory.
        if replayed.index() > snapshot.map_or(0, |it| it.meta.last_included.index) {
            replayed.save(scratch)?;
        }
        Ok(replayed)
    }

    /// Returns the cluster's groups, each with its slots, according to the `snapshot` and the log `entries` of group 1.
    /// Slots that are being migrated are listed under their old owner.
    pub fn groups_in(
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
        scratch: &Arc<Scratch>,
    ) -> Result<BTreeMap<GroupId, Vec<Slots>>, String> {
        let first = Self::replay(FIRST, snapshot, entries, Some(scratch))?;
        let config = &first.state.controller.placement.settled;
        let slots_of = |group| {
            let mut slots = SlotSet::default();
            for shard in 0..config.shards() {
                slots.set(&config.slots_of(shard), config.owner(shard) == Some(group));
            }
            (group, slots.ranges().collect())
        };
        Ok(config.groups().keys().copied().chain([FIRST]).map(slots_of).collect())
    }

    /// Whether the controller has an additional group, or is adding one. `self` must be group 1.
    pub fn knows_further_groups(&self) -> bool {
        self.state.controller.groups().len() > 1
    }

    /// The other groups that may own slots, according to the controller. `self` must be group 1.
    #[doc(hidden)]
    pub fn open_groups(&self) -> Vec<GroupId> {
        let controller = &self.state.controller;
        controller.groups().into_iter().skip(1).filter(|group| controller.is_open(*group)).collect()
    }

    /// Whether the group serves `slot`.
    #[doc(hidden)]
    pub fn serves(&self, slot: u16) -> bool {
        self.state.group.ownership.owned.contains(slot)
    }

    /// Whether the group has all keys of `slot`.
    #[doc(hidden)]
    pub fn has_whole(&self, slot: u16) -> bool {
        self.state.group.ownership.claim_to(slot).is_some()
    }

    /// Whether the slots of `slot_move` have arrived at this group, which is their new one.
    #[doc(hidden)]
    pub fn has_taken_over(&self, slot_move: &Move) -> bool {
        self.state.group.ownership.has_taken_over(slot_move)
    }

    /// The memory that [`save`](Self::save) would free.
    #[doc(hidden)]
    pub fn unsaved_bytes(&self) -> u64 {
        self.store.unsaved_bytes()
    }

    /// Makes the fencing numbers of the merged group continue above `number`.
    #[doc(hidden)]
    pub fn skip_fencing_numbers(&mut self, number: u64) {
        self.state.index_offset = self.state.index_offset.max(number.saturating_sub(self.index()));
    }

    /// The group's keys.
    pub fn keyspace(&self) -> &Keyspace {
        self.store.keyspace()
    }

    fn replay(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: impl IntoIterator<Item: Borrow<Entry>>,
        scratch: Option<&Arc<Scratch>>,
    ) -> Result<Self, String> {
        let mut store = KvMachine::default();
        store.set_shard_state(GroupShardState::new(group, SharedView::unwatched()));
        if let Some(scratch) = scratch {
            store.set_spill(Arc::clone(scratch) as _);
        }

        let mut meta = SnapshotMeta::default();
        if let Some(snapshot) = snapshot {
            store.replace_by_snapshot(snapshot)?;
            meta = snapshot.meta.clone();
        }

        let state = NodeGroupState::from_extension(&store.current_extension())?;
        let mut replayed = Self { store, state, meta, base: snapshot.cloned() };
        replayed.apply(entries, scratch.map(Arc::as_ref))?;
        Ok(replayed)
    }

    /// Applies additional `entries`. The changes are saved to `scratch` once they take too much memory.
    #[doc(hidden)]
    pub fn extend(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        scratch: &Scratch,
    ) -> Result<(), String> {
        self.apply(entries, Some(scratch))
    }

    fn apply(
        &mut self,
        entries: impl IntoIterator<Item: Borrow<Entry>>,
        scratch: Option<&Scratch>,
    ) -> Result<(), String> {
        for entry in entries {
            let Entry { id, tag, data } = entry.borrow();
            match EntryKind::from_tag(*tag) {
                Some(EntryKind::Command) => {
                    let applied = self.store.apply_encoded(*id, data);
                    _ = applied.map_err(|error| format!("entry {id}: {error}"))?;
                }
                Some(EntryKind::Configuration) => self.meta.configuration = (**data).into(),
                Some(EntryKind::NoOp) => {}
                None => return Err(format!("entry {id} is of an unknown kind")),
            }
            self.meta.last_included = *id;
            self.save_if_short(scratch)?;
        }

        self.state = NodeGroupState::from_extension(&self.store.current_extension())?;
        Ok(())
    }

    /// Merges the keys of the `others` into this group, which must be the first group.
    ///
    /// The result is in memory; [`merge_on_disk`](Self::merge_on_disk) is for large data.
    pub fn merge(mut self, others: Vec<Self>) -> Merged {
        let incomplete = self.absorb(others, None).expect("only scratch files can fail");
        Merged { snapshot: Snapshot::new(self.meta, Arc::new(self.store.to_bytes())), incomplete }
    }

    /// Like [`merge`](Self::merge), in bounded memory: the result is mapped from `scratch`.
    pub fn merge_on_disk(mut self, others: Vec<Self>, scratch: &Scratch) -> Result<Merged, String> {
        let incomplete = self.absorb(others, Some(scratch))?;
        Ok(Merged { snapshot: self.save(scratch)?, incomplete })
    }

    /// Copies the keys of the `others` into this group, and makes it the only group of the cluster. Returns the slots
    /// of which no group had a complete copy.
    fn absorb(
        &mut self,
        others: Vec<Self>,
        scratch: Option<&Scratch>,
    ) -> Result<Vec<Slots>, String> {
        let plan = MergePlan::new(self, &others);

        // Raise this group to the highest feature level of the others. This copy of group 1 may lag behind them, and a
        // group cannot install keys that need a higher level than its own.
        if let Some(level) = others.iter().map(|other| other.store.level()).max() {
            _ = self.store.apply_at(self.index(), Request::raise_level(level));
        }

        // The merged group's fencing numbers must continue above those of every group.
        let fencing_number =
            others.iter().map(Self::fencing_number).fold(self.fencing_number(), u64::max);
        let index_offset = fencing_number - self.index();
        self.store
            .set_shard_state(GroupShardState::after_merge(index_offset, SharedView::unwatched()));

        for slots in plan.to_delete.ranges() {
            self.delete_all(&slots, scratch)?;
        }
        for (mut other, to_copy) in others.into_iter().zip(&plan.to_copy) {
            for slots in to_copy.ranges() {
                self.copy_from(&mut other, &slots, scratch)?;
            }
        }
        for slots in plan.incomplete.ranges() {
            self.keep_only_strings(&slots, scratch)?;
        }
        Ok(plan.incomplete.ranges().collect())
    }

    /// Copies the records in `slots` from `source`.
    fn copy_from(
        &mut self,
        source: &mut Self,
        slots: &Slots,
        scratch: Option<&Scratch>,
    ) -> Result<(), String> {
        let mut cursor = Cursor::default();
        while !cursor.is_copied || cursor.unfinished.is_some() {
            let (page, _) = source.with_data(|data| {
                data.export(slots, &DirtyKeys::default(), cursor, PAGE_BYTES_MAX)
            });
            cursor = page.to.clone();
            self.with_data(|data| data.install(page));
            self.save_if_short(scratch)?;
        }
        Ok(())
    }

    /// Deletes all records in `slots`.
    fn delete_all(&mut self, slots: &Slots, scratch: Option<&Scratch>) -> Result<(), String> {
        let mut after = None;
        loop {
            after = self.with_data(|data| data.delete(slots, after, PAGE_BYTES_MAX));
            self.save_if_short(scratch)?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Removes the values that may be corrupt from `slots`, of which no group had a complete copy. All collections are
    /// deleted, because a collection is stored in several records, which may be missing or come from different copies.
    /// A long string is deleted if its length suggests that only its first pieces were migrated.
    fn keep_only_strings(
        &mut self,
        slots: &Slots,
        scratch: Option<&Scratch>,
    ) -> Result<(), String> {
        let has_long_strings = self.store.level() >= Level::THREE;
        let may_be_cut =
            |len: usize| has_long_strings && len > 0 && len.is_multiple_of(PIECE_BYTES_MAX);
        let mut after = None;
        loop {
            let records = self.store.keyspace().moving_records(slots.clone(), after);
            let deletions: Vec<_> = records
                .filter(|(key, value)| {
                    key.of_client().is_none()
                        || value.kind != Kind::String
                        || may_be_cut(value.bytes.len())
                })
                .map(|(key, _)| MovingRecord::deletion(key.to_key()))
                .take(DELETIONS_MAX)
                .collect();
            let Some(last) = deletions.last() else { return Ok(()) };

            after = Some(last.key.clone());
            self.store.install_at(self.index(), deletions);
            self.save_if_short(scratch)?;
        }
    }

    /// Lends this group's records to `work`. Sessions are not merged, so it gets an empty table.
    fn with_data<T>(&mut self, work: impl FnOnce(&mut GroupData<'_>) -> T) -> T {
        let sessions = &mut Sessions::new(SESSIONS_MAX);
        work(&mut GroupData { index: self.index(), store: &mut self.store, sessions })
    }

    /// Moves the changes to `scratch`, if they take too much memory.
    fn save_if_short(&mut self, scratch: Option<&Scratch>) -> Result<(), String> {
        match scratch {
            Some(scratch) if scratch.is_memory_short(self.store.unsaved_bytes()) => {
                self.save(scratch).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Takes a snapshot in `scratch`, and frees the memory of the changes.
    #[doc(hidden)]
    pub fn save(&mut self, scratch: &Scratch) -> Result<Snapshot, String> {
        let frozen = self.store.freeze_state(self.base.as_ref(), Room::Enough);
        let content = scratch
            .write(|out| frozen.write_to(out))
            .map_err(|error| format!("cannot write a temporary file: {error}"))?;

        let snapshot = Snapshot::on(frozen.below(), self.meta.clone(), content);
        drop(self.store.rebase(&snapshot));
        self.base = Some(snapshot.clone());
        Ok(snapshot)
    }

    /// The index of the last applied entry.
    #[doc(hidden)]
    pub fn index(&self) -> Index {
        self.meta.last_included.index
    }

    /// An upper bound of the fencing numbers that this group has given to holders of locks.
    fn fencing_number(&self) -> u64 {
        self.index().saturating_add(self.state.index_offset)
    }
}

//! Merges all groups of a stopped node, or of a backup, into one group for a new cluster.
//!
//! The groups' logs need not be consistent with each other: on one node, each log may lag by any
//! number of moves. So each slot is taken from the group that has its most recent complete copy.
//!
//! A group applies configurations in order, and a slot moves at most once in a configuration. So
//! the most recent copy is at the group that has reached the highest configuration. If both the old
//! and the new owner have reached it, the new owner has that copy.

use std::sync::Arc;

use oarlock_kvserver::sharding::{Kind, MovingRecord};
use oarlock_kvserver::{KvMachine, Request};
use oarlock_raft::{Entry, EntryKind, Index, Snapshot, SnapshotMeta, StateMachine as _};

use super::shard_state::{GroupShardState, GroupState};
use super::view::SharedView;
use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::Cursor;
use crate::group::pages::{GroupData, PAGE_BYTES_MAX};
use crate::sessions::{SESSIONS_MAX, Sessions};
use crate::slots::{SLOTS, SlotSet, Slots};

/// The state of a group after all entries of its log were applied, committed or not.
pub struct Replayed {
    store: KvMachine,
    state: GroupState,
    /// The last applied entry, and the group's members at that entry.
    meta: SnapshotMeta,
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
            let claim_of = |group: &Replayed| group.state.ownership.claim_to(slot);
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
    pub fn new(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
    ) -> Result<Self, String> {
        let mut store = KvMachine::default();
        store.set_shard_state(GroupShardState::new(group, SharedView::unwatched()));

        let mut meta = SnapshotMeta::default();
        if let Some(snapshot) = snapshot {
            store.replace_by_snapshot(snapshot)?;
            meta = snapshot.meta.clone();
        }

        for Entry { id, tag, data } in entries {
            match EntryKind::from_tag(*tag) {
                Some(EntryKind::Command) => {
                    let applied = store.apply_encoded(*id, data);
                    _ = applied.map_err(|error| format!("entry {id}: {error}"))?;
                }
                Some(EntryKind::Configuration) => meta.configuration = (**data).into(),
                Some(EntryKind::NoOp) => {}
                None => return Err(format!("entry {id} is of an unknown kind")),
            }
            meta.last_included = *id;
        }

        let state = GroupState::from_extension(&store.current_extension())?;
        Ok(Self { store, state, meta })
    }

    /// Merges the keys of the `others` into this group, which must be the first group.
    pub fn merge(mut self, mut others: Vec<Self>) -> Merged {
        let plan = MergePlan::new(&self, &others);

        // Keys go only to a group of their level, and this copy of the first group may lag.
        if let Some(level) = others.iter().map(|other| other.store.level()).max() {
            _ = self.store.apply_at(self.index(), Request::raise_level(level));
        }

        // The merged group's fencing numbers must continue above those of every group.
        let fencing_number =
            others.iter().map(Self::fencing_number).fold(self.fencing_number(), u64::max);
        let index_offset = fencing_number - self.index();
        self.store
            .set_shard_state(GroupShardState::of_merged(index_offset, SharedView::unwatched()));

        // Sessions are not merged, so pages are installed with an empty table.
        let sessions = &mut Sessions::new(SESSIONS_MAX);
        let mut first = GroupData { index: self.index(), store: &mut self.store, sessions };
        for slots in plan.to_delete.ranges() {
            delete_all(&mut first, &slots);
        }
        for (other, to_copy) in others.iter_mut().zip(&plan.to_copy) {
            for slots in to_copy.ranges() {
                other.copy_to(&mut first, &slots);
            }
        }
        for slots in plan.incomplete.ranges() {
            keep_only_strings(&mut first, slots);
        }

        // Free the other stores before the snapshot needs memory for all keys once more.
        drop(others);
        Merged {
            snapshot: Snapshot::new(self.meta, Arc::new(self.store.to_bytes())),
            incomplete: plan.incomplete.ranges().collect(),
        }
    }

    /// Another name for [`merge`](Self::merge).
    #[doc(hidden)]
    pub fn unite(self, others: Vec<Self>) -> Merged {
        self.merge(others)
    }

    /// Copies this group's records in `slots` to `target`.
    fn copy_to(&mut self, target: &mut GroupData<'_>, slots: &Slots) {
        let sessions = &mut Sessions::new(SESSIONS_MAX);
        let source = GroupData { index: self.index(), store: &mut self.store, sessions };

        let mut cursor = Cursor::default();
        while !cursor.is_copied || cursor.unfinished.is_some() {
            let (page, _) = source.export(slots, &DirtyKeys::default(), cursor, PAGE_BYTES_MAX);
            cursor = page.to.clone();
            target.install(page);
        }
    }

    /// The index of the last applied entry.
    fn index(&self) -> Index {
        self.meta.last_included.index
    }

    /// An upper bound of the fencing numbers that this group has given to holders of locks.
    fn fencing_number(&self) -> u64 {
        self.index().saturating_add(self.state.index_offset)
    }
}

/// Deletes the collections in `slots`. Any of them may lack chunks, or have those of another copy.
fn keep_only_strings(data: &mut GroupData<'_>, slots: Slots) {
    let records = data.store.keyspace().moving_records(slots, None);
    let deletions = records
        .filter(|(key, value)| key.of_client().is_none() || value.kind != Kind::String)
        .map(|(key, _)| MovingRecord::deletion(key.to_key()))
        .collect();
    data.store.install_at(data.index, deletions);
}

/// Deletes all records in `slots`.
fn delete_all(data: &mut GroupData<'_>, slots: &Slots) {
    let mut after = None;
    while let Some(last_deleted) = data.delete(slots, after, PAGE_BYTES_MAX) {
        after = Some(last_deleted);
    }
}

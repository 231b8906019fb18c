//! Makes one group of all that a stopped node or a backup has, for a new cluster.
//!
//! The groups' logs need not fit together: at one node each may lag by any number of moves. So each slot is taken from the
//! group with the latest whole copy of it. A group takes the steps of configurations in their order, and a slot moves
//! once in a configuration; so that is the group with the latest configuration, and in it the new owner.

use std::sync::Arc;

use oarlock_kvserver::KvMachine;
use oarlock_raft::{Entry, EntryKind, Index, Snapshot, SnapshotMeta, StateMachine as _};

use super::shard_state::{GroupShardState, GroupState};
use super::view::SharedView;
use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::Cursor;
use crate::group::pages::{Contents, PAGE_BYTES_MAX};
use crate::sessions::{SESSIONS_MAX, Sessions};
use crate::slots::{SLOTS, SlotSet, Slots};

/// A group with its whole log applied, committed or not.
pub struct Replayed {
    store: KvMachine,
    state: GroupState,
    /// The last entry, and the members there.
    meta: SnapshotMeta,
}

/// The result of [`Replayed::merge`].
#[non_exhaustive]
pub struct Merged {
    /// The first group with all keys, as the only group.
    pub snapshot: Snapshot,
    /// The slots of which no group had a whole copy. Their keys may be missing, or older.
    pub incomplete: Vec<Slots>,
}

impl Replayed {
    /// Applies the `entries` behind `snapshot`. An error says what could not be read.
    pub fn new(
        group: GroupId,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
    ) -> Result<Self, String> {
        let (mut store, mut meta) = (KvMachine::default(), SnapshotMeta::default());
        store.set_gate(GroupShardState::new(group, SharedView::unwatched()));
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
        Ok(Self { state: GroupState::of_annex(&store.current_annex())?, store, meta })
    }

    /// Moves the keys of the `others` into this group, which is the first.
    pub fn merge(mut self, mut others: Vec<Self>) -> Merged {
        let mut incomplete = SlotSet::default();
        let mut taken = vec![SlotSet::default(); others.len()];
        let mut replaced = SlotSet::default();
        for slot in 0..SLOTS {
            let claim = |group: &Self| group.state.ownership.claim_to(slot);
            let latest = others.iter().map(claim).max().flatten().max(claim(&self));
            incomplete.set(&(slot..slot + 1), latest.is_none());
            replaced.set(&(slot..slot + 1), claim(&self) != latest);
            for (other, taken) in others.iter().zip(&mut taken) {
                taken.set(&(slot..slot + 1), claim(other) == latest);
            }
        }
        let fencing_number = others.iter().chain([&self]).map(Self::fencing_number).max();
        let index_offset = fencing_number.unwrap_or(0) - self.index();
        self.store.set_gate(GroupShardState::of_merged(index_offset, SharedView::unwatched()));
        let sessions = &mut Sessions::new(SESSIONS_MAX);
        let mut first = Contents { index: self.index(), store: &mut self.store, sessions };
        for slots in replaced.ranges() {
            let mut after = None;
            while let Some(last) = first.delete(&slots, after.as_deref(), PAGE_BYTES_MAX) {
                after = Some(last);
            }
        }
        for (other, taken) in others.iter_mut().zip(taken) {
            taken.ranges().for_each(|slots| other.copy(&slots, &mut first));
        }
        drop(others);
        Merged {
            snapshot: Snapshot::new(self.meta, Arc::new(self.store.to_bytes())),
            incomplete: incomplete.ranges().collect(),
        }
    }

    /// Another name for [`merge`](Self::merge).
    #[doc(hidden)]
    pub fn unite(self, others: Vec<Self>) -> Merged {
        self.merge(others)
    }

    fn copy(&mut self, slots: &Slots, to: &mut Contents<'_>) {
        let sessions = &mut Sessions::new(SESSIONS_MAX);
        let from = Contents { index: self.index(), store: &mut self.store, sessions };
        let mut cursor = Cursor::default();
        while !cursor.is_copied {
            let (page, _) = from.export(slots, &DirtyKeys::default(), cursor, PAGE_BYTES_MAX);
            cursor = page.to.clone();
            to.install(page);
        }
    }

    fn index(&self) -> Index {
        self.meta.last_included.index
    }

    /// No holder of a lock has got a higher one from this group.
    fn fencing_number(&self) -> u64 {
        self.index().saturating_add(self.state.index_offset)
    }
}

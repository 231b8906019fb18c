//! Which slots a group owns, and how each step of a move changes that.
//!
//! | step | phase at the old group | phase at the new group | who serves |
//! |---|---|---|---|
//! | `Export` | `Leaving` | | the old group |
//! | `Install` | | `Arriving` | the old group |
//! | `Export` that releases | `Leaving`, released | | neither |
//! | `Install` of the last page | | `Arrived` | the new group |
//! | `Delete` | `Deleting`, in the end `Left` | | the new group |
//! | `Withdraw`, before the release | `Kept` | | the old group |
//! | `Discard` | | `Deleting`, in the end `Left` | the old group |
//!
//! **A slot never has two owners.** The old group sends the records in batches (*pages*). It marks a page as the last
//! only after it has *released* the slots, which means that it has stopped serving them. The new group takes ownership
//! only when it installs that last page.
//!
//! **No record is lost.** The new group remembers where the previous page ended (its *cursor*), and accepts only the
//! page that begins there, so it cannot miss a page. The migrator, which drives the move, sends `Delete` only after it
//! has learned that the new group owns the slots.
//!
//! **A key expires in only one group.** The old group releases the slots only after it has deleted all keys that have
//! expired. From then on it does not change the records of those slots, and only the new group expires them.
//!
//! **The old group decides whether a move is cancelled (*withdrawn*).** It either keeps the slots or releases them,
//! never both. A migrator tells the new group to `Discard` its copy only after it has learned that the old group keeps
//! the slots.
//!
//! **Delayed and duplicate steps are harmless.** A move never returns to an earlier phase, and steps of earlier
//! configurations are ignored. All progress is recorded in the logs of the two groups. So a migrator needs no state of
//! its own, and several migrators may work on the same move.

use std::collections::BTreeMap;

use oarlock_kvserver::Level;
use oarlock_kvserver::sharding::Key;
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, MoveProgress, Page, Release, Step};
use crate::group::pages::GroupData;
use crate::mistake::mistake;
use crate::placement::Move;
use crate::slots::{SLOTS, SlotSet, Slots};

/// The progress of a move at this group. The module `formats` encodes it.
#[derive(Debug)]
pub(super) enum Phase {
    /// The old group exports pages, and tracks the records that have changed since the move began.
    Leaving { dirty_keys: DirtyKeys<Key>, is_released: bool },
    /// The group has deleted its records up to and including `through`.
    Deleting { through: Key },
    /// The group has deleted all records of the slots.
    Left,
    /// The new group has installed the pages up to this cursor.
    Arriving(Cursor),
    /// The new group has installed the last page, and serves the slots.
    Arrived,
    /// The move was withdrawn, and the old group goes on serving the slots.
    Kept,
}

/// This group's side of one move.
#[derive(Debug, Serialize, Deserialize)]
struct MoveState {
    slots: Slots,
    phase: Phase,
}

/// How recent a group's complete copy of a slot is. If several groups have a complete copy of the same slot, the group
/// with the greatest `Claim` has the most recent one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    /// The latest configuration in whose moves the group took part.
    config_num: u64,
    /// Whether the slot came to the group in that configuration.
    is_new_owner: bool,
}

/// The slots that a group serves, and the moves that it takes part in.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ownership {
    pub(crate) group: GroupId,
    pub(crate) owned: SlotSet,
    /// The latest configuration in whose moves the group took part.
    config_num: u64,
    /// The group's moves in that configuration, by their first slot. They do not overlap.
    moves: BTreeMap<u16, MoveState>,
}

impl Ownership {
    /// The state of a group that owns no slots.
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, owned: SlotSet::default(), config_num: 0, moves: BTreeMap::new() }
    }

    /// The slots of the moves that this group has begun and not finished.
    pub(crate) fn moving(&self) -> impl Iterator<Item = &Slots> {
        self.moves.values().filter(|state| !state.is_finished()).map(|state| &state.slots)
    }

    /// The slots that the group does not serve, and of which it has only some records. The records are either still
    /// arriving from another group, or are being deleted.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Slots> {
        let is_foreign =
            |state: &&MoveState| matches!(state.phase, Phase::Arriving(_) | Phase::Deleting { .. });
        self.moves.values().filter(is_foreign).map(|state| &state.slots)
    }

    /// The slots that the group has stopped serving because they move to another group, and whose records it has not
    /// begun to delete.
    pub(crate) fn released(&self) -> impl Iterator<Item = &Slots> {
        let is_released =
            |state: &&MoveState| matches!(state.phase, Phase::Leaving { is_released: true, .. });
        self.moves.values().filter(is_released).map(|state| &state.slots)
    }

    /// How many slots the group has keys of: those that it owns, and those that are moving.
    pub(crate) fn slots_held(&self) -> u16 {
        let foreign = self.moving().filter(|slots| self.owned.contains_none(slots)).cloned();
        self.owned.ranges().chain(foreign).map(|slots| slots.end - slots.start).sum()
    }

    /// How recent the group's copy of `slot` is; `None` if the group does not have all keys of the slot.
    pub(crate) fn claim_to(&self, slot: u16) -> Option<Claim> {
        let state = self.moves.values().find(|state| state.slots.contains(&slot));
        let phase = state.map(|state| &state.phase);

        let has_all_keys =
            self.owned.contains(slot) || matches!(phase, Some(Phase::Leaving { .. }));
        has_all_keys.then_some(Claim {
            config_num: self.config_num,
            is_new_owner: matches!(phase, Some(Phase::Arrived)),
        })
    }

    /// Whether this group, the destination of `slot_move`, has become the owner of the move's slots. That is also true
    /// if the group has reached a later configuration, because a configuration begins only after all earlier moves are
    /// done.
    pub(crate) fn has_taken_over(&self, slot_move: &Move) -> bool {
        slot_move.num < self.config_num
            || (self.has_begun(slot_move) && self.owned.contains_all(&slot_move.slots))
    }

    /// If `slot` is migrating away from this group, returns the set of keys that have changed during that migration.
    /// The caller must add every key of the slot that it writes to this set.
    pub(crate) fn dirty_keys_of(&mut self, slot: u16) -> Option<&mut DirtyKeys<Key>> {
        let (_, state) = self.moves.range_mut(..=slot).next_back()?;
        match &mut state.phase {
            Phase::Leaving { dirty_keys, .. } if state.slots.contains(&slot) => Some(dirty_keys),
            _ => None,
        }
    }

    /// Applies one step of `slot_move` to the ownership and to the group's `data`.
    pub(crate) fn apply_step(
        &mut self,
        slot_move: &Move,
        step: Step,
        mut data: GroupData<'_>,
    ) -> MoveProgress {
        let recipient = match step {
            Step::Create | Step::Install(_) | Step::Discard { .. } => Some(slot_move.to),
            Step::Export { .. } | Step::Delete { .. } | Step::Withdraw => slot_move.from,
        };
        if recipient != Some(self.group) {
            let reason = format!("this server is of {}; check the addresses", self.group);
            return MoveProgress::Refused(reason);
        }

        // A later configuration has begun, so all moves of the step's configuration are done.
        if slot_move.num < self.config_num && !mistake!(ObeysOldSteps) {
            return MoveProgress::Done;
        }

        // The page has records that need feature level 2. Each group raises its level independently, so this group may
        // still be at level 1. Refuse the page; the migrator will retry.
        if let Step::Install(page) = &step
            && data.store.level() == Level::ONE
            && !page.fits_level_one()
        {
            return MoveProgress::Refused(format!("{} has not reached level 2 yet", self.group));
        }

        if !self.has_begun(slot_move)
            && let Err(reason) = self.begin(slot_move, &step)
        {
            return MoveProgress::Refused(reason);
        }

        let state = self.moves.get_mut(&slot_move.slots.start).expect("the move has begun");
        match (step, &state.phase) {
            (Step::Create, Phase::Arrived) | (_, Phase::Left) => MoveProgress::Done,
            (Step::Create, _) => wrong_phase(),
            (Step::Export { from, page_bytes, release }, _) => {
                state.export(from, page_bytes, release, &mut self.owned, &data)
            }
            (Step::Install(page), _) => state.install(*page, &mut self.owned, &mut data),
            (Step::Delete { page_bytes }, _) => state.delete(page_bytes, &mut data),
            (Step::Withdraw, _) => state.withdraw(),
            (Step::Discard { page_bytes }, _) => state.discard(page_bytes, &mut data),
        }
    }

    fn has_begun(&self, slot_move: &Move) -> bool {
        let state = self.moves.get(&slot_move.slots.start);
        slot_move.num == self.config_num
            && state.is_some_and(|state| state.slots == slot_move.slots)
    }

    /// Records `slot_move`, whose first `step` has arrived.
    ///
    /// This never fails in normal operation. It may fail if two controllers use the same group, or
    /// if a group was restarted without its data.
    fn begin(&mut self, slot_move: &Move, step: &Step) -> Result<(), String> {
        let slots = &slot_move.slots;
        if slots.is_empty() || slots.end > SLOTS {
            return Err(format!("there are no slots {slots:?}"));
        }
        if let Some(other) = self.conflict_with(slot_move) {
            return Err(format!("slots {other:?} move for configuration {}", self.config_num));
        }

        let phase = match step {
            Step::Create if slot_move.from.is_none() => {
                self.owned.set(slots, true);
                Phase::Arrived
            }
            Step::Export { from, .. }
                if self.owned.contains_all(slots) && *from == Cursor::default() =>
            {
                Phase::Leaving { dirty_keys: DirtyKeys::default(), is_released: false }
            }
            Step::Install(_) if self.owned.contains_none(slots) => {
                Phase::Arriving(Cursor::default())
            }
            Step::Withdraw if self.owned.contains_all(slots) => Phase::Kept,
            Step::Discard { .. } if self.owned.contains_none(slots) => Phase::Left,
            _ => {
                return Err(format!(
                    "{} owns other slots than the controller believes: \
                     was it started with other data?",
                    self.group
                ));
            }
        };

        if slot_move.num != self.config_num {
            self.config_num = slot_move.num;
            self.moves.clear();
        }
        self.moves.insert(slots.start, MoveState { slots: slots.clone(), phase });
        Ok(())
    }

    /// The slots of a move that prevents `new_move` from starting: an overlapping move of the same configuration, or an
    /// unfinished move of another configuration.
    fn conflict_with(&self, new_move: &Move) -> Option<&Slots> {
        if new_move.num != self.config_num {
            return self.moving().next();
        }
        self.moves
            .values()
            .map(|state| &state.slots)
            .find(|slots| slots.start < new_move.slots.end && new_move.slots.start < slots.end)
    }
}

impl MoveState {
    fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Left | Phase::Arrived | Phase::Kept)
    }

    /// Runs at the old group, and exports the page that begins at `from`. Depending on `release`, the group also stops
    /// serving the slots, by removing them from `owned`.
    fn export(
        &mut self,
        from: Cursor,
        page_bytes: u32,
        release: Release,
        owned: &mut SlotSet,
        data: &GroupData<'_>,
    ) -> MoveProgress {
        let (dirty_keys, is_released) = match &mut self.phase {
            Phase::Leaving { dirty_keys, is_released } => (dirty_keys, is_released),
            // Another migrator has already seen the slots arrive.
            Phase::Deleting { .. } => return MoveProgress::Arrived,
            _ => return wrong_phase(),
        };
        if *is_released && release == Release::No && mistake!(DeletesTooEarly) {
            return MoveProgress::Arrived;
        }

        let (mut page, is_complete) = data.export(&self.slots, dirty_keys, from, page_bytes);
        let releases_now = match release {
            Release::No => false,
            Release::IfComplete => is_complete,
            Release::Now => !data.must_sweep_before_release(),
        };
        if releases_now {
            *is_released = true;
            let is_still_served = mistake!(ServesAfterRelease);
            owned.set(&self.slots, is_still_served);
        }

        page.is_last = *is_released && is_complete;
        MoveProgress::Exported(Box::new(page))
    }

    /// Runs at the new group, and installs `page` if it begins where the previous page ended. Installing the last page
    /// adds the slots to `owned`.
    fn install(
        &mut self,
        page: Page,
        owned: &mut SlotSet,
        data: &mut GroupData<'_>,
    ) -> MoveProgress {
        match &mut self.phase {
            // The page is a duplicate, or does not follow the last one.
            Phase::Arriving(cursor) if page.from != *cursor => MoveProgress::Wants(cursor.clone()),
            Phase::Arriving(cursor) if !page.is_last => {
                *cursor = page.to.clone();
                data.install(page);
                MoveProgress::Wants(cursor.clone())
            }
            Phase::Arriving(_) => {
                data.install(page);
                owned.set(&self.slots, true);
                self.phase = Phase::Arrived;
                MoveProgress::Arrived
            }
            Phase::Arrived => {
                if mistake!(InstallsTwice) {
                    data.install(page);
                }
                MoveProgress::Arrived
            }
            _ => wrong_phase(),
        }
    }

    /// Runs at the old group, and deletes the next page of records. The step is refused while the group still serves
    /// the slots.
    fn delete(&mut self, page_bytes: u32, data: &mut GroupData<'_>) -> MoveProgress {
        let after = match &self.phase {
            Phase::Leaving { is_released: true, .. } => None,
            Phase::Deleting { through } => Some(through.clone()),
            _ => return wrong_phase(),
        };
        self.delete_page(after, page_bytes, data).unwrap_or(MoveProgress::Arrived)
    }

    /// Runs at the old group, and cancels the move, so that the group keeps the slots. If the group has already stopped
    /// serving the slots, it is too late to cancel, and the move continues.
    fn withdraw(&mut self) -> MoveProgress {
        match self.phase {
            Phase::Leaving { is_released: true, .. } if !mistake!(KeepsReleasedSlots) => {
                MoveProgress::Wants(Cursor::default())
            }
            Phase::Leaving { .. } | Phase::Kept => {
                self.phase = Phase::Kept;
                MoveProgress::Kept
            }
            Phase::Deleting { .. } => MoveProgress::Arrived,
            _ => wrong_phase(),
        }
    }

    /// Runs at the new group after a move was cancelled, and deletes the next page of the records that it had received.
    fn discard(&mut self, page_bytes: u32, data: &mut GroupData<'_>) -> MoveProgress {
        let after = match &self.phase {
            Phase::Arriving(_) => None,
            Phase::Deleting { through } => Some(through.clone()),
            _ => return wrong_phase(),
        };
        self.delete_page(after, page_bytes, data).unwrap_or(MoveProgress::Kept)
    }

    /// Deletes one page of records, starting behind the key `after`, or at the first record if that is `None`. Returns
    /// `Done` if no records remain.
    fn delete_page(
        &mut self,
        after: Option<Key>,
        page_bytes: u32,
        data: &mut GroupData<'_>,
    ) -> Option<MoveProgress> {
        let through = data.delete(&self.slots, after, page_bytes);
        self.phase = through.map_or(Phase::Left, |through| Phase::Deleting { through });
        self.is_finished().then_some(MoveProgress::Done)
    }
}

fn wrong_phase() -> MoveProgress {
    MoveProgress::Refused("the step does not fit the phase of the move".to_owned())
}

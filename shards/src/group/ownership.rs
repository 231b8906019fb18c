//! Which slots a group owns, and what each step of a move does to that.
//!
//! ```text
//! old group   owns ─Export→ Leaving, owns ─Export that releases→ Leaving ─Delete→ Deleting ─Delete→ Left
//! new group        ─Install→ Arriving ─────────Install of the last page→ Arrived, owns
//! ```
//!
//! *One owner.* Only a group that has released the slots makes a last page, and only a last page gives ownership.
//!
//! *Nothing lost.* The new group takes only the page that begins at its cursor, so it misses none. A migrator sends `Delete`
//! only after it has heard that the slots have arrived.
//!
//! *Late and repeated steps.* A phase never goes back, and steps of earlier configurations have no effect. All progress
//! is in the two groups' logs, so a migrator keeps nothing, and several migrators may work on one move.

use std::collections::BTreeMap;

use oarlock_kvserver::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, MoveProgress, Release, Step};
use crate::group::pages::Contents;
use crate::mistake::mistake;
use crate::placement::Move;
use crate::slots::{SLOTS, SlotSet, Slots};

/// How far a move has come at this group.
#[derive(Debug, Serialize, Deserialize)]
enum Phase {
    Leaving { changed: DirtyKeys<Bytes>, is_released: bool },
    Deleting { through: Bytes },
    Left,
    Arriving(Cursor),
    Arrived,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ownership {
    pub(crate) group: GroupId,
    pub(crate) owned: SlotSet,
    /// The latest configuration in whose moves the group took part.
    num: u64,
    /// Those moves, by their first slot. They do not overlap.
    moves: BTreeMap<u16, (Slots, Phase)>,
}

impl Ownership {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, owned: SlotSet::default(), num: 0, moves: BTreeMap::new() }
    }

    /// The slots whose moves are not over here.
    pub(crate) fn moving(&self) -> impl Iterator<Item = &Slots> {
        let open =
            self.moves.values().filter(|(_, phase)| !matches!(phase, Phase::Left | Phase::Arrived));
        open.map(|(slots, _)| slots)
    }

    /// If the group has all keys of `slot`: how late its copy is. Of several groups' claims the greatest is the latest.
    pub(crate) fn claim_to(&self, slot: u16) -> Option<(u64, bool)> {
        let phase = self.moves.values().find(|(slots, _)| slots.contains(&slot));
        let phase = phase.map(|(_, phase)| phase);
        let is_whole = self.owned.contains(slot) || matches!(phase, Some(Phase::Leaving { .. }));
        is_whole.then_some((self.num, matches!(phase, Some(Phase::Arrived))))
    }

    /// Where changes of keys in `slot` are to be noted, if it is leaving.
    pub(crate) fn dirty_keys_of(&mut self, slot: u16) -> Option<&mut DirtyKeys<Bytes>> {
        match self.moves.range_mut(..=slot).next_back()?.1 {
            (slots, Phase::Leaving { changed, .. }) if slots.contains(&slot) => Some(changed),
            _ => None,
        }
    }

    /// Takes one step of the move `of`; an error says why the step does not fit.
    pub(crate) fn step(
        &mut self,
        of: &Move,
        step: Step,
        mut contents: Contents<'_>,
    ) -> Result<MoveProgress, String> {
        let is_for_new_owner = matches!(step, Step::Create | Step::Install(_));
        if Some(self.group) != if is_for_new_owner { Some(of.to) } else { of.from } {
            return Err(format!("this server is of {}; check the addresses", self.group));
        }
        if of.num < self.num && !mistake!(ObeysOldSteps) {
            return Ok(MoveProgress::Done);
        }
        let known = self.moves.get(&of.slots.start).filter(|_| of.num == self.num);
        if known.is_none_or(|(slots, _)| *slots != of.slots) {
            self.begin(of, &step)?;
        }
        let (slots, phase) = self.moves.get_mut(&of.slots.start).expect("the move has begun");
        Ok(match (step, &mut *phase) {
            (Step::Create, Phase::Arrived) | (_, Phase::Left) => MoveProgress::Done,
            (
                Step::Export { from, page_bytes, release },
                Phase::Leaving { changed, is_released },
            ) => {
                if *is_released && release == Release::No && mistake!(DeletesTooEarly) {
                    return Ok(MoveProgress::Arrived);
                }
                let (mut page, is_complete) = contents.export(slots, changed, from, page_bytes);
                if release == Release::Now || (release == Release::IfComplete && is_complete) {
                    *is_released = true;
                    self.owned.set(slots, mistake!(ServesAfterRelease));
                }
                page.is_last = *is_released && is_complete;
                MoveProgress::Exported(Box::new(page))
            }
            (Step::Install(page), Phase::Arriving(cursor)) if page.from != *cursor => {
                MoveProgress::Wants(cursor.clone())
            }
            (Step::Install(page), Phase::Arriving(cursor)) if !page.is_last => {
                *cursor = page.to.clone();
                contents.install(*page);
                MoveProgress::Wants(cursor.clone())
            }
            (Step::Install(page), Phase::Arriving(_) | Phase::Arrived) => {
                if matches!(phase, Phase::Arriving(_)) || mistake!(InstallsTwice) {
                    contents.install(*page);
                    self.owned.set(slots, true);
                    *phase = Phase::Arrived;
                }
                MoveProgress::Arrived
            }
            (Step::Export { .. }, Phase::Deleting { .. }) => MoveProgress::Arrived,
            (
                Step::Delete { page_bytes },
                Phase::Leaving { is_released: true, .. } | Phase::Deleting { .. },
            ) => {
                let after =
                    if let Phase::Deleting { through } = phase { Some(&**through) } else { None };
                let more = contents.delete(slots, after, page_bytes);
                let progress =
                    if more.is_some() { MoveProgress::Arrived } else { MoveProgress::Done };
                *phase = more.map_or(Phase::Left, |through| Phase::Deleting { through });
                progress
            }
            _ => return Err("the step does not fit the phase of the move".to_owned()),
        })
    }

    /// Notes a move whose first step has come. One controller never causes an error here; a second controller may, or
    /// a group that was started again without its data.
    fn begin(&mut self, of: &Move, step: &Step) -> Result<(), String> {
        let slots = &of.slots;
        if slots.is_empty() || slots.end > SLOTS {
            return Err(format!("there are no slots {slots:?}"));
        }
        let is_in_the_way = |(other, phase): &&(Slots, Phase)| {
            if of.num == self.num {
                other.start < slots.end && slots.start < other.end
            } else {
                !matches!(phase, Phase::Left | Phase::Arrived)
            }
        };
        if let Some((other, _)) = self.moves.values().find(is_in_the_way) {
            return Err(format!("slots {other:?} move for configuration {}", self.num));
        }
        let phase = match step {
            Step::Create if of.from.is_none() => {
                self.owned.set(slots, true);
                Phase::Arrived
            }
            Step::Export { from, .. }
                if self.owned.has_all(slots) && *from == Cursor::default() =>
            {
                Phase::Leaving { changed: DirtyKeys::default(), is_released: false }
            }
            Step::Install(_) if self.owned.has_none(slots) => Phase::Arriving(Cursor::default()),
            _ => {
                return Err(format!(
                    "{} owns other slots than the controller believes: was it started with other data?",
                    self.group
                ));
            }
        };
        if std::mem::replace(&mut self.num, of.num) != of.num {
            self.moves.clear();
        }
        self.moves.insert(slots.start, (slots.clone(), phase));
        Ok(())
    }
}

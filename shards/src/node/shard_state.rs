//! The part of a group's state machine that stands before its store. Its state depends on the log alone.
//!
//! Besides keys, three things must stay right across a move. A key's time to live goes along, and keys that expire
//! during the copy are sent as deleted, so none comes back. Watches of moved slots fail. And the new owner's fencing
//! numbers go on above the old owner's.

use std::sync::Arc;

use oarlock_kvserver::sharding::{CURSORS_PER_SLOT, Gate, Scope, Sharding, scope_of};
use oarlock_kvserver::{Answer, Answers, Bytes, KvMachine, Op, OpError, key_slot};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use super::messages::{FIRST, GroupChange, ShardCommand, ShardOutput};
use super::view::SharedView;
use crate::config::{Change, Config, GroupId};
use crate::error::Error;
use crate::group::messages::{MoveProgress, Step};
use crate::group::ownership::Ownership;
use crate::group::pages::Contents;
use crate::placement::{Move, Placement};
use crate::sessions::{SESSIONS_MAX, Sessions};
use crate::slots::{SLOTS, SlotSet};

/// Each group has a dozen threads and a log at every node.
const GROUPS_MAX: usize = 64;
/// Each group numbers its watches in a range of its own, of so many bits.
const WATCH_BITS: u32 = 44;

#[derive(Debug)]
pub(super) struct GroupShardState {
    state: GroupState,
    view: Arc<SharedView>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GroupState {
    pub(super) ownership: Ownership,
    /// Of clerks. A node's router needs none: it asks a group under that group's own session until it has an answer.
    sessions: Sessions,
    /// Added to the index of an entry, it gives a fencing number.
    pub(super) index_offset: u64,
    /// The controller's state, in the first group.
    placement: Placement,
    last_group: u64,
}

impl Wire for GroupState {}

impl GroupState {
    fn new(group: GroupId) -> Self {
        let mut ownership = Ownership::new(group);
        ownership.owned.set(&(0..SLOTS), group == FIRST);
        let first =
            Config::new(SLOTS).and_then(|none| none.changed(&Change::join(FIRST, ["all nodes"])));
        let placement = Placement { settled: first.expect("a valid change"), next: None };
        Self {
            ownership,
            sessions: Sessions::new(SESSIONS_MAX),
            index_offset: 0,
            placement,
            last_group: FIRST.0,
        }
    }

    pub(super) fn of_annex(annex: &[u8]) -> Result<Self, String> {
        match annex {
            [] => Ok(Self::new(FIRST)),
            _ => codec::of_state(|| codec::decode(annex)).map_err(|error| error.to_string()),
        }
    }

    fn step(&mut self, store: &mut KvMachine, index: u64, of: &Move, step: Step) -> MoveProgress {
        if let Step::Install(page) = &step {
            self.index_offset = self.index_offset.max(page.fencing_number.saturating_sub(index));
        }
        let was_owner = self.ownership.owned.contains(of.slots.start);
        let contents = Contents { index, store, sessions: &mut self.sessions };
        let mut progress =
            self.ownership.step(of, step, contents).unwrap_or_else(MoveProgress::Refused);
        if let MoveProgress::Exported(page) = &mut progress {
            page.fencing_number = index.saturating_add(self.index_offset);
        }
        if was_owner != self.ownership.owned.contains(of.slots.start) {
            store.reset_watches(of.slots.clone(), (self.ownership.group.0 - 1) << WATCH_BITS);
        }
        progress
    }

    fn change(
        &mut self,
        store: &KvMachine,
        num: u64,
        change: GroupChange,
        members: &[String],
    ) -> Result<(), Error> {
        let Placement { settled, next } = &mut self.placement;
        if next.is_some() || settled.num() != num {
            return Err(Error::Superseded);
        }
        if let Some(db) = store.other_database() {
            return Err(Error::Invalid(format!(
                "database {db} holds keys, and several groups have only database 0; move or delete them first"
            )));
        }
        let change = match change {
            GroupChange::Add(count) if settled.groups().len() + usize::from(count) > GROUPS_MAX => {
                return Err(Error::Invalid(format!("there may be at most {GROUPS_MAX} groups")));
            }
            GroupChange::Add(count) => {
                let new = (self.last_group + 1..).take(count.into());
                Change::Join(new.map(|group| (GroupId(group), members.to_vec())).collect())
            }
            GroupChange::Remove(FIRST) => {
                return Err(Error::Invalid(format!("{FIRST} keeps the list of groups, and stays")));
            }
            GroupChange::Remove(group) => Change::Leave(vec![group]),
            GroupChange::Move(shards, to) => Change::MoveRange { shards, to },
        };
        let next = next.insert(settled.changed(&change)?);
        self.last_group =
            next.groups().keys().fold(self.last_group, |last, group| last.max(group.0));
        Ok(())
    }

    /// Takes out of the answer to `op` the keys that are arriving, or not deleted yet.
    fn whole(&self, store: &KvMachine, op: &Op, mut answer: Answer) -> ShardOutput {
        let owned = &self.ownership.owned;
        match (op, &mut answer) {
            (Op::DbSize, Answer::Integer(count)) => {
                let foreign = self.ownership.moving().filter(|slots| owned.has_none(slots));
                *count -= foreign
                    .flat_map(|slots| store.records(slots.clone(), None))
                    .map(|_| 1)
                    .sum::<i64>();
            }
            (_, Answer::List(keys)) => {
                keys.retain(|key| key.as_ref().is_some_and(|key| owned.contains(key_slot(key))));
            }
            _ => {}
        }
        ShardOutput::Whole(owned.clone(), answer)
    }
}

/// Has `execute` answer the operations whose slots are `owned`.
fn answer(owned: &SlotSet, ops: Vec<(u16, Op)>, execute: impl FnOnce(&[Op]) -> Answers) -> Answers {
    let slots: Vec<u16> = ops.iter().map(|(slot, _)| *slot).collect();
    let ours: Vec<Op> =
        ops.into_iter().filter_map(|(slot, op)| owned.contains(slot).then_some(op)).collect();
    let answers = execute(&ours);
    let mut answers = answers.iter().cloned();
    let each = |slot| match owned.contains(slot).then(|| answers.next()).flatten() {
        // A scan goes on at the next owner.
        Some(Answer::Page { cursor, mut keys }) => {
            let end =
                owned.ranges().find(|slots| slots.contains(&slot)).map_or(SLOTS, |slots| slots.end);
            keys.retain(|key| key_slot(key) < end);
            let is_ours = (1..u64::from(end) * CURSORS_PER_SLOT).contains(&cursor);
            Answer::Page {
                cursor: if is_ours { cursor } else { u64::from(end % SLOTS) * CURSORS_PER_SLOT },
                keys,
            }
        }
        other => other.unwrap_or(Answer::Error(OpError::NotRouted)),
    };
    Answers(slots.into_iter().map(each).collect())
}

fn encoded(outcome: &ShardOutput) -> Answer {
    codec::encode(outcome)
        .map_or(Answer::Error(OpError::AnswerTooLarge), |bytes| Answer::Bytes(bytes.into()))
}

impl GroupShardState {
    pub(super) fn new(group: GroupId, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self { state: GroupState::new(group), view })
    }

    /// The gate of a first group that has got the keys of all others.
    pub(super) fn of_merged(index_offset: u64, view: Arc<SharedView>) -> Box<Self> {
        Box::new(Self { state: GroupState { index_offset, ..GroupState::new(FIRST) }, view })
    }

    fn publish(&self) {
        let GroupState { ownership, placement, last_group, .. } = &self.state;
        let mut is_news = false;
        self.view.update(|view| {
            view.owned.insert(ownership.group, ownership.owned.clone());
            is_news = ownership.group == FIRST && view.placement.as_ref() != Some(placement);
            if is_news {
                (view.placement, view.last_group) = (Some(placement.clone()), *last_group);
            }
        });
        if is_news {
            _ = self.view.changed.try_send(());
        }
    }
}

impl Gate for GroupShardState {
    fn apply(&mut self, store: &mut KvMachine, index: u64, call: &[u8]) -> Answer {
        let Ok(call) = codec::decode(call) else { return Answer::Nil };
        let (state, is_on_data) =
            (&mut self.state, matches!(call, ShardCommand::Ops(..) | ShardCommand::Whole(_)));
        let outcome = match call {
            ShardCommand::Ops(ops, id) => {
                let owned = &state.ownership.owned;
                let slot = ops.first().map(|(slot, _)| *slot).filter(|slot| owned.contains(*slot));
                let execute = || answer(owned, ops, |ops| store.execute_at(index, ops));
                let answers = match id.zip(slot) {
                    Some((id, slot)) => state.sessions.once(id, slot, execute),
                    None => Ok(execute()),
                };
                answers.map_or(ShardOutput::Failed(Error::UnknownResult), ShardOutput::Answers)
            }
            // A flush would miss the keys that the other group has of the moving slots.
            ShardCommand::Whole(op)
                if scope_of(&op) == Ok(Scope::AllKeys)
                    && state.ownership.moving().next().is_some() =>
            {
                ShardOutput::Whole(SlotSet::default(), Answer::Error(OpError::NotRouted))
            }
            ShardCommand::Whole(op) => ShardOutput::Whole(
                state.ownership.owned.clone(),
                store.execute_at(index, &[op])[0].clone(),
            ),
            ShardCommand::Step(of, step) => {
                ShardOutput::Progress(state.step(store, index, &of, step))
            }
            ShardCommand::Change(num, change, members) => {
                match state.change(store, num, change, &members) {
                    Ok(()) => ShardOutput::Placement(state.placement.clone()),
                    Err(error) => ShardOutput::Failed(error),
                }
            }
            ShardCommand::Settle(num) => {
                if let Some(next) = state.placement.next.take_if(|next| next.num() == num) {
                    state.placement.settled = next;
                }
                ShardOutput::Progress(MoveProgress::Done)
            }
            ShardCommand::Placement => ShardOutput::Placement(state.placement.clone()),
        };
        if !is_on_data {
            self.publish();
        }
        encoded(&outcome)
    }

    fn read(&self, store: &KvMachine, read: &dyn Fn(&[Op]) -> Answers, call: &[u8]) -> Answer {
        encoded(&match codec::decode(call).ok().filter(ShardCommand::is_read) {
            Some(ShardCommand::Ops(ops, _)) => {
                ShardOutput::Answers(answer(&self.state.ownership.owned, ops, read))
            }
            Some(ShardCommand::Whole(op)) => {
                self.state.whole(store, &op, read(std::slice::from_ref(&op))[0].clone())
            }
            Some(_) => ShardOutput::Placement(self.state.placement.clone()),
            None => return Answer::Nil,
        })
    }

    fn note(&mut self, keys: &[Bytes]) {
        for key in keys {
            if let Some(changed) = self.state.ownership.dirty_keys_of(key_slot(key)) {
                changed.note(key);
            }
        }
    }

    fn sharding(&self) -> Sharding {
        let GroupState { ownership, placement, index_offset, .. } = &self.state;
        Sharding {
            is_on: ownership.group != FIRST || placement.groups().len() > 1,
            index_offset: *index_offset,
        }
    }

    /// A store that never had another configuration has the snapshots of a store without a gate.
    fn annex(&self) -> Vec<u8> {
        let GroupState { ownership, placement, index_offset, .. } = &self.state;
        let is_unchanged = placement.settled.num() == 1 && placement.next.is_none();
        if ownership.group == FIRST && is_unchanged && *index_offset == 0 {
            return Vec::new();
        }
        codec::of_state(|| codec::encode(&self.state)).expect("a state has no limit")
    }

    fn restore(&mut self, annex: &[u8]) -> Result<(), String> {
        let group = self.state.ownership.group;
        let state = GroupState::of_annex(annex)?;
        if state.ownership.group != group {
            return Err(format!("it is of {}, not of {group}", state.ownership.group));
        }
        self.state = state;
        self.publish();
        Ok(())
    }
}

//! A reference model of the sharded store: one map that executes each operation once. The groups'
//! answers and contents are compared with it (invariants 101 to 104).

use std::collections::BTreeMap;

use oarlock_kvserver::{Answer, Bytes, Op, key_slot};
use oarlock_shards::{Config, GroupId};

use super::group::GroupMachine;
use super::replica::Replica;
use super::rpc::OperationId;
use crate::engine::counters::Counter;
use crate::engine::invariant::{Checks, Invariant};

struct KeyState {
    slot: u16,
    value: Option<Vec<u8>>,
}

pub(super) struct Oracle {
    keys: BTreeMap<Bytes, KeyState>,
    /// The group that first executed each write, and its answer.
    executed: BTreeMap<OperationId, (GroupId, Answer)>,
}

impl Oracle {
    pub(super) fn new(keys: &[Bytes]) -> Self {
        let absent = |key: &Bytes| (key.clone(), KeyState { slot: key_slot(key), value: None });
        Self { keys: keys.iter().map(absent).collect(), executed: BTreeMap::new() }
    }

    /// Checks the `answer` that `group` has just given to `op`, and the value that it now holds.
    /// Returns the counter for this kind of request.
    pub(super) fn check_answer(
        &mut self,
        (id, group): (GroupId, &GroupMachine),
        operation: OperationId,
        op: &Op,
        answer: &Answer,
        checks: &mut Checks,
    ) -> Counter {
        let (Op::Get { key } | Op::GetDel { key } | Op::Put { key, .. } | Op::Append { key, .. }) =
            op
        else {
            unreachable!("no clerk sends {op:?}")
        };
        let value = &mut self.keys.get_mut(key).expect("clerks use only known keys").value;

        let (invariant, counter, expected) = match self.executed.get(&operation) {
            Some((first_group, first_answer)) if *first_group == id => {
                (Invariant::NothingTwice, Counter::WritesRepeated, first_answer.clone())
            }
            Some((_, first_answer)) => {
                (Invariant::NothingTwice, Counter::WritesRepeatedElsewhere, first_answer.clone())
            }
            None if op.is_read() => (Invariant::NothingLost, Counter::Reads, execute(op, value)),
            None => {
                let expected = execute(op, value);
                self.executed.insert(operation, (id, expected.clone()));
                (Invariant::NothingLost, Counter::Writes, expected)
            }
        };

        checks.require(invariant, *answer == expected, || {
            format!("group {id} answers {op:?} with {answer:?} instead of {expected:?}")
        });
        checks.require(invariant, group.store().value(key) == value.as_deref(), || {
            format!("group {id} holds a wrong value after {op:?}")
        });
        counter
    }

    /// Checks that the group `id` is the only owner of each key that it serves, and has its value.
    pub(super) fn check_served_keys(
        &self,
        id: GroupId,
        groups: &[Replica<GroupMachine>],
        checks: &mut Checks,
    ) {
        let group = &groups[id.0 as usize].machine;
        for (key, state) in self.keys.iter().filter(|(_, state)| group.owns(state.slot)) {
            let owners = groups.iter().filter(|other| other.machine.owns(state.slot)).count();
            checks.require(Invariant::OneOwner, owners == 1, || {
                format!("{owners} groups serve {key:?}")
            });

            let is_right = group.store().value(key) == state.value.as_deref();
            checks.require(Invariant::NothingLost, is_right, || {
                format!("group {id} serves a wrong value of {key:?}")
            });
        }
    }

    /// Checks that each key is served by its owner in the `settled` configuration, and that no
    /// other group serves or holds it.
    pub(super) fn check_settled(
        &self,
        settled: &Config,
        groups: &[Replica<GroupMachine>],
        checks: &mut Checks,
    ) {
        for (id, Replica { machine: group, .. }) in (0..).map(GroupId).zip(groups) {
            for (key, KeyState { slot, .. }) in &self.keys {
                let is_right = if settled.owner(settled.shard_of(*slot)) == Some(id) {
                    group.owns(*slot)
                } else {
                    !group.owns(*slot) && group.store().value(key).is_none()
                };
                checks.require(Invariant::NothingLeftBehind, is_right, || {
                    let number = settled.num();
                    format!("configuration {number} is settled, but {key:?} at group {id} is not")
                });
            }
        }
    }
}

/// Executes `op` on the value of its key.
fn execute(op: &Op, current: &mut Option<Vec<u8>>) -> Answer {
    match op {
        Op::Put { value, .. } => {
            *current = Some(value.to_vec());
            Answer::Ok
        }
        Op::Append { value, .. } => {
            let current = current.get_or_insert_default();
            current.extend_from_slice(value);
            Answer::Integer(i64::try_from(current.len()).expect("the value is short"))
        }
        Op::GetDel { .. } => Answer::from_value(current.take()),
        _ => Answer::from_value(current.clone()),
    }
}

//! The invariants of moves, and a store of one piece that executes each request once, to compare the groups with.

use std::collections::BTreeMap;
use std::fmt;

use oarlock_kvserver::{Answer, Bytes, Op, key_slot};
use oarlock_shards::{Config, Group, GroupId};

use super::network::Serial;
use super::replica::Replica;

/// What must be true. The numbers leave room for those of a single group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Invariant {
    /// At most one group serves a slot, at any time.
    OneOwner = 101,
    /// The owner of a key holds what the executed requests made of it, and answers from that.
    NothingLost,
    /// A request or a change of configuration that comes again, at any group, changes nothing and gets its first answer.
    NothingTwice,
    /// When a configuration is settled, each key is served by its owner there, and no other group holds it.
    NothingLeftBehind,
    /// A leader that starts from a snapshot and the log has the state of the leader before it.
    RecoveredAlike,
    /// No step of a migrator is refused, and no clerk sees an error unless sessions were evicted.
    NoErrors,
    /// Once faults end, all moves finish in bounded time while clerks write, and every request is answered.
    MovesFinish,
}

impl Invariant {
    pub(super) fn check(self, holds: bool, what: fmt::Arguments<'_>) -> Result<(), String> {
        if holds { Ok(()) } else { Err(format!("invariant {} ({self:?}): {what}", self as u8)) }
    }
}

/// How often each kind of thing happened.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Counts(pub BTreeMap<&'static str, u64>);

impl Counts {
    pub(super) fn note(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(what, count)| writeln!(f, "{count:>12} {what}"))
    }
}

pub(super) struct Oracle {
    /// The slot and the value of each key.
    keys: BTreeMap<Bytes, (u16, Option<Vec<u8>>)>,
    /// Where each write was executed, and its answer.
    executed: BTreeMap<Serial, (GroupId, Answer)>,
}

impl Oracle {
    pub(super) fn new(keys: &[Bytes]) -> Self {
        let keys = keys.iter().map(|key| (key.clone(), (key_slot(key), None))).collect();
        Self { keys, executed: BTreeMap::new() }
    }

    /// Checks the `answer` that a group has just given to `op`, and what it holds now. Returns what kind of request it was.
    pub(super) fn check_answer(
        &mut self,
        (id, group): (GroupId, &Group),
        serial: Serial,
        op: &Op,
        answer: &Answer,
    ) -> Result<&'static str, String> {
        let (Op::Get { key } | Op::GetDel { key } | Op::Put { key, .. } | Op::Append { key, .. }) =
            op
        else {
            unreachable!("no clerk sends {op:?}")
        };
        let (_, held) = self.keys.get_mut(key).expect("a key of this run");
        let (invariant, kind, expected) = match self.executed.get(&serial) {
            Some((at, first)) if *at == id => {
                (Invariant::NothingTwice, "writes repeated", first.clone())
            }
            Some((_, first)) => {
                (Invariant::NothingTwice, "writes repeated at another group", first.clone())
            }
            None if op.is_read() => (Invariant::NothingLost, "reads", execute(op, held)),
            None => {
                let first = execute(op, held);
                self.executed.insert(serial, (id, first.clone()));
                (Invariant::NothingLost, "writes", first)
            }
        };
        invariant.check(
            *answer == expected,
            format_args!("{id} answers {op:?} with {answer:?}, not {expected:?}"),
        )?;
        let is_right = group.store().value(key) == held.as_deref();
        invariant.check(is_right, format_args!("{id} holds a wrong value after {op:?}"))?;
        Ok(kind)
    }

    /// Checks every key that the group `id` serves.
    pub(super) fn check_owner(&self, id: GroupId, groups: &[Replica<Group>]) -> Result<(), String> {
        let group = &groups[id.0 as usize].machine;
        for (key, (slot, value)) in self.keys.iter().filter(|(_, (slot, _))| group.owns(*slot)) {
            let owners = groups.iter().filter(|group| group.machine.owns(*slot)).count();
            Invariant::OneOwner
                .check(owners == 1, format_args!("{owners} groups serve {key:?}"))?;
            let is_right = group.store().value(key) == value.as_deref();
            Invariant::NothingLost
                .check(is_right, format_args!("{id} serves a wrong value of {key:?}"))?;
        }
        Ok(())
    }

    pub(super) fn check_settled(
        &self,
        config: &Config,
        groups: &[Replica<Group>],
    ) -> Result<(), String> {
        for (id, Replica { machine: group, .. }) in (0..).map(GroupId).zip(groups) {
            for (key, (slot, _)) in &self.keys {
                let is_owner = config.owner(config.shard_of(*slot)) == Some(id);
                Invariant::NothingLeftBehind.check(
                    group.owns(*slot) == is_owner
                        && (is_owner || group.store().value(key).is_none()),
                    format_args!(
                        "configuration {} is settled, but not {key:?} at {id}",
                        config.num()
                    ),
                )?;
            }
        }
        Ok(())
    }
}

fn execute(op: &Op, held: &mut Option<Vec<u8>>) -> Answer {
    match op {
        Op::Put { value, .. } => {
            *held = Some(value.to_vec());
            Answer::Ok
        }
        Op::Append { value, .. } => {
            let held = held.get_or_insert_default();
            held.extend_from_slice(value);
            Answer::Integer(i64::try_from(held.len()).expect("a short value"))
        }
        Op::GetDel { .. } => Answer::from_value(held.take()),
        _ => Answer::from_value(held.clone()),
    }
}

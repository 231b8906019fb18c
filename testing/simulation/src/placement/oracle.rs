//! A reference model of all groups together: one store that executes each write once.

use std::collections::BTreeMap;

use oarlock_kvserver::{Answer, Bytes, Op, key_slot};
use oarlock_shards::GroupId;
use oarlock_shards::rules::RequestId;

use super::config::KEYS;
use super::records::Reference;
use crate::engine::counters::Counter;
use crate::engine::invariant::{Checks, Invariant};
use crate::queues::model::{ActionId, Queues};

type Value = Option<Vec<u8>>;

/// A client's write, as a group has first executed it.
pub(super) struct Write {
    pub(super) id: RequestId,
    pub(super) slot: u16,
    pub(super) op: Op,
    group: GroupId,
    answer: Answer,
}

pub(super) struct Oracle {
    /// The values that each key has had, oldest first. Each value is stored with the number of writes, to any key, that
    /// had been executed when it was set.
    versions: BTreeMap<Bytes, Vec<(usize, Value)>>,
    /// In the order of their execution.
    pub(super) writes: Vec<Write>,
    /// The position of each request in `writes`.
    positions: BTreeMap<RequestId, usize>,
    pub(super) queues: Queues,
    /// The requests that are about queues.
    pub(super) actions: BTreeMap<RequestId, ActionId>,
}

impl Oracle {
    pub(super) fn new() -> Self {
        let absent = |number| (format!("key{number}").as_str().into(), vec![(0, None)]);
        Self {
            versions: (0..KEYS).map(absent).collect(),
            writes: Vec::new(),
            positions: BTreeMap::new(),
            queues: Queues::default(),
            actions: BTreeMap::new(),
        }
    }

    /// The keys of the strings that clients use.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.versions.keys()
    }

    /// The answer that the first execution of the write `id` has given.
    pub(super) fn answer_to(&self, id: RequestId) -> Option<&Answer> {
        Some(&self.writes[*self.positions.get(&id)?].answer)
    }

    /// Checks the `answer` that `group` has just given to a write. Returns the statistics counter that the caller
    /// should increment for this kind of write.
    pub(super) fn check_write(
        &mut self,
        group: GroupId,
        (id, op): (RequestId, &Op),
        answer: &Answer,
        checks: &mut Checks,
    ) -> Counter {
        if let Some(first) = self.positions.get(&id).map(|position| &self.writes[*position]) {
            checks.require(Invariant::NothingTwice, *answer == first.answer, || {
                format!("{group} answers {id:?} again with {answer:?}, not {:?}", first.answer)
            });
            let is_same_group = first.group == group;
            return if is_same_group {
                Counter::WritesRepeated
            } else {
                Counter::WritesRepeatedElsewhere
            };
        }

        // The model of the queues checks the answers to its actions.
        let slot = if let Some(action) = self.actions.get(&id) {
            self.queues.queue_of(*action).slot()
        } else {
            let expected = self.execute(op);
            checks.require(Invariant::NothingLost, *answer == expected, || {
                format!("{group} answers {op:?} with {answer:?}, not {expected:?}")
            });
            key_slot(key_of(op))
        };
        self.positions.insert(id, self.writes.len());
        self.writes.push(Write { id, slot, op: op.clone(), group, answer: answer.clone() });
        Counter::Writes
    }

    /// Executes the next write, which is on a string.
    fn execute(&mut self, op: &Op) -> Answer {
        let versions = self.versions.get_mut(key_of(op)).expect("clients use only known keys");
        let current = latest(versions);
        let (value, answer) = match op {
            Op::Put { value, .. } => (Some(value.to_vec()), Answer::Ok),
            Op::Append { value, .. } => {
                let joined = [current.unwrap_or_default(), value].concat();
                let len = i64::try_from(joined.len()).expect("the value is short");
                (Some(joined), Answer::Integer(len))
            }
            _ => (None, Answer::from_value(current.map(<[u8]>::to_vec))),
        };
        versions.push((self.writes.len() + 1, value));
        answer
    }

    /// Checks that a read is not stale. `writes_before` is the number of writes that had been executed when the read
    /// began. The read must return the value that the key had at that point, or a later one.
    pub(super) fn check_read(
        &self,
        op: &Op,
        writes_before: usize,
        answer: &Answer,
        checks: &mut Checks,
    ) {
        let versions = &self.versions[key_of(op)];
        let oldest = versions.partition_point(|(writes, _)| *writes <= writes_before) - 1;
        let allowed = &versions[oldest..];
        let is_allowed = allowed.iter().any(|(_, it)| *answer == Answer::from_value(it.clone()));
        checks.require(Invariant::NothingLost, is_allowed, || {
            format!("{op:?} is answered with {answer:?}, which is none of {allowed:?}")
        });
    }

    /// Checks that `group` has the latest value of each key that it serves.
    pub(super) fn check_served_keys(
        &self,
        group: GroupId,
        reference: &Reference,
        checks: &mut Checks,
    ) {
        for (key, versions) in
            self.versions.iter().filter(|(it, _)| reference.view.owns(key_slot(it)))
        {
            let is_right = reference.store.value(key) == latest(versions);
            checks.require(Invariant::NothingLost, is_right, || {
                format!("{group} serves a wrong value of {key:?}")
            });
        }
    }
}

fn latest(versions: &[(usize, Value)]) -> Option<&[u8]> {
    versions.last()?.1.as_deref()
}

fn key_of(op: &Op) -> &Bytes {
    match op {
        Op::Get { key } | Op::GetDel { key } | Op::Put { key, .. } | Op::Append { key, .. } => key,
        _ => unreachable!("no client sends {op:?}"),
    }
}

//! Merges the answers that all groups gave to an operation on all keys, or on all scripts.

use std::collections::BTreeMap;

use oarlock_kvserver::sharding::{Scope, merge_rule_of};
use oarlock_kvserver::{Answer, Op, OpError};

use crate::config::GroupId;
use crate::remote::new_identity;
use crate::slots::{SLOTS, SlotSet};

/// The latest answer of each group to one broadcast, with the slots that the group owned at that time.
#[derive(Default)]
pub(super) struct BroadcastAnswers(BTreeMap<GroupId, (SlotSet, Answer)>);

impl BroadcastAnswers {
    pub(super) fn record(&mut self, group: GroupId, owned: SlotSet, answer: Answer) {
        self.0.insert(group, (owned, answer));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_executed_by(&self, group: GroupId) -> bool {
        self.0.get(&group).is_some_and(|(_, answer)| is_executed(answer))
    }

    /// Whether `group` has postponed the broadcast until it gets the slow-command slot.
    pub(super) fn is_slow_command_at(&self, group: GroupId) -> bool {
        self.0.get(&group).is_some_and(|(_, answer)| *answer == Answer::Error(OpError::NeedsTurn))
    }

    /// Returns the merged answer to `op`, or `None` if another round is needed.
    ///
    /// Most broadcasts are safe to repeat, so their answers are discarded, and the next round asks all groups again. A
    /// flush is not: a second execution would delete the writes that were acknowledged after the first. So once a group
    /// has executed a flush, the answers are kept until the other groups have flushed the remaining slots.
    pub(super) fn end_round(&mut self, op: &Op, scope: Scope) -> Option<Answer> {
        let is_flush = scope == Scope::AllKeys && !op.is_read();
        let executed = || self.0.values().filter(|(_, answer)| is_executed(answer));
        if !is_flush || executed().next().is_none() {
            return merge(op, scope, std::mem::take(&mut self.0).into_values().collect());
        }

        // A slot that has migrated between two rounds may have been flushed by both of its owners.
        let mut flushed = SlotSet::default();
        for slots in executed().flat_map(|(owned, _)| owned.ranges()) {
            flushed.set(&slots, true);
        }
        if !(0..SLOTS).all(|slot| flushed.contains(slot)) {
            return None;
        }
        let mut answers: Vec<_> = std::mem::take(&mut self.0).into_values().collect();
        answers.retain(|(_, answer)| is_executed(answer));
        combine(op, answers)
    }
}

/// A group does not execute a broadcast if it postpones it, or if the group takes part in a slot migration.
fn is_executed(answer: &Answer) -> bool {
    !answer.is_postponed() && *answer != Answer::Error(OpError::NotRouted)
}

/// Merges the groups' answers to an operation that may be repeated.
///
/// Returns `None` if the groups must be asked again, because a slot was moving between them.
fn merge(op: &Op, scope: Scope, answers: Vec<(SlotSet, Answer)>) -> Option<Answer> {
    // If one group has postponed the operation, the front end sends it to all groups again.
    if let Some((_, postponed)) = answers.iter().find(|(_, answer)| answer.is_postponed()) {
        return Some(postponed.clone());
    }

    let is_refused = answers.iter().any(|(_, answer)| !is_executed(answer));
    if is_refused || (scope == Scope::AllKeys && !cover_each_slot_once(&answers)) {
        return None;
    }
    combine(op, answers)
}

fn combine(op: &Op, mut answers: Vec<(SlotSet, Answer)>) -> Option<Answer> {
    // For some commands, such as `RANDOMKEY`, merging prefers the answer that comes first. Start with a random group,
    // so that the result does not always come from the same one.
    let first = (new_identity() as usize).checked_rem(answers.len())?;
    answers.rotate_left(first);

    let rule = merge_rule_of(op);
    answers.into_iter().map(|(_, answer)| answer).reduce(|merged, next| rule.combine(merged, next))
}

fn cover_each_slot_once(answers: &[(SlotSet, Answer)]) -> bool {
    let mut ranges: Vec<_> = answers.iter().flat_map(|(owned, _)| owned.ranges()).collect();
    ranges.sort_by_key(|slots| slots.start);
    let end = ranges.iter().try_fold(0, |end, slots| (slots.start == end).then_some(slots.end));
    end == Some(SLOTS)
}

//! Collects and merges the groups' answers to a *broadcast*, which is an operation on all keys or on all scripts.
//!
//! A broadcast may take several rounds. Between them, [`BroadcastAnswers`] remembers which slots a flush has already
//! reached, so that the next round calls only the remaining groups.

use std::collections::BTreeMap;

use oarlock_kvserver::sharding::{Scope, merge_rule_of};
use oarlock_kvserver::{Answer, Op, OpError};

use crate::config::GroupId;
use crate::remote::new_identity;
use crate::slots::{SLOTS, SlotSet};

/// The answers of the groups to one broadcast.
#[derive(Default)]
pub(super) struct BroadcastAnswers {
    /// The latest answer of each group, with the slots that the group owned at that time.
    latest: BTreeMap<GroupId, (SlotSet, Answer)>,
    /// If the broadcast is a flush, the slots that its earlier rounds have flushed.
    flushed: SlotSet,
}

impl BroadcastAnswers {
    pub(super) fn record(&mut self, group: GroupId, owned: SlotSet, answer: Answer) {
        self.latest.insert(group, (owned, answer));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    pub(super) fn is_executed_by(&self, group: GroupId) -> bool {
        self.latest.get(&group).is_some_and(|(_, answer)| is_executed(answer))
    }

    /// Whether `group` has postponed the broadcast until it gets the slow-command slot.
    pub(super) fn is_slow_command_at(&self, group: GroupId) -> bool {
        let needs_slot = Answer::Error(OpError::NeedsSlowSlot);
        self.latest.get(&group).is_some_and(|(_, answer)| *answer == needs_slot)
    }

    /// The lowest slot that the flush has not reached, if it has reached any.
    pub(super) fn unflushed_slot(&self) -> Option<u16> {
        let first = self.flushed.ranges().next()?;
        Some(if first.start > 0 { 0 } else { first.end }).filter(|&slot| slot < SLOTS)
    }

    /// Notes that `group` must execute the flush again, because it now owns slots that have not been flushed.
    pub(super) fn repeat_at(&mut self, group: GroupId) {
        self.record(group, SlotSet::default(), Answer::Error(OpError::NotRouted));
    }

    /// Returns the merged answer to `op`, or `None` if another round is needed.
    ///
    /// Most broadcasts are safe to repeat, so their answers are discarded, and the next round asks all groups again. A
    /// flush is not: a second execution deletes the writes that were acknowledged after the first. So once a flush has
    /// reached some slots, its answers are kept until it has reached all of them.
    pub(super) fn end_round(&mut self, op: &Op, scope: Scope) -> Option<Answer> {
        if scope == Scope::AllKeys && !op.is_read() {
            let executed = self.latest.values().filter(|(_, answer)| is_executed(answer));
            for slots in executed.flat_map(|(owned, _)| owned.ranges()) {
                self.flushed.set(&slots, true);
            }
        }

        if self.flushed == SlotSet::default() {
            merge(op, scope, self.take_answers())
        } else if self.unflushed_slot().is_none() {
            let mut answers = self.take_answers();
            answers.retain(|(_, answer)| is_executed(answer));
            combine(op, answers)
        } else {
            None
        }
    }

    fn take_answers(&mut self) -> Vec<(SlotSet, Answer)> {
        std::mem::take(self).latest.into_values().collect()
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

//! Merges the answers that all groups gave to an operation on all keys, or on all scripts.

use oarlock_kvserver::sharding::{Scope, merge_rule_of};
use oarlock_kvserver::{Answer, Op, OpError};

use crate::remote::new_identity;
use crate::slots::{SLOTS, SlotSet};

/// Merges the groups' answers to `op`. Each answer comes with the slots that its group owned when it executed `op`.
///
/// Returns `None` if the groups must be asked again, because a slot was moving between them.
pub(super) fn merge(op: &Op, scope: Scope, mut answers: Vec<(SlotSet, Answer)>) -> Option<Answer> {
    // If one group has returned the operation unexecuted, to be retried later, return that as the result for all
    // groups. Other groups may have executed the operation already. That is harmless, because every operation that is
    // sent to all groups is safe to repeat.
    if let Some((_, postponed)) = answers.iter().find(|(_, answer)| answer.is_postponed()) {
        return Some(postponed.clone());
    }

    let is_refused = answers.iter().any(|(_, answer)| *answer == Answer::Error(OpError::NotRouted));
    if is_refused || (scope == Scope::AllKeys && !cover_each_slot_once(&answers)) {
        return None;
    }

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

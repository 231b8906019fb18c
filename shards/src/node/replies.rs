//! Makes one answer of those that all groups gave to an operation on all keys, or on all scripts.

use oarlock_kvserver::sharding::Scope;
use oarlock_kvserver::{ANSWER_BYTES_MAX, Answer, OpError};

use crate::remote::new_identity;
use crate::slots::{SLOTS, SlotSet};

/// `None` if the groups are to be asked again: a slot was on its way, so that no answer covers it, or two do.
pub(super) fn merge(scope: Scope, mut parts: Vec<(SlotSet, Answer)>) -> Option<Answer> {
    let mut ranges: Vec<_> = parts.iter().flat_map(|(owned, _)| owned.ranges()).collect();
    ranges.sort_by_key(|slots| slots.start);
    let covered = ranges.iter().try_fold(0, |end, slots| (slots.start == end).then_some(slots.end));
    let is_refused = parts.iter().any(|(_, answer)| *answer == Answer::Error(OpError::NotRouted));
    if is_refused || (scope == Scope::AllKeys && covered != Some(SLOTS)) {
        return None;
    }
    // `RANDOMKEY` takes the first key.
    let first = (new_identity() as usize).checked_rem(parts.len())?;
    parts.rotate_left(first);
    parts.into_iter().map(|(_, answer)| answer).reduce(|all, one| match (all, one) {
        (error @ Answer::Error(_), _) | (_, error @ Answer::Error(_)) => error,
        (Answer::Integer(a), Answer::Integer(b)) => Answer::Integer(a + b),
        (Answer::List(mut a), Answer::List(b)) => {
            a.extend(b);
            let fits = a.iter().flatten().map(|key| key.len()).sum::<usize>() <= ANSWER_BYTES_MAX;
            if fits { Answer::List(a) } else { Answer::Error(OpError::AnswerTooLarge) }
        }
        // `SCRIPT EXISTS`: arrays that differ only in `:0` and `:1`. A script exists if every group has it.
        (Answer::Reply(a), Answer::Reply(b)) if a.starts_with(b"*") && b.starts_with(b"*") => {
            Answer::Reply(a.iter().zip(b.iter()).map(|(a, b)| *a.min(b)).collect::<Vec<_>>().into())
        }
        (Answer::Reply(a), one) if matches!(&*a, b"$-1\r\n" | b"_\r\n") => one,
        (all, _) => all,
    })
}

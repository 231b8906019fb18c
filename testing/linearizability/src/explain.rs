//! Finds the operation to blame for a key that is not linearizable.
//!
//! A history that is cut off at some moment is also a history, called a *prefix*. It holds the operations that were
//! called by then. Those that had not returned yet may or may not have taken effect. If a prefix is not linearizable,
//! no longer prefix is. So a binary search over the prefixes finds the first operation whose return breaks
//! linearizability. That operation is always a get, because a write that returns last can always be ordered last.

use std::collections::HashSet;
use std::time::Instant;

use crate::history::{Effect, History};
use crate::invocation::{Invocation, calls};
use crate::problem::Problem;
use crate::search::Search;
use crate::verdict::Violation;

/// Finds the first get whose result makes the history of `key` non-linearizable. If `deadline` passes before the binary
/// search ends, the result may name a later get instead.
pub(crate) fn explain(history: &History, key: usize, deadline: Instant) -> Violation {
    let calls = calls(history, key);
    let is_get =
        |call: &&Invocation| matches!(history.entry(call.index).effect, Effect::Get { .. });
    let mut gets: Vec<Invocation> =
        calls.iter().filter(is_get).filter(|call| call.returned.is_some()).copied().collect();
    gets.sort_by_key(|call| call.returned);

    // The loop invariant of the binary search: the history is linearizable up to just before `gets[legal]` returns, and
    // is not linearizable once `gets[illegal - 1]` has returned.
    let mut legal = 0;
    let mut illegal = gets.len();
    let mut order = None;
    while illegal - legal > 1 {
        let middle = legal.midpoint(illegal);
        let mut search = search(history, key, &calls, &gets, middle);
        match search.run(deadline) {
            Some(true) => {
                legal = middle;
                order = Some(search.longest());
            }
            Some(false) => illegal = middle,
            None => break,
        }
    }

    let order = order.unwrap_or_else(|| {
        let mut search = search(history, key, &calls, &gets, legal);
        search.run(deadline);
        search.longest()
    });
    let offending = gets[illegal - 1].index;
    Violation {
        key: history.key_name(key).to_owned(),
        operations: calls.len(),
        order,
        offending,
        operation: history.operation(offending),
    }
}

/// A search over the history up to the moment just before `gets[known]` returns.
fn search<'a>(
    history: &'a History,
    key: usize,
    calls: &[Invocation],
    gets: &[Invocation],
    known: usize,
) -> Search<'a> {
    let end = gets[known].returned;
    let known: HashSet<usize> = gets[..known].iter().map(|get| get.index).collect();
    let mut until: Vec<Invocation> = Vec::new();
    for call in calls.iter().filter(|call| Some(call.called) <= end) {
        // Gets that return at the very same moment count as returning in the order of `gets`.
        let has_returned = call.returned.is_some_and(|returned| Some(returned) < end)
            || known.contains(&call.index);
        until.push(Invocation { returned: call.returned.filter(|_| has_returned), ..*call });
    }
    Search::new(Problem::new(history, key, &until))
}

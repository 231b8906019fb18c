//! Checks a whole history key by key, within a time budget.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::explain::explain;
use crate::history::History;
use crate::invocation::calls;
use crate::problem::Problem;
use crate::search::Search;
use crate::verdict::{Undecided, Verdict};

/// Checks `history` for at most `budget`. The keys that are still undecided share the remaining
/// time equally.
///
/// If a key is not linearizable, finding the operation to blame takes up to ten seconds more.
pub fn check(history: &History, budget: Duration) -> Verdict {
    let deadline = Instant::now() + budget;
    let mut violations = Vec::new();
    let mut undecided = Vec::new();

    // Keys with few operations go first, and leave their unused time to the others.
    let mut keys: Vec<usize> = history.keys().collect();
    keys.sort_by_key(|&key| history.entries_of(key).len());
    let mut open: VecDeque<(usize, Option<Search<'_>>)> =
        keys.into_iter().map(|key| (key, None)).collect();

    // The number of keys that have not been searched yet in the current pass over `open`. The remaining time is divided
    // by this number.
    let mut shares = open.len();
    while let Some((key, search)) = open.pop_front() {
        let now = Instant::now();
        if now >= deadline {
            undecided.push((key, search));
            continue;
        }
        let mut search =
            search.unwrap_or_else(|| Search::new(Problem::new(history, key, &calls(history, key))));
        let share = (deadline - now) / u32::try_from(shares).unwrap_or(u32::MAX);
        match search.run(now + share) {
            Some(true) => {}
            Some(false) => violations.push(key),
            None => open.push_back((key, Some(search))),
        }
        shares = if shares == 1 { open.len().max(1) } else { shares - 1 };
    }

    if !violations.is_empty() {
        let deadline = Instant::now() + EXPLAIN_MAX;
        return Verdict::Illegal(
            violations.into_iter().map(|key| explain(history, key, deadline)).collect(),
        );
    }
    let undecided = undecided.into_iter().map(|(key, search)| Undecided {
        key: history.key_name(key).to_owned(),
        operations: history.entries_of(key).len(),
        placed: search.map_or(0, |search| search.longest().len()),
    });
    let undecided: Vec<_> = undecided.collect();
    if undecided.is_empty() { Verdict::Linearizable } else { Verdict::Unknown(undecided) }
}

/// The longest search for the operations to blame.
const EXPLAIN_MAX: Duration = Duration::from_secs(10);

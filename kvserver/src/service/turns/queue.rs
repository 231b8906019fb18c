//! The requests that wait for a turn, in the order of their arrival.
//!
//! A request waits for as long as the turns before it do useful work. A turn is *wasted* if a limit ends its command.
//! A request that would wait too long behind wasted turns is refused before the log. So no backlog of endless scripts
//! outlasts the clients that caused it.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::{Duration, Instant};

/// A request does not get its turn after it has waited this long behind wasted turns.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A request stays in the queue only if the next turn is likely to end within this time of its arrival.
const REFUSAL_DEADLINE: Duration = Duration::from_millis(1500);

/// A turn holds the other groups up for this long. It may take minutes.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(5);

/// The most requests that wait.
const WAITING_MAX: usize = 200;

/// The turns that are under way, and the requests that wait for one. This type reads no clock, and
/// takes no lock.
pub(super) struct Queue<R> {
    /// When the present turn of each group began.
    running: BTreeMap<u64, Instant>,
    /// Oldest first.
    waiting: VecDeque<Waiting<R>>,
}

struct Waiting<R> {
    request: R,
    group: u64,
    since: Instant,
}

/// A request that has a turn. The caller executes it, and then calls [`Queue::end`].
#[derive(Debug, PartialEq)]
pub(super) struct Begun<R> {
    pub(super) group: u64,
    pub(super) request: R,
}

/// What a change of the queue decides.
#[derive(Debug, PartialEq)]
pub(super) struct Handover<R> {
    pub(super) begun: Option<Begun<R>>,
    pub(super) refused: Vec<R>,
}

impl<R> Default for Queue<R> {
    fn default() -> Self {
        Self { running: BTreeMap::new(), waiting: VecDeque::new() }
    }
}

impl<R> Queue<R> {
    /// Takes a request that asks for a turn of `group`.
    pub(super) fn arrive(&mut self, request: R, group: u64, now: Instant) -> Handover<R> {
        let mut refused = Vec::new();
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(Waiting { request, group, since: now });
        } else {
            refused.push(request);
        }
        Handover { begun: self.begin_next(now), refused }
    }

    /// Ends the turn of `group`, and gives one to the oldest request that may still have it.
    pub(super) fn end(&mut self, group: u64, is_wasted: bool, now: Instant) -> Handover<R> {
        let took = now - self.running.remove(&group).expect("a turn ends once");
        if !is_wasted {
            self.waiting.iter_mut().for_each(|waiting| waiting.since = now);
            return Handover { begun: self.begin_next(now), refused: Vec::new() };
        }

        let busy_groups: Vec<u64> = self.running.keys().copied().collect();
        let mut refused = self.take_older_than(WAIT_MAX, &busy_groups, now);
        let begun = self.begin_next(now);

        // The others can be refused only when the next turn ends, which may take as long as this one.
        let age_max = REFUSAL_DEADLINE.saturating_sub(took);
        refused.extend(self.take_older_than(age_max, &busy_groups, now));
        Handover { begun, refused }
    }

    /// Gives a turn to the oldest request whose group has none, unless another group's turn holds it up.
    pub(super) fn begin_next(&mut self, now: Instant) -> Option<Begun<R>> {
        if self.running.values().any(|began| now < *began + EXCLUSIVE_FOR) {
            return None;
        }
        let next = self.waiting.iter().position(|it| !self.running.contains_key(&it.group))?;
        let Waiting { request, group, .. } = self.waiting.remove(next)?;
        self.running.insert(group, now);
        Some(Begun { group, request })
    }

    /// Takes the requests that have waited for longer than `age`. Those of the `busy_groups` wait for another turn.
    fn take_older_than(&mut self, age: Duration, busy_groups: &[u64], now: Instant) -> Vec<R> {
        let is_old = |it: &Waiting<R>| now - it.since > age && !busy_groups.contains(&it.group);
        let (old, others): (VecDeque<_>, _) =
            mem::take(&mut self.waiting).into_iter().partition(is_old);
        self.waiting = others;
        old.into_iter().map(|it| it.request).collect()
    }
}

#[cfg(test)]
mod tests;

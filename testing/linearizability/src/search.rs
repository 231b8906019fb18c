//! The search for a linearization of the operations of one key.
//!
//! The search builds a linear order by *placing* one operation after another. A *configuration* is the set of
//! operations placed so far, together with the key's resulting value (the *state*). An operation may be placed next if
//! it was called before every unplaced operation returned. The depth-first search succeeds when all operations that
//! returned are placed, and backtracks when no operation can be next.
//!
//! Six rules prune it:
//! 1. An operation that may be next and changes nothing is placed at once, without alternatives.
//!    These are a get that returned the current state, an empty append, and an invisible write (one
//!    that no get can have seen) while the state is [`State::UNOBSERVED`]. Any linearization that
//!    places such an operation later stays valid if it is moved to the front. For the invisible
//!    write: at its later position it led to an unobserved state, so no get followed before the
//!    next put.
//! 2. A state that is a prefix of no unplaced get's value counts as unobserved too.
//! 3. Of equal writes that may be next, only the one that returns first is tried. A linearization
//!    that begins with another of them stays valid if the two are swapped.
//! 4. Of the invisible writes, only one is tried. After it the state is unobserved, and the others
//!    follow by rule 1.
//! 5. A get is *bound* once all puts that its value may begin with are placed. From then on the
//!    state must be a prefix of its value. Otherwise the configuration is a dead end.
//! 6. A write that must have taken effect in one particular state (`only_in`) is tried in no other.

use std::collections::HashSet;
use std::time::Instant;

use crate::fenwick::FenwickTree;
use crate::invocation::{Event, Span, Step};
use crate::prefixes::State;
use crate::problem::Problem;

/// The head of the linked list of events.
const HEAD: usize = 0;
/// How many configurations are cached at most. Beyond that, the search may visit some twice.
const SEEN_MAX: usize = 1 << 23;
/// How many configurations are visited between two checks of the deadline.
const STEPS_PER_CLOCK_READ: usize = 64;

/// The search for one key, which can be interrupted.
pub(crate) struct Search<'a> {
    problem: Problem<'a>,
    /// The events of the unplaced operations, as a doubly linked list.
    next: Vec<usize>,
    prev: Vec<usize>,
    state: State,
    /// Identifies the set of placed operations, as the XOR of their hashes (see `mark`). With 128 bits, the chance of a
    /// collision is negligible.
    done: u128,
    /// How many operations that returned are still unplaced.
    left: usize,
    /// The gets that are not placed yet, indexed by their position in the order of their returned values. `bound` holds
    /// those among them that are bound, as rule 5 at the top of this file defines it.
    gets: FenwickTree,
    bound: FenwickTree,
    /// For each get, the number of unplaced puts that could have written the beginning of the get's value.
    sources: Vec<usize>,
    taken: Vec<Taken>,
    choices: Vec<Choice>,
    seen: HashSet<(u128, State)>,
    /// The longest partial linearization so far.
    longest: Vec<usize>,
}

/// A placed operation, and the state before it.
struct Taken {
    call: usize,
    state: State,
}

/// A configuration on the search's stack, and the operations that may be next in it.
struct Choice {
    state: State,
    /// The length of `taken` when the configuration was reached.
    depth: usize,
    calls: Vec<usize>,
    tried: usize,
}

/// A write that may be placed next. Candidates are sorted by their fields, in the order of declaration, and tried in
/// that order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    priority: u8,
    return_at: usize,
    /// Candidates with the same number are interchangeable, so only one of them is tried (rules 3 and 4).
    group: usize,
    call: usize,
}

impl<'a> Search<'a> {
    pub(crate) fn new(mut problem: Problem<'a>) -> Self {
        let places = problem.events.len() + 1;
        let mut gets = FenwickTree::new(problem.ranks.len());
        let mut bound = FenwickTree::new(problem.ranks.len());
        for (slot, &count) in problem.sources.counts[..problem.ranks.len()].iter().enumerate() {
            gets.add(slot);
            if count == 0 {
                bound.add(slot);
            }
        }
        Self {
            next: (1..=places).collect(),
            prev: (0..places).map(|place| place.saturating_sub(1)).collect(),
            state: problem.texts.empty(),
            done: 0,
            left: problem.spans.iter().filter(|span| span.return_at != Span::NEVER).count(),
            gets,
            bound,
            sources: problem.sources.counts.clone(),
            taken: Vec::new(),
            choices: Vec::new(),
            seen: HashSet::new(),
            longest: Vec::new(),
            problem,
        }
    }

    /// Returns whether there is a linearization, or `None` if `deadline` passes first. The next
    /// call continues the search.
    pub(crate) fn run(&mut self, deadline: Instant) -> Option<bool> {
        if self.problem.has_unwritten_value {
            return Some(false);
        }
        for round in 0usize.. {
            if round.is_multiple_of(STEPS_PER_CLOCK_READ) && Instant::now() >= deadline {
                self.note_longest();
                return None;
            }
            // Skip `choose` in the very first iteration, because no candidates have been collected yet.
            let has_begun = round > 0 || !self.choices.is_empty();
            if has_begun && !self.choose() {
                return Some(false);
            }
            self.take_forced_calls();
            if self.left == 0 {
                self.note_longest();
                return Some(true);
            }
            let is_new = self.seen.len() >= SEEN_MAX || self.seen.insert((self.done, self.state));
            let calls = if is_new { self.candidates() } else { Vec::new() };
            self.choices.push(Choice {
                state: self.state,
                depth: self.taken.len(),
                calls,
                tried: 0,
            });
        }
        unreachable!("the loop ends by itself")
    }

    /// The longest partial linearization so far, as indexes into the history.
    pub(crate) fn longest(&self) -> Vec<usize> {
        self.longest.iter().map(|&call| self.problem.calls[call].index).collect()
    }

    /// Places the next untried candidate, backtracking as far as necessary. Returns false if none
    /// is left.
    fn choose(&mut self) -> bool {
        while let Some(choice) = self.choices.last_mut() {
            let Some(&call) = choice.calls.get(choice.tried) else {
                self.note_longest();
                self.choices.pop();
                continue;
            };
            choice.tried += 1;
            let Choice { depth, state, .. } = *choice;
            self.note_longest_beyond(depth);
            self.undo_to(depth);
            self.state = state;
            self.take(call);
            if self.is_viable() {
                return true;
            }
        }
        false
    }

    /// Places all operations that need no alternative (rules 1 and 2).
    fn take_forced_calls(&mut self) {
        loop {
            if self.state != State::UNOBSERVED && self.count_of(&self.gets) == 0 {
                self.state = State::UNOBSERVED;
            }
            let state = self.state;
            let before = self.taken.len();
            let mut place = HEAD;
            while let Some((next, call)) = self.call_after(place) {
                let harmless = match self.problem.steps[call] {
                    Step::Get { state: found, .. } => found == state,
                    Step::Write { class } => {
                        let class = &self.problem.classes[class];
                        class.is_no_op() || state == State::UNOBSERVED && !class.visible
                    }
                };
                if harmless {
                    self.take(call);
                } else {
                    place = next;
                }
            }
            if self.taken.len() == before {
                return;
            }
        }
    }

    /// The writes that may be next, the most promising first. Rules 3, 4 and 6.
    fn candidates(&mut self) -> Vec<usize> {
        let mut found: Vec<Candidate> = Vec::new();
        let mut place = HEAD;
        while let Some((next, call)) = self.call_after(place) {
            place = next;
            let Step::Write { class: number } = self.problem.steps[call] else { continue };
            let class = &self.problem.classes[number];
            if class.only_in.is_some_and(|state| state != self.state) {
                continue;
            }
            let after = if class.visible && !class.is_put {
                self.problem.texts.append(self.state, class.text)
            } else {
                State::UNOBSERVED
            };
            let class = &self.problem.classes[number];
            // Try the most promising writes first: appends after which the state is still a prefix of a returned value,
            // then puts, then writes that no get has seen. Last come appends that some get has seen, but that do not
            // fit here. That get probably needs them at another position.
            let (priority, group) = match (class.visible, class.is_put) {
                (false, _) => (2, usize::MAX),
                (true, true) => (1, number),
                (true, false) if after == State::UNOBSERVED => (3, number),
                (true, false) => (0, number),
            };
            let return_at = self.problem.spans[call].return_at;
            let candidate = Candidate { priority, return_at, group, call };
            match found.iter_mut().find(|other| other.group == group) {
                Some(other) if other.return_at <= return_at => {}
                Some(other) => *other = candidate,
                None => found.push(candidate),
            }
        }
        found.sort_unstable();
        found.into_iter().map(|candidate| candidate.call).collect()
    }

    /// Whether the state is a prefix of every bound get's value (rule 5).
    fn is_viable(&self) -> bool {
        self.count_of(&self.bound) == self.bound.total()
    }

    /// How many of `gets` returned a value that has the current state as a prefix.
    fn count_of(&self, gets: &FenwickTree) -> usize {
        gets.within(self.problem.texts.extensions(self.state, &self.problem.ranks))
    }

    /// Looks at the event that follows position `place` in the list of unplaced events. If it is a call, returns its
    /// position and its operation. Returns `None` at a return event, because an operation that is called after that
    /// return cannot be placed next.
    fn call_after(&self, place: usize) -> Option<(usize, usize)> {
        let next = self.next[place];
        match self.problem.events.get(next - 1) {
            Some(&Event::Call(call)) => Some((next, call)),
            Some(Event::Return(_)) | None => None,
        }
    }

    fn take(&mut self, call: usize) {
        self.taken.push(Taken { call, state: self.state });
        self.done ^= mark(call);
        self.unlink(call);
        if self.problem.spans[call].return_at != Span::NEVER {
            self.left -= 1;
        }
        match self.problem.steps[call] {
            Step::Get { slot, .. } => {
                self.gets.remove(slot);
                if self.sources[slot] == 0 {
                    self.bound.remove(slot);
                }
            }
            Step::Write { class } => self.write(call, class),
        }
    }

    fn write(&mut self, call: usize, class: usize) {
        let class = &self.problem.classes[class];
        if class.is_no_op() {
            return;
        }
        let texts = &mut self.problem.texts;
        let before = if class.is_put { texts.empty() } else { self.state };
        self.state =
            if class.visible { texts.append(before, class.text) } else { State::UNOBSERVED };
        for &slot in &self.problem.sources.slots_by_put[call] {
            self.sources[slot] -= 1;
            if self.sources[slot] == 0 && self.gets.within(slot..slot + 1) == 1 {
                self.bound.add(slot);
            }
        }
    }

    fn undo_to(&mut self, depth: usize) {
        while self.taken.len() > depth {
            let Taken { call, state } = self.taken.pop().expect("there are more than `depth`");
            self.state = state;
            self.done ^= mark(call);
            self.link(call);
            if self.problem.spans[call].return_at != Span::NEVER {
                self.left += 1;
            }
            if let Step::Get { slot, .. } = self.problem.steps[call] {
                self.gets.add(slot);
                if self.sources[slot] == 0 {
                    self.bound.add(slot);
                }
            }
            for &slot in &self.problem.sources.slots_by_put[call] {
                if self.sources[slot] == 0 && self.gets.within(slot..slot + 1) == 1 {
                    self.bound.remove(slot);
                }
                self.sources[slot] += 1;
            }
        }
    }

    /// Takes a call and its return out of the list.
    fn unlink(&mut self, call: usize) {
        let Span { call_at, return_at } = self.problem.spans[call];
        for place in [call_at, return_at].into_iter().filter(|&place| place != Span::NEVER) {
            let prev = self.prev[place];
            let next = self.next[place];
            self.next[prev] = next;
            if let Some(prev_of_next) = self.prev.get_mut(next) {
                *prev_of_next = prev;
            }
        }
    }

    /// Undoes the latest [`unlink`](Self::unlink) that is not undone.
    fn link(&mut self, call: usize) {
        let Span { call_at, return_at } = self.problem.spans[call];
        for place in [return_at, call_at].into_iter().filter(|&place| place != Span::NEVER) {
            let prev = self.prev[place];
            let next = self.next[place];
            self.next[prev] = place;
            if let Some(prev_of_next) = self.prev.get_mut(next) {
                *prev_of_next = place;
            }
        }
    }

    fn note_longest(&mut self) {
        self.note_longest_beyond(0);
    }

    /// Saves the current order as the longest partial linearization, if it is longer than both the saved one and
    /// `depth`.
    fn note_longest_beyond(&mut self, depth: usize) {
        if self.taken.len() > depth.max(self.longest.len()) {
            self.longest.clear();
            self.longest.extend(self.taken.iter().map(|taken| taken.call));
        }
    }
}

/// A pseudo-random 128-bit hash of an operation's index. A set of operations is identified by the XOR of these hashes.
fn mark(call: usize) -> u128 {
    // Consecutive seeds make the generator return correlated numbers. So derive a random seed from the index first.
    let seed = fastrand::Rng::with_seed(call as u64).u64(..);
    fastrand::Rng::with_seed(seed).u128(..)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::history::{Action, History, Operation};
    use crate::invocation::calls;

    const APPENDS: u64 = 2000;

    /// Sequential appends of one letter each, and then a get that returns `found` letters.
    fn history(found: usize) -> History {
        let operation = |action, called| Operation {
            client: 0,
            key: "k".to_owned(),
            action,
            called: Duration::from_millis(called),
            returned: Some(Duration::from_millis(called)),
        };
        let appends = (0..APPENDS).map(|at| operation(Action::Append("z".to_owned()), at));
        let get = operation(Action::Get { found: "z".repeat(found) }, APPENDS);
        appends.chain([get]).collect()
    }

    #[test]
    fn an_interrupted_search_continues_where_it_stopped() {
        for (found, expected) in [(2000, true), (1999, false)] {
            let history = history(found);
            let mut search = Search::new(Problem::new(&history, 0, &calls(&history, 0)));
            let mut interruptions = 0;
            let mut longest = 0;
            let verdict = loop {
                if let Some(verdict) = search.run(Instant::now() + Duration::from_micros(1)) {
                    break verdict;
                }
                interruptions += 1;
                assert!(longest <= search.longest().len(), "the search lost progress");
                longest = search.longest().len();
            };
            assert_eq!(verdict, expected);
            assert!(interruptions > 3, "{interruptions}");
            assert!(longest > 100, "{longest}");
        }
    }
}

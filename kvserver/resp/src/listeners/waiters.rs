//! The rules by which a node wakes its blocked commands (*waiters*). They use no clock, lock or socket.
//!
//! The waiters for the same data form a *line*, the oldest first. After each entry that writes their key, as many of
//! them are *called* to make an attempt as the key has elements. So pushing one element causes one write for each node
//! that has waiters, however many waiters there are.
//!
//! No wake-up is lost, because of this invariant: if a line's key has data, then its first waiter is awake or has been
//! called, or this node has yet to learn of a write to the key. These rules maintain it:
//! - A node that receives no entries learns of the writes from another replica's change feed, and calls the first
//!   waiter.
//! - A pop sleeps if the store has no space to record a lease on the popped elements. When space
//!   becomes available, that counts as a write to all keys of the pop.
//! - A waiter joins its lines before its first attempt, so it is called for every write that the attempt misses.
//! - A waiter that is called during an attempt makes another attempt before it sleeps.
//! - A waiter that leaves while it is awake or called passes the call on to the next waiter.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::sync::Arc;

use oarlock_keyspace::commands::{Attempt, AwaitedKey, WaitingCall};

/// A reference-counted guard that a waiter keeps until it has made its attempt. The creator of the
/// guard waits for all clones to be dropped, and so learns that the woken waiters have made their
/// attempts. Dropping it must not block.
pub(crate) type Hold = Arc<dyn Debug + Send + Sync>;

/// Identifies a waiter. An older waiter has a lower id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct WaiterId(u64);

/// The waiters of one node. Each has a wake-up handle (*bell*) of type `B`, which is passed to the caller's `ring`
/// function to wake it.
#[derive(Debug)]
pub(super) struct Waiters<B> {
    /// The queues by the position of their key. Several keys may have the same position.
    lines: BTreeMap<u64, Vec<Line>>,
    by_id: HashMap<WaiterId, Waiter<B>>,
    last_id: u64,
}

#[derive(Debug)]
struct Line {
    key: AwaitedKey,
    /// The waiters, oldest first. A stream reader also has the entry id after which it reads, if it has given one.
    waiters: BTreeMap<WaiterId, Option<u128>>,
    /// The number of elements that the key had after its last write. It is only a hint, by which a
    /// new waiter decides whether to pop at once or to check for data with a read first.
    supply: usize,
}

/// The data that a written key has for the waiters of one line.
#[derive(Clone, Copy)]
pub(super) struct Supply {
    pub(super) elements: usize,
    /// For a stream, an upper bound on its entry ids.
    pub(super) last_id: Option<u128>,
}

#[derive(Debug)]
struct Waiter<B> {
    bell: B,
    /// The position of the key of each of its lines.
    positions: Vec<u64>,
    takes: usize,
    is_asleep: bool,
    /// The attempt that the waiter has been called to make, but has not started yet.
    call: Option<Attempt>,
    /// Whether the waiter makes its current attempt because it was called, that is, woken for a
    /// write to its key. It may then pop even if it is not first in line.
    has_turn: bool,
    holds: Vec<Hold>,
}

impl<B> Default for Waiters<B> {
    fn default() -> Self {
        Self { lines: BTreeMap::new(), by_id: HashMap::new(), last_id: 0 }
    }
}

/// The transitions of a single waiter. Each method panics if the waiter has left.
impl<B> Waiters<B> {
    /// Adds a waiter, initially awake, and returns its first attempt.
    ///
    /// `expects_data` means that the client's previous call did not have to wait. The key then
    /// probably has data, so the waiter may pop at once. A *probe*, the read that first checks for
    /// data, would only add latency.
    pub(super) fn join(
        &mut self,
        call: &WaitingCall,
        expects_data: bool,
        bell: B,
    ) -> (WaiterId, Attempt) {
        self.last_id += 1;
        let id = WaiterId(self.last_id);
        let mut positions = Vec::new();
        let mut has_plenty = false;
        let mut is_behind_sleeper = false;
        for key in call.keys() {
            let position = key.position();
            let after_id = key.after_id();
            let line = line_of(self.lines.entry(position).or_default(), key);
            let last = line.waiters.keys().next_back().and_then(|last| self.by_id.get(last));
            is_behind_sleeper |= last.is_some_and(|last| last.is_asleep);
            has_plenty |= line.key.is_supply_exact() && line.supply > line.waiters.len();
            // A call may name a key twice.
            line.waiters.entry(id).and_modify(|it| *it = after_id.min(*it)).or_insert(after_id);
            positions.push(position);
        }

        let takes = call.takes();
        let waiter = Waiter {
            bell,
            positions,
            takes,
            is_asleep: false,
            call: None,
            has_turn: false,
            holds: Vec::new(),
        };
        self.by_id.insert(id, waiter);
        let skips_probe = takes > 0 && (has_plenty || (expects_data && !is_behind_sleeper));
        (id, if skips_probe { Attempt::Take } else { Attempt::Probe })
    }

    /// Handles an attempt that found nothing. Returns the waiter's next attempt, or `None` if it goes to sleep.
    pub(super) fn on_nothing(&mut self, id: WaiterId) -> Option<Attempt> {
        let waiter = self.waiter(id);
        // If a write has called the waiter while this attempt was in flight, the waiter must try
        // again. But the attempt has probably seen that write already. So retry with a probe, which
        // is a cheap read, instead of a pop, which needs a log entry.
        waiter.call = waiter.call.map(|_| Attempt::Probe);
        waiter.is_asleep = true;
        self.take_call(id)
    }

    /// Handles the result of a probe (a read-only check) that found data. Returns the waiter's next
    /// attempt, or `None` if the waiter goes to sleep because older waiters have priority.
    pub(super) fn on_ready(&mut self, id: WaiterId) -> Option<Attempt> {
        let is_first = self.lines_of(id).any(|line| line.waiters.keys().next() == Some(&id));
        let waiter = self.waiter(id);
        if is_first || waiter.has_turn || waiter.call.is_some() {
            waiter.call = Some(Attempt::Take);
        }
        waiter.is_asleep = true;
        self.take_call(id)
    }

    /// Wakes a sleeping waiter if it has been called, and returns the attempt that it must make.
    pub(super) fn take_call(&mut self, id: WaiterId) -> Option<Attempt> {
        let waiter = self.waiter(id);
        let Some(attempt) = waiter.call.take() else {
            waiter.holds.clear();
            return None;
        };
        waiter.is_asleep = false;
        waiter.has_turn = true;
        Some(attempt)
    }

    /// Removes a waiter. `has_taken` says whether it got data or gave up.
    pub(super) fn leave(&mut self, id: WaiterId, has_taken: bool, mut ring: impl FnMut(&B)) {
        let waiter = self.by_id.remove(&id).expect("a waiter leaves once");
        // A waiter that leaves must make sure that the next one in line is woken. After a
        // successful pop that happens by itself, because the pop is a write to the key. We can rely
        // on this only if the waiter had a single key, and that key is not a stream.
        let has_written_key = has_taken && waiter.positions.len() == 1;

        for position in waiter.positions {
            let Some(lines) = self.lines.get_mut(&position) else { continue };
            for line in lines.iter_mut() {
                let has_popped = has_written_key && line.key.is_supply_exact();
                let is_relied_on = waiter.call.is_some() || !(waiter.is_asleep || has_popped);
                if line.waiters.remove(&id).is_some()
                    && is_relied_on
                    && waiter.takes > 0
                    && let Some(next) =
                        line.waiters.keys().next().and_then(|id| self.by_id.get_mut(id))
                {
                    next.call(Attempt::Probe, &mut ring);
                }
            }
            lines.retain(|line| !line.waiters.is_empty());
            if lines.is_empty() {
                self.lines.remove(&position);
            }
        }
    }

    fn waiter(&mut self, id: WaiterId) -> &mut Waiter<B> {
        self.by_id.get_mut(&id).expect("the waiter has not left")
    }

    fn lines_of(&self, id: WaiterId) -> impl Iterator<Item = &Line> {
        let lines = self.by_id[&id].positions.iter().flat_map(|position| &self.lines[position]);
        lines.filter(move |line| line.waiters.contains_key(&id))
    }
}

/// The operations of the node on all waiters.
impl<B> Waiters<B> {
    /// Whether there is no waiter.
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The positions of all keys that have waiters.
    pub(super) fn positions(&self) -> Vec<u64> {
        self.lines.keys().copied().collect()
    }

    pub(super) fn has_line_at(&self, position: u64) -> bool {
        self.lines.contains_key(&position)
    }

    /// Gives a clone of the guard `hold` to each waiter for the key at `position` that is awake or
    /// about to be woken. Returns the number of sleeping waiters that would pop if the key got
    /// another element.
    pub(super) fn hold(&mut self, position: u64, hold: &Hold) -> usize {
        /// A waiter that has accumulated this many holds is considered stuck. It gets no more, so
        /// that the creators of later holds do not wait for it.
        const HOLDS_MAX: usize = 64;

        let mut sleepers = 0;
        for id in self.lines.get(&position).into_iter().flatten().flat_map(|it| it.waiters.keys()) {
            let waiter = self.by_id.get_mut(id).expect("a waiter leaves all its lines");
            if waiter.is_asleep && waiter.call.is_none() {
                sleepers += usize::from(waiter.takes > 0);
            } else if waiter.holds.len() < HOLDS_MAX {
                waiter.holds.push(Arc::clone(hold));
            }
        }
        sleepers
    }

    /// The number of keys for which a line meets `condition`.
    pub(super) fn count_keys(&self, condition: impl Fn(&AwaitedKey) -> bool) -> usize {
        self.lines.values().filter(|lines| lines.iter().any(|line| condition(&line.key))).count()
    }

    /// Handles a write to the key at `position`: calls as many of its waiters as there are elements for. `supply`
    /// counts those elements.
    pub(super) fn on_write(
        &mut self,
        position: u64,
        supply: impl Fn(&AwaitedKey) -> Supply,
        mut ring: impl FnMut(&B),
    ) {
        for line in self.lines.get_mut(&position).into_iter().flatten() {
            let supply = supply(&line.key);
            line.supply = supply.elements;
            let attempt = if line.key.is_supply_exact() { Attempt::Take } else { Attempt::Probe };
            line.call(supply, attempt, &mut self.by_id, &mut ring);
        }
    }

    /// Handles a write to the key at `position` that this node has learned of from a change feed,
    /// so that it cannot count the key's elements. Wakes only the first waiter, which checks for
    /// data with a read. If that waiter pops data, the next one is woken.
    pub(super) fn on_remote_write(&mut self, position: u64, mut ring: impl FnMut(&B)) {
        for line in self.lines.get_mut(&position).into_iter().flatten() {
            line.supply = 0;
            line.call(
                Supply { elements: 1, last_id: None },
                Attempt::Probe,
                &mut self.by_id,
                &mut ring,
            );
        }
    }

    /// Calls every waiter for a probe, because the node may have missed writes.
    pub(super) fn call_all(&mut self, mut ring: impl FnMut(&B)) {
        // Reset each line's remembered element count. If a stale count said that an empty key has
        // data, each new waiter would start with a needless pop, which is a write, instead of a
        // read-only probe.
        self.lines.values_mut().flatten().for_each(|line| line.supply = 0);

        let mut waiters: Vec<_> = self.by_id.iter_mut().collect();
        waiters.sort_unstable_by_key(|(id, _)| **id);
        for (_, waiter) in waiters {
            waiter.call(Attempt::Probe, &mut ring);
        }
    }
}

impl Line {
    /// Calls the oldest waiters, until they would consume all available elements.
    fn call<B>(
        &self,
        Supply { mut elements, last_id }: Supply,
        attempt: Attempt,
        by_id: &mut HashMap<WaiterId, Waiter<B>>,
        ring: &mut impl FnMut(&B),
    ) {
        for (id, after_id) in &self.waiters {
            if elements == 0 {
                break;
            }
            if after_id.zip(last_id).is_some_and(|(after, last)| last <= after) {
                continue;
            }
            let waiter = by_id.get_mut(id).expect("a waiter leaves all its lines");
            waiter.call(attempt, ring);
            elements = elements.saturating_sub(waiter.takes);
        }
    }
}

impl<B> Waiter<B> {
    fn call(&mut self, attempt: Attempt, ring: &mut impl FnMut(&B)) {
        if self.call.is_none() {
            self.call = Some(attempt);
            if self.is_asleep {
                ring(&self.bell);
            }
        }
    }
}

/// The line of `key` among `lines`, which is added if it is missing.
fn line_of(lines: &mut Vec<Line>, key: AwaitedKey) -> &mut Line {
    let at = lines.iter().position(|line| line.key == key).unwrap_or_else(|| {
        lines.push(Line { key, waiters: BTreeMap::new(), supply: 0 });
        lines.len() - 1
    });
    &mut lines[at]
}

#[cfg(test)]
mod tests;

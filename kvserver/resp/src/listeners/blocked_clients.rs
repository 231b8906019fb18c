//! The rules by which a node wakes its blocked clients. They use no clock, lock or socket.
//!
//! The blocked clients for the same data form a *line*, the oldest first. After each entry that writes their key, as many of
//! them are *called* to make an attempt as the key has elements. So pushing one element causes one write for each node
//! that has blocked clients, however many blocked clients there are.
//!
//! No wake-up is lost, because of this invariant: if a line's key has data, then its first blocked client is awake or has been
//! called, or this node has yet to learn of a write to the key. These rules maintain it:
//! - A node that receives no entries learns of the writes from another replica's change feed, and calls the first
//!   blocked client.
//! - A pop sleeps if the store has no space to record a lease on the popped elements. When space
//!   becomes available, that counts as a write to all keys of the pop.
//! - A blocked client joins its lines before its first attempt, so it is called for every write that the attempt misses.
//! - A blocked client that is called during an attempt makes another attempt before it sleeps.
//! - A blocked client that leaves while it is awake or called passes the call on to the next blocked client.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::sync::Arc;

use oarlock_keyspace::commands::{Attempt, AwaitedKey, WaitingCall};

/// A reference-counted guard that a blocked client keeps until it has made its attempt. The creator of the
/// guard waits for all clones to be dropped, and so learns that the woken blocked clients have made their
/// attempts. Dropping it must not block.
pub(crate) type Hold = Arc<dyn Debug + Send + Sync>;

/// Identifies a blocked client. An older blocked client has a lower id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockedClientId(u64);

/// The blocked clients of one node. Each has a wake-up handle (*bell*) of type `B`, which is passed to the caller's `ring`
/// function to wake it.
#[derive(Debug)]
pub(super) struct BlockedClients<B> {
    /// The queues by the position of their key. Several keys may have the same position.
    lines: BTreeMap<u64, Vec<Line>>,
    by_id: HashMap<BlockedClientId, BlockedClient<B>>,
    last_id: u64,
}

#[derive(Debug)]
struct Line {
    key: AwaitedKey,
    /// The blocked clients, oldest first. A stream reader also has the entry id after which it reads, if it has given one.
    blocked_clients: BTreeMap<BlockedClientId, Option<u128>>,
    /// The number of elements that the key had after its last write. It is only a hint, by which a
    /// new blocked client decides whether to pop at once or to check for data with a read first.
    supply: usize,
}

/// The data that a written key has for the blocked clients of one line.
#[derive(Clone, Copy)]
pub(super) struct Supply {
    pub(super) elements: usize,
    /// For a stream, an upper bound on its entry ids.
    pub(super) last_id: Option<u128>,
}

#[derive(Debug)]
struct BlockedClient<B> {
    bell: B,
    /// The position of the key of each of its lines.
    positions: Vec<u64>,
    takes: usize,
    is_asleep: bool,
    /// The attempt that the blocked client has been called to make, but has not started yet.
    call: Option<Attempt>,
    /// Whether the blocked client makes its current attempt because it was called, that is, woken for a
    /// write to its key. It may then pop even if it is not first in line.
    has_turn: bool,
    holds: Vec<Hold>,
}

impl<B> Default for BlockedClients<B> {
    fn default() -> Self {
        Self { lines: BTreeMap::new(), by_id: HashMap::new(), last_id: 0 }
    }
}

/// The transitions of a single blocked client. Each method panics if the blocked client has left.
impl<B> BlockedClients<B> {
    /// Adds a blocked client, initially awake, and returns its first attempt.
    ///
    /// `expects_data` means that the client's previous call did not have to wait. The key then
    /// probably has data, so the blocked client may pop at once. A *probe*, the read that first checks for
    /// data, would only add latency.
    pub(super) fn join(
        &mut self,
        call: &WaitingCall,
        expects_data: bool,
        bell: B,
    ) -> (BlockedClientId, Attempt) {
        self.last_id += 1;
        let id = BlockedClientId(self.last_id);
        let mut positions = Vec::new();
        let mut has_plenty = false;
        let mut is_behind_sleeper = false;
        for key in call.keys() {
            let position = key.position();
            let after_id = key.after_id();
            let line = line_of(self.lines.entry(position).or_default(), key);
            let last =
                line.blocked_clients.keys().next_back().and_then(|last| self.by_id.get(last));
            is_behind_sleeper |= last.is_some_and(|last| last.is_asleep);
            has_plenty |= line.key.is_supply_exact() && line.supply > line.blocked_clients.len();
            // A call may name a key twice.
            line.blocked_clients
                .entry(id)
                .and_modify(|it| *it = after_id.min(*it))
                .or_insert(after_id);
            positions.push(position);
        }

        let takes = call.takes();
        let blocked = BlockedClient {
            bell,
            positions,
            takes,
            is_asleep: false,
            call: None,
            has_turn: false,
            holds: Vec::new(),
        };
        self.by_id.insert(id, blocked);
        let skips_probe = takes > 0 && (has_plenty || (expects_data && !is_behind_sleeper));
        (id, if skips_probe { Attempt::Take } else { Attempt::Probe })
    }

    /// Handles an attempt that found nothing. Returns the blocked client's next attempt, or `None` if it goes to sleep.
    pub(super) fn on_nothing(&mut self, id: BlockedClientId) -> Option<Attempt> {
        let blocked = self.blocked(id);
        // If a write has called the blocked client while this attempt was in flight, the blocked client must try
        // again. But the attempt has probably seen that write already. So retry with a probe, which
        // is a cheap read, instead of a pop, which needs a log entry.
        blocked.call = blocked.call.map(|_| Attempt::Probe);
        blocked.is_asleep = true;
        self.take_call(id)
    }

    /// Handles the result of a probe (a read-only check) that found data. Returns the blocked client's next
    /// attempt, or `None` if the blocked client goes to sleep because older blocked clients have priority.
    pub(super) fn on_ready(&mut self, id: BlockedClientId) -> Option<Attempt> {
        let is_first =
            self.lines_of(id).any(|line| line.blocked_clients.keys().next() == Some(&id));
        let blocked = self.blocked(id);
        if is_first || blocked.has_turn || blocked.call.is_some() {
            blocked.call = Some(Attempt::Take);
        }
        blocked.is_asleep = true;
        self.take_call(id)
    }

    /// Wakes a sleeping blocked client if it has been called, and returns the attempt that it must make.
    pub(super) fn take_call(&mut self, id: BlockedClientId) -> Option<Attempt> {
        let blocked = self.blocked(id);
        let Some(attempt) = blocked.call.take() else {
            blocked.holds.clear();
            return None;
        };
        blocked.is_asleep = false;
        blocked.has_turn = true;
        Some(attempt)
    }

    /// Removes a blocked client. `has_taken` says whether it got data or gave up.
    pub(super) fn leave(&mut self, id: BlockedClientId, has_taken: bool, mut ring: impl FnMut(&B)) {
        let blocked = self.by_id.remove(&id).expect("a blocked client leaves once");
        // A blocked client that leaves must make sure that the next one in line is woken. After a
        // successful pop that happens by itself, because the pop is a write to the key. We can rely
        // on this only if the blocked client had a single key, and that key is not a stream.
        let has_written_key = has_taken && blocked.positions.len() == 1;

        for position in blocked.positions {
            let Some(lines) = self.lines.get_mut(&position) else { continue };
            for line in lines.iter_mut() {
                let has_popped = has_written_key && line.key.is_supply_exact();
                let is_relied_on = blocked.call.is_some() || !(blocked.is_asleep || has_popped);
                if line.blocked_clients.remove(&id).is_some()
                    && is_relied_on
                    && blocked.takes > 0
                    && let Some(next) =
                        line.blocked_clients.keys().next().and_then(|id| self.by_id.get_mut(id))
                {
                    next.call(Attempt::Probe, &mut ring);
                }
            }
            lines.retain(|line| !line.blocked_clients.is_empty());
            if lines.is_empty() {
                self.lines.remove(&position);
            }
        }
    }

    fn blocked(&mut self, id: BlockedClientId) -> &mut BlockedClient<B> {
        self.by_id.get_mut(&id).expect("the blocked client has not left")
    }

    fn lines_of(&self, id: BlockedClientId) -> impl Iterator<Item = &Line> {
        let lines = self.by_id[&id].positions.iter().flat_map(|position| &self.lines[position]);
        lines.filter(move |line| line.blocked_clients.contains_key(&id))
    }
}

/// The operations of the node on all blocked clients.
impl<B> BlockedClients<B> {
    /// Whether there is no blocked client.
    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The positions of all keys that have blocked clients.
    pub(super) fn positions(&self) -> Vec<u64> {
        self.lines.keys().copied().collect()
    }

    pub(super) fn has_line_at(&self, position: u64) -> bool {
        self.lines.contains_key(&position)
    }

    /// Gives a clone of the guard `hold` to each blocked client for the key at `position` that is awake or
    /// about to be woken. Returns the number of sleeping blocked clients that would pop if the key got
    /// another element.
    pub(super) fn hold(&mut self, position: u64, hold: &Hold) -> usize {
        /// A blocked client that has accumulated this many holds is considered stuck. It gets no more, so
        /// that the creators of later holds do not wait for it.
        const HOLDS_MAX: usize = 64;

        let mut sleepers = 0;
        for id in
            self.lines.get(&position).into_iter().flatten().flat_map(|it| it.blocked_clients.keys())
        {
            let blocked = self.by_id.get_mut(id).expect("a blocked client leaves all its lines");
            if blocked.is_asleep && blocked.call.is_none() {
                sleepers += usize::from(blocked.takes > 0);
            } else if blocked.holds.len() < HOLDS_MAX {
                blocked.holds.push(Arc::clone(hold));
            }
        }
        sleepers
    }

    /// The number of keys for which a line meets `condition`.
    pub(super) fn count_keys(&self, condition: impl Fn(&AwaitedKey) -> bool) -> usize {
        self.lines.values().filter(|lines| lines.iter().any(|line| condition(&line.key))).count()
    }

    /// Handles a write to the key at `position`: calls as many of its blocked clients as there are elements for. `supply`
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
    /// so that it cannot count the key's elements. Wakes only the first blocked client, which checks for
    /// data with a read. If that blocked client pops data, the next one is woken.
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

    /// Calls every blocked client for a probe, because the node may have missed writes.
    pub(super) fn call_all(&mut self, mut ring: impl FnMut(&B)) {
        // Reset each line's remembered element count. If a stale count said that an empty key has
        // data, each new blocked client would start with a needless pop, which is a write, instead of a
        // read-only probe.
        self.lines.values_mut().flatten().for_each(|line| line.supply = 0);

        let mut blocked_clients: Vec<_> = self.by_id.iter_mut().collect();
        blocked_clients.sort_unstable_by_key(|(id, _)| **id);
        for (_, blocked) in blocked_clients {
            blocked.call(Attempt::Probe, &mut ring);
        }
    }
}

impl Line {
    /// Calls the oldest blocked clients, until they would consume all available elements.
    fn call<B>(
        &self,
        Supply { mut elements, last_id }: Supply,
        attempt: Attempt,
        by_id: &mut HashMap<BlockedClientId, BlockedClient<B>>,
        ring: &mut impl FnMut(&B),
    ) {
        for (id, after_id) in &self.blocked_clients {
            if elements == 0 {
                break;
            }
            if after_id.zip(last_id).is_some_and(|(after, last)| last <= after) {
                continue;
            }
            let blocked = by_id.get_mut(id).expect("a blocked client leaves all its lines");
            blocked.call(attempt, ring);
            elements = elements.saturating_sub(blocked.takes);
        }
    }
}

impl<B> BlockedClient<B> {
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
        lines.push(Line { key, blocked_clients: BTreeMap::new(), supply: 0 });
        lines.len() - 1
    });
    &mut lines[at]
}

#[cfg(test)]
mod tests;

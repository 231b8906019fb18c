//! Withholds the messages of further groups while this node's users are older than that group's.
//!
//! A node judges its subscribers by the users of the first group's log. A change of users is answered only
//! when every group has it, so a later message comes with at least that many changes of the settings. If
//! the message waits until the node has applied as many, it reaches no subscriber that has lost its right.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::Message;

use super::journal::bytes_of;

/// No further messages are withheld beside this many bytes.
const BYTES_MAX: usize = 16 << 20;

/// What waits for the node's users.
pub(super) enum Item {
    /// The messages of one entry.
    Messages(Arc<[Message]>),
    /// A call that must not overtake the messages before it. It must not block.
    Call(Box<dyn FnOnce() + Send>),
}

/// The items that one node withholds, in their order.
#[derive(Default)]
pub(super) struct Withheld {
    /// The changes of the settings that this node has applied in the first group.
    known_changes: u64,
    queue: VecDeque<Waiting>,
    bytes: usize,
}

struct Waiting {
    item: Item,
    needed_changes: u64,
    since: Instant,
}

impl Item {
    fn bytes(&self) -> usize {
        match self {
            Self::Messages(messages) => bytes_of(messages),
            Self::Call(_) => 0,
        }
    }
}

impl Withheld {
    /// Returns `item` if it may go on at once. Otherwise keeps it until the node knows `needed_changes`.
    pub(super) fn admit(&mut self, item: Item, needed_changes: u64) -> Option<Item> {
        if self.queue.is_empty() && needed_changes <= self.known_changes {
            return Some(item);
        }
        self.bytes += item.bytes();
        self.queue.push_back(Waiting { item, needed_changes, since: Instant::now() });
        None
    }

    /// Notes that the node knows these `changes`, and returns the items that may go on now.
    pub(super) fn release(&mut self, changes: u64) -> Vec<Item> {
        self.known_changes = changes;
        let count = self.queue.iter().take_while(|it| it.needed_changes <= changes).count();
        self.take_first(count)
    }

    /// Removes all items.
    pub(super) fn take_all(&mut self) -> Vec<Item> {
        self.take_first(self.queue.len())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Since when the oldest item has waited.
    pub(super) fn since(&self) -> Option<Instant> {
        self.queue.front().map(|waiting| waiting.since)
    }

    fn take_first(&mut self, count: usize) -> Vec<Item> {
        let items: Vec<Item> = self.queue.drain(..count).map(|waiting| waiting.item).collect();
        self.bytes -= items.iter().map(Item::bytes).sum::<usize>();
        items
    }
}

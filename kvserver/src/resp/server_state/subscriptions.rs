//! Which clients of this node subscribe to which channels and patterns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oarlock_keyspace::glob::Pattern;
use oarlock_keyspace::{Bytes, Message};
use parking_lot::RwLock;

use super::account::MemoryAccount;
use crate::listeners::Listeners;
use crate::listeners::feeds::{Broadcast, FeedUser};
use crate::resp::event_queue::{ClientHandle, Published};

/// A subscriber, or its event loop, is disconnected when it is this many bytes of messages behind.
pub(in crate::resp) const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The messages that wait for one event loop may take this fraction of the clients' memory at most.
const QUEUE_SHARE_DIVISOR: usize = 8;

/// About how much memory a subscription takes besides its name, and a pattern for each of its bytes.
const SUBSCRIPTION_BYTES: usize = 384;
const PATTERN_BYTE_BYTES: usize = 32;

/// The three kinds of things that a client can subscribe to. Their names are apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Topic {
    Channel,
    Pattern,
    ShardChannel,
}

/// The subscriptions of all clients.
#[derive(Default)]
pub(in crate::resp) struct Subscriptions {
    /// Indexed by [`Topic`].
    by_name: RwLock<[BTreeMap<Bytes, Audience>; 3]>,
}

/// The subscribers of one channel or pattern.
struct Audience {
    pattern: Option<Pattern>,
    /// The id of each one's event queue, and its token there.
    members: BTreeSet<(usize, u64)>,
}

impl Subscriptions {
    /// How many times a message on `channel` would be sent to clients of this node.
    pub(in crate::resp) fn receivers(&self, channel: &[u8], is_sharded: bool) -> usize {
        let mut count = 0;
        self.visit(channel, is_sharded, |audience, _| count += audience.members.len());
        count
    }

    /// Calls `receive` for each subscription to `message` in the event loop with this `queue_id`: with
    /// the client's token, and with the pattern if it is one.
    pub(in crate::resp) fn route(
        &self,
        message: &Message,
        queue_id: usize,
        mut receive: impl FnMut(u64, Option<&Bytes>),
    ) {
        self.visit(&message.channel, message.is_sharded, |audience, pattern| {
            for (_, token) in audience.members.range((queue_id, 0)..=(queue_id, u64::MAX)) {
                receive(*token, pattern);
            }
        });
    }

    /// The number of clients that subscribe to `name`.
    pub(in crate::resp) fn subscribers(&self, topic: Topic, name: &[u8]) -> usize {
        self.by_name.read()[topic as usize].get(name).map_or(0, |audience| audience.members.len())
    }

    /// The names that have subscribers.
    pub(in crate::resp) fn names(&self, topic: Topic) -> Vec<Bytes> {
        self.by_name.read()[topic as usize].keys().cloned().collect()
    }

    /// The number of names that have subscribers.
    pub(in crate::resp) fn name_count(&self, topic: Topic) -> usize {
        self.by_name.read()[topic as usize].len()
    }

    fn visit(
        &self,
        channel: &[u8],
        is_sharded: bool,
        mut see: impl FnMut(&Audience, Option<&Bytes>),
    ) {
        let by_name = self.by_name.read();
        let topic = if is_sharded { Topic::ShardChannel } else { Topic::Channel };
        if let Some(audience) = by_name[topic as usize].get(channel) {
            see(audience, None);
        }
        if is_sharded {
            return;
        }
        for (name, audience) in &by_name[Topic::Pattern as usize] {
            if audience.pattern.as_ref().is_some_and(|pattern| pattern.matches(channel)) {
                see(audience, Some(name));
            }
        }
    }

    fn add(&self, topic: Topic, name: &Bytes, member: (usize, u64)) {
        let mut by_name = self.by_name.write();
        let audience = by_name[topic as usize].entry(name.clone()).or_insert_with(|| Audience {
            pattern: (topic == Topic::Pattern).then(|| Pattern::new(name)),
            members: BTreeSet::new(),
        });
        audience.members.insert(member);
    }

    fn remove(&self, topic: Topic, name: &[u8], member: (usize, u64)) {
        let audiences = &mut self.by_name.write()[topic as usize];
        if let Some(audience) = audiences.get_mut(name) {
            audience.members.remove(&member);
            if audience.members.is_empty() {
                audiences.remove(name);
            }
        }
    }
}

/// The subscriptions of one client. Dropping it ends them.
pub(in crate::resp) struct Subscriber {
    all: Arc<Subscriptions>,
    member: (usize, u64),
    /// Indexed by [`Topic`].
    names: [BTreeSet<Bytes>; 3],
    /// About how much memory the subscriptions take.
    pub(in crate::resp) bytes: usize,
    _feed: FeedUser,
}

impl Subscriber {
    /// A subscriber to nothing yet. From now on its event loop gets the node's messages.
    pub(super) fn new(
        all: Arc<Subscriptions>,
        listeners: &Listeners,
        account: Arc<MemoryAccount>,
        handle: &ClientHandle,
    ) -> Self {
        let queue = Arc::clone(&handle.events);
        let queue_id = queue.id();
        let feed = listeners.feeds.open(queue_id, move |broadcast| {
            // An event loop that has ended has no subscribers.
            let _ = queue.push(|events| enqueue(&mut events.published, broadcast, &account));
        });
        let member = (queue_id, handle.token);
        Self { all, member, names: Default::default(), bytes: 0, _feed: feed }
    }

    pub(in crate::resp) fn names(&self, topic: Topic) -> &BTreeSet<Bytes> {
        &self.names[topic as usize]
    }

    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }

    pub(in crate::resp) fn subscribe(&mut self, topic: Topic, name: &Bytes) {
        if self.names[topic as usize].insert(name.clone()) {
            self.all.add(topic, name, self.member);
            self.bytes += subscription_bytes(topic, name);
        }
    }

    pub(in crate::resp) fn unsubscribe(&mut self, topic: Topic, name: &[u8]) {
        if self.names[topic as usize].remove(name) {
            self.all.remove(topic, name, self.member);
            self.bytes -= subscription_bytes(topic, name);
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for topic in [Topic::Channel, Topic::Pattern, Topic::ShardChannel] {
            for name in self.names(topic) {
                self.all.remove(topic, name, self.member);
            }
        }
    }
}

fn subscription_bytes(topic: Topic, name: &[u8]) -> usize {
    SUBSCRIPTION_BYTES + name.len() * if topic == Topic::Pattern { PATTERN_BYTE_BYTES } else { 2 }
}

/// Adds to what waits for an event loop. Nothing follows a gap, since the loop then disconnects all
/// its subscribers.
fn enqueue(published: &mut Published, broadcast: &Broadcast, account: &MemoryAccount) {
    let bytes_max = BACKLOG_BYTES_MAX.min(account.bytes_max / QUEUE_SHARE_DIVISOR);
    match broadcast {
        _ if published.gap.is_some() => {}
        Broadcast::Gap(why) => published.gap = Some(why),
        Broadcast::Messages(_) if published.bytes > bytes_max => {
            published.gap = Some("messages are published faster than this node can pass them on");
        }
        Broadcast::Messages(messages) => {
            let text_bytes: usize =
                messages.iter().map(|it| it.channel.len() + it.payload.len()).sum();
            let bytes = size_of_val(&**messages) + text_bytes;
            account.connections.replace(0, bytes);
            published.bytes += bytes;
            published.entries.push(Arc::clone(messages));
        }
    }
}

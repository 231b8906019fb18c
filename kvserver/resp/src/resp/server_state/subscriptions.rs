//! Which clients of this node subscribe to which channels and patterns, and how many do so in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::{Bytes, Message, PATTERN_BYTES_MAX};
use parking_lot::{Mutex, MutexGuard, RwLock};
use siphasher::sip::SipHasher13;

use super::account::{MemoryAccount, SharedBytes};
use super::announcer::{Announcer, Counting};
use super::channel_pattern::{ChannelPattern, PATTERN_BYTE_BYTES, count_matches};
use super::tallies::{Subject, Tallies};
use crate::listeners::Listeners;
use crate::listeners::change_feed::exempt_bytes_of;
use crate::listeners::feeds::{Broadcast, FeedUser};
use crate::listeners::interest::{InterestRegistry, Mark};
use crate::resp::event_queue::{ClientHandle, Published};

/// The most bytes of pub/sub messages that may be waiting for one subscriber, or for one event
/// loop. Beyond it, that subscriber, or all subscribers of that loop, are disconnected.
pub(in crate::resp) const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The messages that wait for one event loop may take this fraction of the clients' memory at most.
const QUEUE_SHARE_DIVISOR: usize = 8;

/// About how much memory a subscription takes besides its name.
const SUBSCRIPTION_BYTES: usize = 384;

/// The limits on the number of distinct patterns at a node, and on their total size. They bound the
/// cost of publishing, because each message is compared with every pattern.
const PATTERNS_MAX: usize = 16 << 10;
const PATTERNS_BYTES_MAX: usize = 1 << 20;

/// One client may use this fraction of those limits, so that it leaves capacity for other clients.
const CLIENT_SHARE_DIVISOR: usize = 4;

/// The work budget of one command or transaction for counting receivers: about 50 ms.
pub(in crate::resp) const COUNTING_WORK_MAX: usize = 16 << 20;

/// The cost of looking up one channel or pattern. The unit of matching *work* is one comparison of
/// two bytes.
const LOOKUP_WORK: usize = 16;

/// At most this many subscribers per name are counted for a gateway, whatever it reports.
const GATEWAY_SUBSCRIBERS_MAX: u32 = 1 << 20;

/// The three kinds of subscription. Each has its own namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// The length of all different patterns. It changes only under the write lock of `by_name`.
    pattern_bytes: SharedBytes,
    /// Held from the check of the limits on patterns until the patterns are added.
    admission: Mutex<()>,
    pub(in crate::resp) announcer: Announcer,
    pub(in crate::resp) tallies: Tallies,
    /// True at a gateway. The nodes then count these subscribers, and put the number of receivers
    /// into the replies to `PUBLISH`. The gateway announces its channels by name instead of by
    /// hash, so that the nodes can check the permissions.
    is_counted_by_nodes: bool,
}

/// The subscribers of one channel or pattern.
struct Audience {
    pattern: Option<ChannelPattern>,
    /// The id of each one's event queue, and its token there.
    members: BTreeSet<(usize, u64)>,
    /// The number of subscribers at gateways. A gateway reports them to every node, so no count has
    /// to move when a node fails.
    gateway_subscribers: usize,
}

impl Audience {
    fn len(&self) -> usize {
        self.members.len() + self.gateway_subscribers
    }

    /// Whether the pattern matches `channel`. Takes the comparisons from `work`.
    fn matches(&self, channel: &[u8], work: &mut usize) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.matches(channel, work))
    }

    /// The tokens of the members in the event loop with this `queue_id`.
    fn tokens(&self, queue_id: usize) -> impl Iterator<Item = u64> {
        self.members.range((queue_id, 0)..=(queue_id, u64::MAX)).map(|(_, token)| *token)
    }
}

impl Topic {
    /// The kind of subscription that names a channel.
    pub(in crate::resp) fn for_channel(is_sharded: bool) -> Self {
        if is_sharded { Self::ShardChannel } else { Self::Channel }
    }

    /// How the nodes name a channel of this kind to each other.
    fn hash_of(self, name: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self as u64, 0).hash(name)
    }

    fn subject(self, name: &[u8]) -> Subject {
        match self {
            Self::Pattern => Subject::Pattern(name.into()),
            Self::Channel | Self::ShardChannel => Subject::Channel(self.hash_of(name)),
        }
    }
}

impl Subscriptions {
    pub(in crate::resp) fn counted_by_nodes() -> Self {
        Self { is_counted_by_nodes: true, ..Self::default() }
    }

    /// How many times a message on `channel` would be sent to clients of any node. Once `work` is
    /// used up, further patterns are left out.
    pub(in crate::resp) fn receivers(
        &self,
        channel: &[u8],
        is_sharded: bool,
        work: &mut usize,
    ) -> usize {
        if self.is_counted_by_nodes {
            return 0;
        }
        let count = self.subscribers(Topic::for_channel(is_sharded), channel);
        if is_sharded {
            return count;
        }

        let by_name = self.by_name.read();
        let audiences = by_name[Topic::Pattern as usize].values();
        let patterns = audiences.filter_map(|it| Some((it.pattern.as_ref()?, it.len())));
        let own_matches = count_matches(patterns, channel, work);
        drop(by_name);
        count + own_matches + self.tallies.matches(channel, work)
    }

    /// Finds the subscriptions that match `message`, among the clients of the event loop with this
    /// `queue_id`. Calls `receive` for each, with the client's token, and with the pattern if it is
    /// a pattern subscription.
    ///
    /// If the CPU budget `work` runs out first, returns the last pattern that was tried. Pass it as
    /// `after` to the next call, which continues from there.
    pub(in crate::resp) fn route(
        &self,
        message: &Message,
        queue_id: usize,
        after: Option<&Bytes>,
        work: &mut usize,
        mut receive: impl FnMut(u64, Option<&Bytes>),
    ) -> Option<Bytes> {
        let by_name = self.by_name.read();
        let mut send_to = |audience: &Audience, pattern: Option<&Bytes>, work: &mut usize| {
            for token in audience.tokens(queue_id) {
                receive(token, pattern);
                *work = work.saturating_sub(LOOKUP_WORK);
            }
        };

        *work = work.saturating_sub(LOOKUP_WORK);
        let channels = &by_name[Topic::for_channel(message.is_sharded) as usize];
        if let Some(audience) = channels.get(&message.channel).filter(|_| after.is_none()) {
            send_to(audience, None, work);
        }
        if message.is_sharded {
            return None;
        }

        let rest = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (name, audience) in by_name[Topic::Pattern as usize].range::<Bytes, _>(rest) {
            *work = work.saturating_sub(LOOKUP_WORK);
            let is_wanted = audience.tokens(queue_id).next().is_some();
            if is_wanted && audience.matches(&message.channel, work) {
                send_to(audience, Some(name), work);
            }
            if *work == 0 {
                return Some(name.clone());
            }
        }
        None
    }

    /// Fails unless `subscriber` and the node have room for all `patterns`. The caller adds them
    /// before it drops the guard.
    pub(in crate::resp) fn admit_patterns(
        &self,
        subscriber: Option<&Subscriber>,
        patterns: &[Bytes],
    ) -> Result<MutexGuard<'_, ()>, CommandError> {
        let is_own =
            |name: &Bytes| subscriber.is_some_and(|it| it.names(Topic::Pattern).contains(name));
        let mut new: BTreeSet<&Bytes> = patterns.iter().filter(|name| !is_own(name)).collect();
        let own =
            subscriber.map_or((0, 0), |it| (it.names(Topic::Pattern).len(), it.pattern_bytes));
        check_patterns("one client", CLIENT_SHARE_DIVISOR, own, &new)?;

        let guard = self.admission.lock();
        let known = &self.by_name.read()[Topic::Pattern as usize];
        new.retain(|name| !known.contains_key(*name));
        check_patterns(
            "the clients of one node",
            1,
            (known.len(), self.pattern_bytes.get()),
            &new,
        )?;
        Ok(guard)
    }

    /// The number of clients that subscribe to the channel `name`, at any node.
    pub(in crate::resp) fn subscribers(&self, topic: Topic, name: &[u8]) -> usize {
        self.own_subscribers(topic, name, true) + self.tallies.subscribers(topic.hash_of(name))
    }

    /// The number of subscribers of `name` at this node, including those at gateways if
    /// `with_gateways`.
    pub(in crate::resp) fn own_subscribers(
        &self,
        topic: Topic,
        name: &[u8],
        with_gateways: bool,
    ) -> usize {
        let count = |it: &Audience| if with_gateways { it.len() } else { it.members.len() };
        self.by_name.read()[topic as usize].get(name).map_or(0, count)
    }

    /// The names that have subscribers at this node.
    pub(in crate::resp) fn names(&self, topic: Topic) -> Vec<Bytes> {
        self.by_name.read()[topic as usize].keys().cloned().collect()
    }

    /// The number of those names.
    pub(in crate::resp) fn name_count(&self, topic: Topic) -> usize {
        self.by_name.read()[topic as usize].len()
    }

    /// Whether another subscription from a gateway may be counted. Gateways leave half of the
    /// pattern limits to the node's own clients.
    pub(super) fn has_room_for_gateway_subscription(&self, topic: Topic) -> bool {
        topic != Topic::Pattern
            || (self.name_count(topic) < PATTERNS_MAX / 2
                && self.pattern_bytes.get() < PATTERNS_BYTES_MAX / 2)
    }

    /// Changes the number of one gateway's subscribers of `name`.
    pub(super) fn change_gateway_subscribers(
        &self,
        topic: Topic,
        name: &Bytes,
        before: u32,
        after: u32,
    ) {
        let [before, after] = [before, after].map(|count| count.min(GATEWAY_SUBSCRIBERS_MAX));
        if before != after {
            self.change(topic, name, |it| {
                it.gateway_subscribers = it.gateway_subscribers + after as usize - before as usize;
            });
        }
    }

    /// Changes the audience of `name`, which is kept only while it is not empty.
    fn change(&self, topic: Topic, name: &Bytes, change: impl FnOnce(&mut Audience)) {
        let audiences = &mut self.by_name.write()[topic as usize];
        let audience = audiences.entry(name.clone()).or_insert_with(|| {
            self.pattern_bytes.replace(0, pattern_bytes(topic, name));
            let pattern = (topic == Topic::Pattern).then(|| ChannelPattern::new(name));
            Audience { pattern, members: BTreeSet::new(), gateway_subscribers: 0 }
        });
        change(audience);
        if audience.len() == 0 {
            audiences.remove(name);
            self.pattern_bytes.replace(pattern_bytes(topic, name), 0);
        }
    }

    /// The form in which `name` is announced to the nodes. A gateway sends a channel's full name.
    /// If that name is longer than the limit for patterns, it sends only the hash, and the nodes do
    /// not count the channel.
    fn subject(&self, topic: Topic, name: &Bytes) -> Subject {
        if self.is_counted_by_nodes && topic != Topic::Pattern && name.len() <= PATTERN_BYTES_MAX {
            return Subject::Named { is_sharded: topic == Topic::ShardChannel, name: name.clone() };
        }
        topic.subject(name)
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
    /// The length of all its patterns.
    pattern_bytes: usize,
    counting: Counting,
    interest: Arc<InterestRegistry>,
    _feed: FeedUser,
}

impl Subscriber {
    /// Creates a subscriber without subscriptions. From then on, its event loop receives the node's
    /// messages.
    pub(super) fn new(
        all: Arc<Subscriptions>,
        listeners: &Listeners,
        account: Arc<MemoryAccount>,
        handle: &ClientHandle,
        counting: Counting,
    ) -> Self {
        let queue = Arc::clone(&handle.events);
        let queue_id = queue.id();
        let feed = listeners.feeds.open(queue_id, move |broadcast| {
            // An event loop that has ended has no subscribers.
            let _ = queue.push(|events| enqueue(&mut events.published, broadcast, &account));
        });
        let member = (queue_id, handle.token);
        Self {
            all,
            member,
            names: Default::default(),
            bytes: 0,
            pattern_bytes: 0,
            counting,
            interest: Arc::clone(&listeners.interest),
            _feed: feed,
        }
    }

    pub(in crate::resp) fn names(&self, topic: Topic) -> &BTreeSet<Bytes> {
        &self.names[topic as usize]
    }

    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeSet::is_empty)
    }

    pub(in crate::resp) fn subscribe(&mut self, topic: Topic, name: &Bytes) {
        if self.names[topic as usize].insert(name.clone()) {
            self.count(topic, name, true);
            self.bytes += subscription_bytes(topic, name);
            self.pattern_bytes += pattern_bytes(topic, name);
        }
    }

    pub(in crate::resp) fn unsubscribe(&mut self, topic: Topic, name: &[u8]) {
        if let Some(name) = &self.names[topic as usize].take(name) {
            self.count(topic, name, false);
            self.bytes -= subscription_bytes(topic, name);
            self.pattern_bytes -= pattern_bytes(topic, name);
        }
    }

    /// Adds or removes a subscription in the routing table, the node's interest and the announced
    /// counts.
    fn count(&self, topic: Topic, name: &Bytes, is_added: bool) {
        self.all.change(topic, name, |Audience { members, .. }| {
            _ = if is_added { members.insert(self.member) } else { members.remove(&self.member) };
        });
        let change = if is_added { 1 } else { -1 };
        let mark_of = if topic == Topic::Pattern { Mark::from_pattern } else { Mark::from_channel };
        self.interest.count(|| mark_of(name), change);
        self.all.announcer.count(self.all.subject(topic, name), self.counting, change);
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for topic in [Topic::Channel, Topic::Pattern, Topic::ShardChannel] {
            for name in self.names(topic) {
                self.count(topic, name, false);
            }
        }
    }
}

/// Fails if adding the `new` patterns to `count` patterns of `bytes` would exceed the share of
/// `owner`.
fn check_patterns(
    owner: &str,
    divisor: usize,
    (count, bytes): (usize, usize),
    new: &BTreeSet<&Bytes>,
) -> Result<(), CommandError> {
    let count_max = PATTERNS_MAX / divisor;
    let bytes_max = PATTERNS_BYTES_MAX / divisor;
    let new_bytes: usize = new.iter().map(|name| name.len()).sum();
    if count + new.len() <= count_max && bytes + new_bytes <= bytes_max {
        return Ok(());
    }
    Err(CommandError::new(format!(
        "too many patterns: {owner} may have {count_max} different ones, of {bytes_max} bytes in \
         all; nothing was subscribed. Use wider patterns, or SUBSCRIBE"
    )))
}

fn pattern_bytes(topic: Topic, name: &[u8]) -> usize {
    if topic == Topic::Pattern { name.len() } else { 0 }
}

/// The most bytes of messages that may wait for one event loop.
pub(in crate::resp) fn queue_bytes_max(account: &MemoryAccount) -> usize {
    BACKLOG_BYTES_MAX.min(account.bytes_max() / QUEUE_SHARE_DIVISOR)
}

pub(super) fn subscription_bytes(topic: Topic, name: &[u8]) -> usize {
    SUBSCRIPTION_BYTES + name.len() * if topic == Topic::Pattern { PATTERN_BYTE_BYTES } else { 2 }
}

/// Queues a broadcast for an event loop. Nothing is queued after a gap (lost messages), since the
/// loop then disconnects all its subscribers.
fn enqueue(published: &mut Published, broadcast: &Broadcast, account: &MemoryAccount) {
    let bytes_max = queue_bytes_max(account);
    match broadcast {
        _ if published.gap.is_some() => {}
        Broadcast::Gap(why) => published.gap = Some(why),
        Broadcast::Messages(_) if published.bytes > bytes_max + published.exempt_bytes => {
            published.gap = Some("messages are published faster than this node can pass them on");
        }
        Broadcast::Messages(messages) => {
            if published.bytes <= bytes_max {
                published.exempt_bytes = exempt_bytes_of(messages);
            }
            let text_bytes: usize =
                messages.iter().map(|it| it.channel.len() + it.payload.len()).sum();
            let bytes = size_of_val(&**messages) + text_bytes;
            account.connections.replace(0, bytes);
            published.bytes += bytes;
            published.entries.push_back(Arc::clone(messages));
        }
    }
}

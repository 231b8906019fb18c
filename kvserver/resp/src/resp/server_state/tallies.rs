//! The pub/sub subscriber counts that the other nodes have announced.
//!
//! Every node caches these *tallies*, so that it can reply to `PUBLISH` without asking the other
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;
use oarlock_raft::PeerId;
use oarlock_rpc::codec::Wire;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::channel_pattern::{ChannelPattern, PATTERN_BYTE_BYTES, count_matches};

/// The subscribers of a node that has announced nothing for this long no longer count.
pub(in crate::resp) const LIFETIME: Duration = Duration::from_secs(3);

/// About how much memory a channel takes, and a pattern besides its bytes.
const CHANNEL_BYTES: usize = 32;
const PATTERN_BYTES: usize = 256;

/// What clients subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::resp) enum Subject {
    /// A channel or a shard channel, identified by a hash of its kind and name, so that long names
    /// cost other nodes no memory.
    Channel(u64),
    Pattern(Bytes),
    /// A channel that is subscribed at a gateway. The node needs its name to check permissions and
    /// to list it.
    Named {
        is_sharded: bool,
        name: Bytes,
    },
}

/// One node's current subscriber counts, for the subjects whose counts have changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::resp) struct Announcement {
    pub(in crate::resp) node: PeerId,
    /// One more than that of the previous announcement to the same node.
    pub(in crate::resp) serial: u64,
    /// Whether all earlier announcements are void.
    pub(in crate::resp) is_first: bool,
    pub(in crate::resp) counts: Vec<(Subject, u32)>,
}

impl Wire for Announcement {
    const MAX_BYTES: usize = 2 << 20;
}

/// The tally of each other node.
#[derive(Default)]
pub(in crate::resp) struct Tallies(RwLock<BTreeMap<PeerId, Tally>>);

struct Tally {
    serial: u64,
    heard_at: Instant,
    channels: BTreeMap<u64, u32>,
    patterns: BTreeMap<Bytes, (ChannelPattern, u32)>,
    /// About how much memory both maps take.
    bytes: usize,
    /// The size of the largest subject that was omitted for lack of memory.
    omitted_bytes: Option<usize>,
}

impl Tallies {
    /// Applies an announcement, keeping all tallies within `bytes_max`. Returns false if the sender
    /// must start over.
    pub(in crate::resp) fn take(
        &self,
        announcement: Announcement,
        bytes_max: usize,
        now: Instant,
    ) -> bool {
        let Announcement { node, serial, is_first, counts } = announcement;
        let mut tallies = self.0.write();
        if is_first {
            tallies.insert(node, Tally::new(serial, now));
        }

        let others = tallies.iter().filter(|(other, _)| **other != node);
        let room = bytes_max.saturating_sub(others.map(|(_, tally)| tally.bytes).sum());
        // An announcement may come twice.
        let follows = |tally: &&mut Tally| serial.wrapping_sub(tally.serial) <= 1;
        let Some(tally) = tallies.get_mut(&node).filter(follows) else { return false };

        // Some of the sender's counts were omitted earlier for lack of memory. If enough memory has
        // become free, refuse the announcement, so that the sender starts over and sends all its
        // counts again.
        if tally.omitted_bytes.is_some_and(|omitted| tally.bytes + omitted <= room / 2) {
            return false;
        }

        let was_partial = tally.omitted_bytes.is_some();
        tally.serial = serial;
        tally.heard_at = now;
        for (subject, count) in counts {
            tally.set(subject, count, room);
        }
        if tally.omitted_bytes.is_some() && !was_partial {
            log::warn!(
                target: "CLNT",
                "node {node} has more channels and patterns than this node can count, so PUBLISH and \
                 PUBSUB leave some subscribers out of their replies; give this node more memory"
            );
        }
        true
    }

    /// Forgets the subscribers of `node`, which has died.
    pub(in crate::resp) fn forget(&self, node: PeerId) {
        self.0.write().remove(&node);
    }

    /// Forgets the subscribers of nodes that have announced nothing for `LIFETIME`. An empty tally
    /// is kept, because a node without subscribers sends no announcements.
    pub(in crate::resp) fn expire(&self, now: Instant) {
        self.0.write().retain(|_, tally| tally.bytes == 0 || now < tally.heard_at + LIFETIME);
    }

    /// The number of subscribers of the channel with this hash.
    pub(in crate::resp) fn subscribers(&self, channel: u64) -> usize {
        let tallies = self.0.read();
        tallies.values().filter_map(|it| it.channels.get(&channel)).map(|it| *it as usize).sum()
    }

    /// The number of subscriptions to patterns that match `channel`. Counting stops when the budget
    /// `work` is used up.
    pub(super) fn matches(&self, channel: &[u8], work: &mut usize) -> usize {
        let tallies = self.0.read();
        let patterns = tallies.values().flat_map(|tally| tally.patterns.values());
        count_matches(patterns.map(|(pattern, count)| (pattern, *count as usize)), channel, work)
    }

    /// The patterns that have subscribers.
    pub(in crate::resp) fn patterns(&self) -> BTreeSet<Bytes> {
        self.0.read().values().flat_map(|tally| tally.patterns.keys().cloned()).collect()
    }
}

impl Tally {
    fn new(serial: u64, heard_at: Instant) -> Self {
        let (channels, patterns) = Default::default();
        Self { serial, heard_at, channels, patterns, bytes: 0, omitted_bytes: None }
    }

    fn set(&mut self, subject: Subject, count: u32, bytes_max: usize) {
        let (was_known, bytes) = match &subject {
            Subject::Channel(hash) => (self.channels.remove(hash).is_some(), CHANNEL_BYTES),
            Subject::Pattern(name) => {
                let bytes = PATTERN_BYTES + name.len() * PATTERN_BYTE_BYTES;
                (self.patterns.remove(name).is_some(), bytes)
            }
            Subject::Named { .. } => return,
        };
        if was_known {
            self.bytes -= bytes;
        }
        if count == 0 {
            return;
        }
        if self.bytes + bytes > bytes_max {
            self.omitted_bytes = self.omitted_bytes.max(Some(bytes));
            return;
        }

        self.bytes += bytes;
        match subject {
            Subject::Channel(hash) => _ = self.channels.insert(hash, count),
            Subject::Pattern(name) => {
                let pattern = ChannelPattern::new(&name);
                self.patterns.insert(name, (pattern, count));
            }
            Subject::Named { .. } => {}
        }
    }
}

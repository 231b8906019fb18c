//! The filter with which a gateway selects change feed events, so that a node replies only to the gateways that an
//! entry concerns.
//!
//! An [`Interest`] is a Bloom filter of the gateway's awaited keys, channels and patterns. It is sent with each poll of
//! a change feed, so replicas still keep no state for their readers.
//!
//! False positives are harmless, but a false negative would lose an event. So a gateway accepts a
//! reply only if no key, channel or pattern was added to its filter since it sent the poll.
//! Otherwise it polls again from the same log index. A reply to a poll with
//! [`Interest::everything`] lacks no event, so it is always accepted.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use oarlock_keyspace::Message;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

const BUCKETS: u64 = 4096;

/// The filter represents a pattern by its literal prefix (the bytes before the first wildcard),
/// truncated to this length. Every channel that starts with that prefix passes the filter.
const PREFIX_BYTES_MAX: usize = 31;

/// A Bloom filter of the keys and channels whose events a gateway needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    /// One bit for each of the [`BUCKETS`].
    bits: [[u64; 32]; 2],
    /// Bit `n` is set if the filter has a pattern prefix of `n` bytes. Only those prefixes of a channel name need to be
    /// looked up.
    prefix_lens: u32,
}

/// One key, channel or pattern in an [`Interest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    bucket: usize,
    prefix_len: Option<usize>,
}

impl Mark {
    pub(crate) fn from_key(position: u64) -> Self {
        Self { bucket: (position % BUCKETS) as usize, prefix_len: None }
    }

    pub(crate) fn from_channel(name: &[u8]) -> Self {
        Self::from_key(SipHasher13::new_with_keys(0, 0).hash(name))
    }

    pub(crate) fn from_pattern(pattern: &[u8]) -> Self {
        let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
        Self::from_prefix(&pattern[..literal.take(PREFIX_BYTES_MAX).count()])
    }

    fn from_prefix(prefix: &[u8]) -> Self {
        let hash = SipHasher13::new_with_keys(1, 0).hash(prefix);
        Self { prefix_len: Some(prefix.len()), ..Self::from_key(hash) }
    }

    fn prefix_bit(self) -> u32 {
        self.prefix_len.map_or(0, |len| 1 << len)
    }
}

impl Interest {
    /// The filter that accepts every key and channel. It needs no pattern prefixes, because each message already passes
    /// by its channel.
    pub fn everything() -> Self {
        Self { bits: [[u64::MAX; 32]; 2], prefix_lens: 0 }
    }

    /// Whether a client may wait for the key at `position`.
    pub(crate) fn has_key(&self, position: u64) -> bool {
        self.has(Mark::from_key(position))
    }

    /// Whether a client may subscribe to the channel of `message`.
    pub(crate) fn has_message(&self, Message { channel, .. }: &Message) -> bool {
        let lens = 0..=channel.len().min(PREFIX_BYTES_MAX);
        let mut lens = lens.filter(|len| self.prefix_lens >> len & 1 == 1);
        self.has(Mark::from_channel(channel))
            || lens.any(|len| self.has(Mark::from_prefix(&channel[..len])))
    }

    pub(crate) fn has_patterns(&self) -> bool {
        self.prefix_lens != 0
    }

    pub(crate) fn has(&self, mark: Mark) -> bool {
        let word = self.bits.as_flattened()[mark.bucket / 64];
        word >> (mark.bucket % 64) & 1 == 1 && mark.prefix_bit() & !self.prefix_lens == 0
    }

    fn add(&mut self, mark: Mark) {
        self.bits.as_flattened_mut()[mark.bucket / 64] |= 1 << (mark.bucket % 64);
        self.prefix_lens |= mark.prefix_bit();
    }
}

/// Maintains the `Interest` of a gateway's listeners. At a node it is never started, and does nothing.
#[derive(Default)]
pub struct InterestRegistry {
    on_growth: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// No other lock is taken under this one.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    interest: Interest,
    /// How often the interest has grown.
    version: u64,
    /// The number of subscriptions with each mark.
    subscribed: BTreeMap<Mark, u32>,
}

impl InterestRegistry {
    /// Starts maintaining the filter. `on_growth` is called whenever the filter grows, and must not block.
    pub fn start(&self, on_growth: impl Fn() + Send + Sync + 'static) {
        self.on_growth.get_or_init(|| Box::new(on_growth));
    }

    /// The current interest and its version.
    pub fn get(&self) -> (Interest, u64) {
        let state = self.state.lock();
        (state.interest.clone(), state.version)
    }

    /// How often the interest has grown.
    pub fn version(&self) -> u64 {
        self.state.lock().version
    }

    /// Adds the keys on which a client is blocked to the filter. Each key is identified by its
    /// *position*, a 64-bit number derived from its database and a hash of its name. The keys stay
    /// in the filter until the next [`renew`](Self::renew), even if the client stops waiting,
    /// because a queue worker blocks on the same keys again after each job.
    pub(super) fn add_keys(&self, positions: impl Iterator<Item = u64>) {
        if self.on_growth.get().is_some() {
            positions.for_each(|position| self.add(Mark::from_key(position), 0));
        }
    }

    /// Changes the number of subscriptions to a channel or a pattern.
    pub(crate) fn count(&self, mark: impl FnOnce() -> Mark, change: i32) {
        if self.on_growth.get().is_some() {
            self.add(mark(), change);
        }
    }

    /// Rebuilds the filter from the current subscriptions and the `awaited` key positions. This is the only way in
    /// which it shrinks.
    pub(super) fn renew(&self, awaited: &[u64]) {
        let State { interest, subscribed, .. } = &mut *self.state.lock();
        *interest = Interest::default();
        let keys = awaited.iter().copied().map(Mark::from_key);
        subscribed.keys().copied().chain(keys).for_each(|mark| interest.add(mark));
    }

    fn add(&self, mark: Mark, subscriptions: i32) {
        let mut state = self.state.lock();
        let count =
            state.subscribed.remove(&mark).unwrap_or(0).saturating_add_signed(subscriptions);
        if count > 0 {
            state.subscribed.insert(mark, count);
        }
        if state.interest.has(mark) {
            return;
        }

        state.interest.add(mark);
        state.version += 1;
        drop(state);
        self.on_growth.get().iter().for_each(|on_growth| on_growth());
    }
}

#[cfg(test)]
mod tests {
    use oarlock_keyspace::glob::Pattern;

    use super::*;

    fn message(channel: &[u8]) -> Message {
        Message::new(channel.into(), "".into())
    }

    fn registry() -> InterestRegistry {
        let registry = InterestRegistry::default();
        registry.start(|| {});
        registry
    }

    #[test]
    fn the_filter_accepts_every_channel_that_a_subscribed_pattern_matches() {
        let mut matches = 0;
        for seed in 0..20_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let common = vec![b'x'; random.usize(..40)];
            let mut text = |letters: &[u8]| -> Vec<u8> {
                let end = (0..random.usize(..4)).map(|_| letters[random.usize(..letters.len())]);
                common.iter().copied().chain(end).collect()
            };
            let pattern = text(b"ab*?[]\\");
            let channel = text(b"ab*");

            let registry = registry();
            registry.count(|| Mark::from_pattern(&pattern), 1);
            if Pattern::new(&pattern).matches(&channel) {
                matches += 1;
                assert!(registry.get().0.has_message(&message(&channel)), "seed {seed}");
            }
        }
        assert!(matches > 1000);
    }

    #[test]
    fn the_filter_grows_at_once_and_shrinks_only_when_it_is_rebuilt() {
        let registry = registry();
        for change in [1, 1, -1] {
            registry.count(|| Mark::from_channel(b"stays"), change);
        }
        for change in [1, -1] {
            registry.count(|| Mark::from_pattern(b"leaves.*"), change);
        }
        registry.add_keys([7, 8, 7].into_iter());
        assert_eq!(registry.version(), 4);

        let wanted = || {
            let (interest, _) = registry.get();
            let channels = [&b"stays"[..], b"leaves.1", b"other"];
            (
                channels.map(|it| interest.has_message(&message(it))),
                [7, 8].map(|it| interest.has_key(it)),
            )
        };
        assert_eq!(wanted(), ([true, true, false], [true, true]));
        registry.renew(&[8]);
        assert_eq!(wanted(), ([true, false, false], [false, true]));
    }
}

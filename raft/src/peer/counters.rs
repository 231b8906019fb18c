//! What a peer counts for monitoring. No rule depends on these numbers.

use std::time::Duration;

use crate::types::Term;

/// How many buckets of a [`Histogram`] have an upper bound.
const BOUNDED_BUCKETS: usize = 17;

/// How many durations fell into each of some fixed ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Histogram {
    /// The number of durations in each bucket. The last bucket has those above all bounds.
    pub counts: [u64; Self::BUCKETS],
    /// The sum of all durations.
    pub sum: Duration,
}

impl Histogram {
    /// The number of buckets.
    pub const BUCKETS: usize = BOUNDED_BUCKETS + 1;

    /// The longest duration of each bucket but the last, in microseconds.
    pub const BOUNDS_MICROS: [u32; BOUNDED_BUCKETS] = [
        50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
        1_000_000, 2_500_000, 5_000_000, 10_000_000,
    ];

    /// The position of the bucket that counts a duration of `micros`.
    pub fn bucket_of(micros: u64) -> usize {
        Self::BOUNDS_MICROS.partition_point(|bound| u64::from(*bound) < micros)
    }

    /// Counts one duration.
    pub fn record(&mut self, took: Duration) {
        let micros = took.as_micros().try_into().unwrap_or(u64::MAX);
        self.counts[Self::bucket_of(micros)] += 1;
        self.sum = self.sum.saturating_add(took);
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// What has happened at one peer since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// The durations of the writes to the log, each with its sync.
    pub log_writes: Histogram,
    /// How long the write that is under way has taken so far; zero if there is none.
    pub writing_for: Duration,
    /// How many terms with a leader the peer has seen.
    pub leader_changes: u64,
    /// How many snapshots the peer has written or received.
    pub snapshots: u64,
    /// The last term whose leader was counted.
    led_term: Term,
}

impl Counters {
    /// Notes that the peer knows the leader of `term`.
    pub(super) fn note_leader(&mut self, term: Term) {
        self.leader_changes += u64::from(term > self.led_term);
        self.led_term = term;
    }
}

//! How long the commands of this node's clients take, as `LATENCY` and `INFO latencystats` show it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The last bucket ends at about half a minute, and also has all longer calls.
const BUCKETS: usize = 26;
/// As in Redis, this many spikes are kept.
const SPIKES_MAX: usize = 160;

/// The calls of one command. Bucket `n` counts those that took up to 2ⁿ microseconds.
#[derive(Debug, Default)]
pub(in crate::resp) struct Calls([AtomicU64; BUCKETS]);

impl Calls {
    pub(super) fn add(&self, micros: u64) {
        let bucket = micros.saturating_sub(1).bit_width();
        self.0[(bucket as usize).min(BUCKETS - 1)].fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::resp) fn count(&self) -> u64 {
        self.0.iter().map(|it| it.load(Ordering::Relaxed)).sum()
    }

    /// For each bucket with calls: its end in microseconds, and the number of calls up to there.
    pub(in crate::resp) fn cumulative(&self) -> Vec<(u64, u64)> {
        let mut sum = 0;
        let with_sum = |(bucket, count): (usize, &AtomicU64)| {
            let count = count.load(Ordering::Relaxed);
            sum += count;
            (count > 0).then_some((1 << bucket, sum))
        };
        self.0.iter().enumerate().filter_map(with_sum).collect()
    }

    /// The latency quantile `thousandths` / 1000, in microseconds, rounded up to the end of its
    /// bucket. `None` if there were no calls.
    pub(in crate::resp) fn quantile_micros(&self, thousandths: u64) -> Option<u64> {
        let buckets = self.cumulative();
        let (_, all) = buckets.last()?;
        buckets.iter().find(|(_, sum)| sum * 1000 >= all * thousandths).map(|(micros, _)| *micros)
    }

    pub(super) fn reset(&self) {
        self.0.iter().for_each(|it| it.store(0, Ordering::Relaxed));
    }
}

/// The longest command of one second.
#[derive(Clone, Copy, Debug)]
pub(in crate::resp) struct Spike {
    pub(in crate::resp) unix_seconds: u64,
    pub(in crate::resp) took: Duration,
}

/// The seconds in which a command has reached `latency-monitor-threshold`.
#[derive(Debug, Default)]
pub(in crate::resp) struct Spikes {
    /// The oldest is first.
    pub(in crate::resp) latest: VecDeque<Spike>,
    pub(in crate::resp) longest: Duration,
}

impl Spikes {
    pub(in crate::resp) fn add(&mut self, spike: Spike) {
        self.longest = self.longest.max(spike.took);
        match self.latest.back_mut() {
            Some(last) if last.unix_seconds == spike.unix_seconds => {
                last.took = last.took.max(spike.took);
            }
            _ => self.latest.push_back(spike),
        }
        if self.latest.len() > SPIKES_MAX {
            self.latest.pop_front();
        }
    }
}

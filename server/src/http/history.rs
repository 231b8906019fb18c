//! The last minutes of this node's rates and latencies, for the console's charts. The thread
//! `http-history` takes a sample each second, so the charts are full when the page opens.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError};
use oarlock_kvserver::resp::{FrontEnd, FrontEndFigures};
use oarlock_raft::Histogram;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;
use serde::Serialize;

use super::events::Events;
use crate::health::monitor::Monitor;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const SAMPLES_MAX: usize = 300;

#[derive(Debug, Default)]
pub(super) struct History {
    samples: Mutex<VecDeque<(Instant, Sample)>>,
    pub(super) events: Mutex<Events>,
}

/// The rates and latencies between two readings. A quantile is `None` if no duration was recorded in that interval.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Sample {
    /// The seconds since the sample was taken.
    age: f32,
    /// These three are per second.
    commands: f32,
    errors: f32,
    syncs: f32,
    /// These four are in seconds.
    latency_p50: Option<f32>,
    latency_p99: Option<f32>,
    sync_p50: Option<f32>,
    sync_p99: Option<f32>,
}

/// The counters at one moment.
struct Reading {
    at: Instant,
    front: FrontEndFigures,
    log_writes: BTreeMap<u64, Histogram>,
}

type Counts = [u64; Histogram::BUCKETS];

impl History {
    /// Takes samples until `stopped` is closed.
    pub(super) fn run(&self, front: &FrontEnd, monitor: &Monitor, stopped: &Receiver<()>) {
        let mut earlier = Reading::now(front, monitor);
        while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            Thread::checkpoint();
            let health = monitor.health();
            self.events.lock().observe(&health);

            let reading = Reading::now(front, monitor);
            let mut samples = self.samples.lock();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back((reading.at, reading.since(&earlier)));
            earlier = reading;
        }
    }

    /// All samples, the oldest first.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let aged = |(at, sample): &(Instant, Sample)| Sample {
            age: at.elapsed().as_secs_f32(),
            ..*sample
        };
        self.samples.lock().iter().map(aged).collect()
    }
}

#[expect(clippy::cast_precision_loss, reason = "a chart needs few digits")]
impl Reading {
    fn now(front: &FrontEnd, monitor: &Monitor) -> Self {
        let members = monitor.local_members().into_iter();
        let log_writes =
            members.map(|(group, it)| (group, it.replicated().raft().counters().log_writes));
        Self { at: Instant::now(), front: front.figures(), log_writes: log_writes.collect() }
    }

    /// Computes the sample for the interval since `earlier`. The subtractions saturate, because `CONFIG RESETSTAT` may
    /// have reset a counter in between.
    fn since(&self, earlier: &Self) -> Sample {
        let seconds = (self.at - earlier.at).as_secs_f32();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f32 / seconds;

        let mut latency = Counts::default();
        add_growth(&mut latency, &self.front.latency, &earlier.front.latency);
        let mut syncs = Counts::default();
        let none = Histogram::default();
        for (group, writes) in &self.log_writes {
            add_growth(&mut syncs, writes, earlier.log_writes.get(group).unwrap_or(&none));
        }

        Sample {
            age: 0.0,
            commands: rate(self.front.commands, earlier.front.commands),
            errors: rate(self.front.errors, earlier.front.errors),
            syncs: rate(syncs.iter().sum(), 0),
            latency_p50: quantile(&latency, 0.5),
            latency_p99: quantile(&latency, 0.99),
            sync_p50: quantile(&syncs, 0.5),
            sync_p99: quantile(&syncs, 0.99),
        }
    }
}

fn add_growth(sums: &mut Counts, now: &Histogram, before: &Histogram) {
    for (bucket, sum) in sums.iter_mut().enumerate() {
        *sum += now.counts[bucket].saturating_sub(before.counts[bucket]);
    }
}

/// Estimates the quantile `share` of a histogram, in seconds.
///
/// As in Prometheus, the estimate interpolates linearly within a bucket. A quantile in the last, unbounded bucket is
/// reported as that bucket's lower bound.
#[expect(clippy::cast_precision_loss, reason = "a chart needs few digits")]
fn quantile(counts: &Counts, share: f32) -> Option<f32> {
    let mut rank = share * counts.iter().sum::<u64>() as f32;
    if rank == 0.0 {
        return None;
    }

    let mut lower = 0.0;
    for (count, bound) in counts.iter().zip(Histogram::BOUNDS_MICROS) {
        let count = *count as f32;
        let upper = bound as f32 / 1e6;
        if rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        rank -= count;
        lower = upper;
    }
    Some(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_lies_within_its_bucket() {
        let mut histogram = Histogram::default();
        assert_eq!(quantile(&histogram.counts, 0.5), None);

        (0..98).for_each(|_| histogram.record(Duration::from_micros(700)));
        (0..2).for_each(|_| histogram.record(Duration::from_secs(60)));
        assert!((0.0005..=0.001).contains(&quantile(&histogram.counts, 0.5).unwrap()));
        assert_eq!(quantile(&histogram.counts, 0.99), Some(10.0));
    }
}

//! Sends requests on a fixed schedule, and computes their latency percentiles for each second.
//!
//! A client that waits for a slow reply sends its next requests late. If their latency counted from
//! the time of sending, a stall would appear as one slow request per client (*coordinated omission*).
//! Latency therefore counts from the time at which a request was due, and no request is skipped.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

/// The name and the rank of each reported percentile.
pub(crate) const PERCENTILES: [(&str, usize); 3] = [("p50", 50), ("p99", 99), ("maximum", 100)];

/// One latency for each of the [`PERCENTILES`].
pub(crate) type Percentiles = [Duration; PERCENTILES.len()];

/// One completed request.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    /// When the request was due, relative to the start of the run.
    pub(crate) due: Duration,
    pub(crate) latency: Duration,
}

/// The times at which the requests of one `client` are due. The requests of all `clients` together
/// are evenly spaced.
pub(crate) fn schedule(client: u32, clients: u32, per_second: u32, seconds: u32) -> Vec<Duration> {
    let requests = (client..per_second * seconds).step_by(clients as usize);
    requests.map(|nth| Duration::from_secs(u64::from(nth)) / per_second).collect()
}

/// Calls `request` once for each time in `schedule`, but never before that time.
pub(crate) fn run(start: Instant, schedule: &[Duration], mut request: impl FnMut()) -> Vec<Sample> {
    let mut samples = Vec::with_capacity(schedule.len());
    for &due in schedule {
        let due_at = start + due;
        thread::sleep(due_at.saturating_duration_since(Instant::now()));
        request();
        samples.push(Sample { due, latency: due_at.elapsed() });
    }
    samples
}

/// The percentiles by the nearest-rank method. There must be at least one sample.
pub(crate) fn percentiles(samples: &[Sample]) -> Percentiles {
    let mut latencies: Vec<Duration> = samples.iter().map(|sample| sample.latency).collect();
    latencies.sort_unstable();
    PERCENTILES.map(|(_, percent)| latencies[(latencies.len() * percent).div_ceil(100) - 1])
}

/// The percentiles of the requests that were due in each second, in order of time. Grouping by the
/// time of the reply would leave the seconds of a stall empty.
pub(crate) fn by_second(samples: &[Sample]) -> Vec<Percentiles> {
    let mut seconds: BTreeMap<u64, Vec<Sample>> = BTreeMap::new();
    for sample in samples {
        seconds.entry(sample.due.as_secs()).or_default().push(*sample);
    }
    seconds.values().map(|second| percentiles(second)).collect()
}

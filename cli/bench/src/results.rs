//! The measurements of a run: latencies, errors, wrong answers and pauses.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use hdrhistogram::Histogram;

use super::workload::Kind;

/// The histograms resolve latencies of up to a minute, to three significant digits.
const LATENCY_MAX_NS: u64 = 60_000_000_000;
const DIGITS: u8 = 3;
/// The most wrong answers that are kept.
const WRONG_MAX: usize = 20;
/// The shortest pause that is listed. A pause is a time in which no client gets an answer.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// All results of a run.
pub(super) struct Results {
    pub(super) measured: Duration,
    pub(super) sets: Histogram<u64>,
    pub(super) gets: Histogram<u64>,
    pub(super) pings: Histogram<u64>,
    /// The number of errors, by their first word.
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) wrong: Vec<String>,
    /// The longest pause.
    pub(super) pause: Duration,
    /// The end and the length of each pause of at least [`PAUSE_MIN`].
    pub(super) pauses: Vec<(SystemTime, Duration)>,
}

impl Results {
    /// Empty results for a measurement of the given length.
    pub(super) fn new(measured: Duration) -> Self {
        let histogram =
            || Histogram::new_with_bounds(1, LATENCY_MAX_NS, DIGITS).expect("sane bounds");
        Self {
            measured,
            sets: histogram(),
            gets: histogram(),
            pings: histogram(),
            errors: BTreeMap::new(),
            wrong: Vec::new(),
            pause: Duration::ZERO,
            pauses: Vec::new(),
        }
    }

    /// Counts a request that was answered correctly.
    pub(super) fn record(&mut self, kind: Kind, latency: Duration) {
        let histogram = match kind {
            Kind::Set => &mut self.sets,
            Kind::Get => &mut self.gets,
            Kind::Ping => &mut self.pings,
            Kind::Remove => return,
        };
        histogram.saturating_record(u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX));
    }

    pub(super) fn note_wrong(&mut self, wrong: String) {
        if self.wrong.len() < WRONG_MAX {
            self.wrong.push(wrong);
        }
    }

    /// Notes a pause of length `silent` that ends now.
    pub(super) fn note_pause(&mut self, silent: Duration) {
        self.pause = self.pause.max(silent);
        if silent >= PAUSE_MIN {
            self.pauses.push((SystemTime::now(), silent));
        }
    }

    /// Counts an error by its first word.
    pub(super) fn count_error(&mut self, text: &str) {
        let first_word = text.split(' ').next().unwrap_or_default().to_owned();
        *self.errors.entry(first_word).or_default() += 1;
    }
}

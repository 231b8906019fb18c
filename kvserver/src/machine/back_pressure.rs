//! Tells the front end when writes must wait for key eviction. This is not part of the replicated state.
//!
//! When writes grow the data beyond `maxmemory`, the growth is counted as *debt*. Bytes that eviction frees reduce the
//! debt, and writes wait while the debt is high. If an operator lowers `maxmemory` below the current data size, that
//! excess is not counted as debt. Otherwise writers would be blocked until all of it had been evicted.

use std::collections::BTreeMap;
use std::mem;
use std::task::Waker;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Writes wait while the debt exceeds both `maxmemory` divided by this number, and `DEBT_BYTES_MIN`.
const DEBT_DIVISOR: u64 = 16;
const DEBT_BYTES_MIN: u64 = 1 << 20;

/// Each byte of growth adds this many bytes of debt. Eviction must then outpace the writes, so the data approaches a
/// lowered limit even under the heaviest load.
const GROWTH_FACTOR: u64 = 2;

/// Waiting writes resume when eviction has freed nothing for this long. Eviction needs a leader, so during an outage
/// the writes would otherwise wait forever instead of failing with the usual error.
const STALL_MAX: Duration = Duration::from_secs(2);

/// The back-pressure of one replica.
#[derive(Debug, Default)]
pub(crate) struct BackPressure(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The size of the data after the last entry, if it was above the limit.
    data_bytes: Option<u64>,
    debt_bytes: u64,
    /// While the debt is high: the time at which writes resume if eviction makes no progress.
    holds_until: Option<Instant>,
    /// The wakers of the waiting writers, by client id.
    writers: BTreeMap<u64, Waker>,
}

impl BackPressure {
    /// Updates the debt after a log entry has been applied, and wakes the writers if they may continue.
    /// `size_above_limit` holds the data size and `maxmemory`, or is `None` if no eviction is needed.
    pub(super) fn update(&self, size_above_limit: Option<(u64, u64)>) {
        let mut state = self.0.lock();
        let writers = match size_above_limit {
            Some((data_bytes, limit)) => state.account(data_bytes, limit),
            None => mem::take(&mut *state).writers,
        };
        drop(state);
        writers.into_values().for_each(Waker::wake);
    }

    /// Returns the time until which writes must wait, or `None` if they need not wait. `writer` is the id and the waker
    /// of a waiting client, which is woken if the wait ends before that time.
    pub(crate) fn holds_until(&self, writer: Option<(u64, Waker)>) -> Option<Instant> {
        let mut state = self.0.lock();
        let until = state.holds_until.filter(|until| Instant::now() < *until)?;
        state.writers.extend(writer);
        Some(until)
    }
}

impl State {
    /// Updates the debt, and returns the writers that may continue.
    fn account(&mut self, data_bytes: u64, limit: u64) -> BTreeMap<u64, Waker> {
        let bytes_before = self.data_bytes.replace(data_bytes).unwrap_or(data_bytes);
        let added = data_bytes.saturating_sub(bytes_before);
        let freed = bytes_before.saturating_sub(data_bytes);
        let debt_bytes = (self.debt_bytes + GROWTH_FACTOR * added).saturating_sub(freed);
        self.debt_bytes = debt_bytes.min(data_bytes - limit);

        if self.debt_bytes <= DEBT_BYTES_MIN.max(limit / DEBT_DIVISOR) {
            self.holds_until = None;
            return mem::take(&mut self.writers);
        }
        if freed > 0 || self.holds_until.is_none() {
            self.holds_until = Some(Instant::now() + STALL_MAX);
        }
        BTreeMap::new()
    }
}

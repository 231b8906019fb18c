//! The counters that change with every request, and a copy of all counters for monitoring.
//!
//! Each event loop counts in cache lines of its own, and a reader adds them up.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use oarlock_raft::Histogram;

/// The number of counter stripes. Threads share a stripe only if there are more counting threads
/// than this.
const STRIPES: usize = 8;

/// The counters of a front end at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FrontEndFigures {
    /// The number of connected clients.
    pub clients: u64,
    /// The most clients that may be connected.
    pub clients_max: u64,
    /// The memory that all clients hold, in bytes.
    pub clients_bytes: u64,
    /// The memory that the whole process has now, in bytes.
    pub resident_bytes: u64,
    /// How many connections were accepted.
    pub connections: u64,
    /// How many connections were turned away or closed by the node.
    pub dropped_clients: u64,
    /// How many logins had a wrong user or password.
    pub failed_logins: u64,
    /// How many commands were executed.
    pub commands: u64,
    /// How many replies were errors.
    pub errors: u64,
    /// How many reads of a key found something.
    pub hits: u64,
    /// How many reads of a key found nothing.
    pub misses: u64,
    /// How many commands have entered the slow log.
    pub slow_commands: u64,
    /// How long the store took to answer each data command.
    pub latency: Histogram,
}

/// The counters of one thread. Processors fetch cache lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Stripe {
    hits: AtomicU64,
    misses: AtomicU64,
    latency_micros: AtomicU64,
    latency_counts: [AtomicU64; Histogram::BUCKETS],
}

/// The latency of commands, and the hits and misses of reads.
#[derive(Debug, Default)]
pub(in crate::resp) struct RequestStats {
    stripes: [Stripe; STRIPES],
}

impl RequestStats {
    /// Counts `commands` that were answered together after `took`.
    pub(in crate::resp) fn count_latency(&self, commands: usize, took: Duration) {
        let stripe = self.own_stripe();
        let commands = commands as u64;
        let micros = took.as_micros() as u64;
        stripe.latency_counts[Histogram::bucket_of(micros)].fetch_add(commands, Ordering::Relaxed);
        stripe.latency_micros.fetch_add(commands * micros, Ordering::Relaxed);
    }

    pub(in crate::resp) fn count_lookups(&self, hits: u64, misses: u64) {
        let stripe = self.own_stripe();
        if hits > 0 {
            stripe.hits.fetch_add(hits, Ordering::Relaxed);
        }
        if misses > 0 {
            stripe.misses.fetch_add(misses, Ordering::Relaxed);
        }
    }

    pub(in crate::resp) fn hits(&self) -> u64 {
        self.sum(|stripe| &stripe.hits)
    }

    pub(in crate::resp) fn misses(&self) -> u64 {
        self.sum(|stripe| &stripe.misses)
    }

    pub(super) fn latency(&self) -> Histogram {
        let mut latency = Histogram::default();
        latency.sum = Duration::from_micros(self.sum(|stripe| &stripe.latency_micros));
        for (bucket, count) in latency.counts.iter_mut().enumerate() {
            *count = self.sum(|stripe| &stripe.latency_counts[bucket]);
        }
        latency
    }

    /// Sets the counters of `INFO` to zero. The latency is not among them.
    pub(super) fn reset(&self) {
        for stripe in &self.stripes {
            stripe.hits.store(0, Ordering::Relaxed);
            stripe.misses.store(0, Ordering::Relaxed);
        }
    }

    fn sum(&self, counter: impl Fn(&Stripe) -> &AtomicU64) -> u64 {
        self.stripes.iter().map(|stripe| counter(stripe).load(Ordering::Relaxed)).sum()
    }

    fn own_stripe(&self) -> &Stripe {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static POSITION: usize = THREADS.fetch_add(1, Ordering::Relaxed) % STRIPES;
        }
        &self.stripes[POSITION.with(|position| *position)]
    }
}

/// How much memory the process has; 0 if the system does not tell.
pub(in crate::resp) fn resident_bytes() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let resident = pages.split(' ').nth(1).and_then(|field| field.parse::<usize>().ok());
    resident.unwrap_or(0) * rustix::param::page_size()
}

/// The time by this node's wall clock.
pub(in crate::resp) fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

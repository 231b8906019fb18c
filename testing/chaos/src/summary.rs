//! The totals of a campaign.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::faults::FaultKind;
use crate::network::Network;
use crate::queues::QueueCounts;
use crate::record::CallCounts;
use crate::round::RoundReport;

/// The counts of a campaign.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The kind of network between the nodes.
    pub network: String,
    /// Rounds run.
    pub rounds: u64,
    /// The seeds of the rounds that failed.
    pub failed: Vec<u64>,
    /// The number of rounds whose linearizability check timed out. They count as failed.
    pub undecided: u64,
    /// How long it all took.
    pub took: Duration,
    /// The number of keys that clients wrote exactly once, with an acknowledgement. The checks have read each of these
    /// keys back.
    pub single_writes: u64,
    faults: BTreeMap<FaultKind, u64>,
    counts: CallCounts,
    queues: QueueCounts,
    operations: u64,
    longest_pause: Duration,
}

impl Summary {
    /// An empty summary for a campaign on `network`.
    pub(crate) fn on(network: &Network) -> Self {
        Self { network: network.to_string(), ..Self::default() }
    }

    /// How many jobs were acknowledged to their producers.
    pub fn jobs(&self) -> usize {
        self.queues.jobs.acknowledged
    }

    /// How many messages the subscribers received together.
    pub fn messages(&self) -> usize {
        self.queues.messages_received
    }

    pub(crate) fn add(&mut self, report: &RoundReport) {
        self.rounds += 1;
        if !report.failures.is_empty() {
            self.failed.push(report.seed);
        }
        self.undecided += u64::from(report.undecided);
        self.single_writes += report.record.acknowledged.len() as u64;
        for (&kind, count) in &report.faults {
            *self.faults.entry(kind).or_default() += count;
        }
        let counts = report.record.counts;
        self.counts.answered += counts.answered;
        self.counts.unknown += counts.unknown;
        self.counts.refused += counts.refused;
        self.queues += report.queues;
        self.operations += report.record.history.len() as u64;
        self.longest_pause = self.longest_pause.max(report.record.longest_pause);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.took.as_secs_f64() / 60.0;
        let faults: u64 = self.faults.values().sum();
        writeln!(f, "network: {}", self.network)?;
        writeln!(f, "{} rounds in {minutes:.1} minutes, {faults} faults:", self.rounds)?;
        for (kind, count) in &self.faults {
            writeln!(f, "  {:<10} {count}", kind.name())?;
        }
        let CallCounts { answered, unknown, refused } = self.counts;
        writeln!(f, "calls: {answered} answered, {unknown} unknown, {refused} refused")?;
        writeln!(f, "checked for linearizability: {} operations", self.operations)?;
        writeln!(f, "acknowledged single writes read back: {}", self.single_writes)?;
        writeln!(f, "queues: {}", self.queues)?;
        writeln!(f, "longest pause: {:.1} s", self.longest_pause.as_secs_f64())?;
        write!(f, "failed: {}, of these undecided: {}", self.failed.len(), self.undecided)?;
        if !self.failed.is_empty() {
            write!(f, " (seeds {:?})", self.failed)?;
        }
        Ok(())
    }
}

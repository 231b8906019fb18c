//! [`Coverage`]: in how many runs each workload was active together with each other workload and each fault.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::features::Feature;

/// Records, for each second of a run, which workloads sent a request and which kinds of fault were in effect. Coverage
/// is computed from this record, so a workload or fault that the seed selected but that never did anything does not
/// count.
pub(super) struct Activity {
    /// For each feature, one bit for each second since the workloads began.
    seconds: Vec<AtomicU64>,
}

impl Default for Activity {
    fn default() -> Self {
        let features = Feature::WORKLOADS.iter().chain(Feature::FAULTS);
        Self { seconds: features.map(|_| AtomicU64::new(0)).collect() }
    }
}

impl Activity {
    /// Records that `feature` was active during `time`.
    pub(super) fn record(&self, feature: Feature, time: Range<Duration>) {
        for second in time.start.as_secs()..=time.end.as_secs().min(u64::from(u64::BITS) - 1) {
            self.seconds[feature as usize].fetch_or(1 << second, Ordering::Relaxed);
        }
    }

    /// The [cells](cells) whose two features were active within the same second.
    pub(super) fn covered_cells(&self) -> Vec<Cell> {
        let seconds = |feature: Feature| self.seconds[feature as usize].load(Ordering::Relaxed);
        cells().filter(|&(one, other)| seconds(one) & seconds(other) != 0).collect()
    }
}

/// A cell of the coverage tables. It pairs a workload with either a fault or another workload. To count each pair once,
/// the other workload is always one that is declared earlier.
pub(crate) type Cell = (Feature, Feature);

fn cells() -> impl Iterator<Item = Cell> {
    Feature::WORKLOADS.iter().enumerate().flat_map(|(position, &workload)| {
        let others = Feature::WORKLOADS[..position].iter().chain(Feature::FAULTS);
        others.map(move |&other| (workload, other))
    })
}

/// The number of runs for each pair of workloads, and for each workload with each fault. It is displayed as two tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<Cell, u64>);

impl Coverage {
    pub(crate) fn from_run(covered: &[Cell]) -> Self {
        Self(covered.iter().map(|&cell| (cell, 1)).collect())
    }

    /// Adds the coverage of other runs.
    pub fn merge(&mut self, other: &Self) {
        for (&cell, runs) in &other.0 {
            *self.0.entry(cell).or_default() += runs;
        }
    }

    /// How many combinations there are.
    pub fn cell_count() -> usize {
        cells().count()
    }

    /// The combinations that no run has had.
    pub fn empty_cells(&self) -> Vec<(Feature, Feature)> {
        cells().filter(|cell| !self.0.contains_key(cell)).collect()
    }

    fn write_row(
        &self,
        f: &mut fmt::Formatter<'_>,
        row: usize,
        columns: &[Feature],
    ) -> fmt::Result {
        let workload = Feature::WORKLOADS[row];
        write!(f, "{:>2} {:<15}", row + 1, workload.name())?;
        for &other in columns {
            match self.0.get(&(workload, other)) {
                Some(runs) => write!(f, " {runs:>3}")?,
                None => write!(f, "   -")?,
            }
        }
        writeln!(f)
    }
}

fn write_header(f: &mut fmt::Formatter<'_>, labels: impl Iterator<Item = String>) -> fmt::Result {
    write!(f, "{:18}", "")?;
    labels.into_iter().try_for_each(|label| write!(f, " {label:>3}"))?;
    writeln!(f)
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = 0..Feature::WORKLOADS.len();

        writeln!(f, "Runs in which two workloads were active in the same second:")?;
        write_header(f, rows.clone().skip(1).map(|number| number.to_string()))?;
        for row in rows.clone() {
            self.write_row(f, row, &Feature::WORKLOADS[..row])?;
        }

        writeln!(f, "\nRuns in which a workload was active during a fault:")?;
        let letters = || ('a'..).zip(Feature::FAULTS);
        write_header(f, letters().map(|(letter, _)| letter.to_string()))?;
        for row in rows {
            self.write_row(f, row, Feature::FAULTS)?;
        }
        let legend: Vec<String> =
            letters().map(|(letter, fault)| format!("{letter} {}", fault.name())).collect();
        legend.chunks(6).try_for_each(|line| writeln!(f, "{}", line.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::random::{millis, secs};

    #[test]
    fn features_cover_a_cell_only_if_they_are_active_at_the_same_time() {
        let activity = Activity::default();
        activity.record(Feature::Jobs, millis(1200)..millis(1200));
        activity.record(Feature::Caches, millis(1900)..millis(1900));
        activity.record(Feature::Users, secs(5)..secs(5));
        activity.record(Feature::Kill, secs(3)..secs(600));

        let covered = activity.covered_cells();
        assert_eq!(covered, [(Feature::Jobs, Feature::Caches), (Feature::Users, Feature::Kill)]);
        assert_eq!(Coverage::from_run(&covered).empty_cells().len(), Coverage::cell_count() - 2);
    }
}

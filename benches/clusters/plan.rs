//! How long and how often the parts measure.

use std::path::PathBuf;

/// The settings of one run, from the command line.
pub(crate) struct Plan {
    /// Run everything once and briefly, to see that it works.
    pub(crate) is_test: bool,
    /// Whether the results go into the manual.
    pub(crate) writes: bool,
    pub(crate) rounds: usize,
    /// The length of one measurement.
    pub(crate) seconds: f64,
    /// The parent of the nodes' directories.
    pub(crate) dir: PathBuf,
}

impl Plan {
    /// A plan with the same total time, but with measurements that are three times as long. Use it
    /// for effects that take time to show.
    pub(crate) fn with_long_turns(&self) -> Self {
        let rounds = self.rounds.div_ceil(3);
        Self { rounds, seconds: self.seconds * 3.0, dir: self.dir.clone(), ..*self }
    }
}

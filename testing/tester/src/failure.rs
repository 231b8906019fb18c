//! A test failure and the steps that reproduce it, formatted for the user.

use std::fmt::{self, Debug, Display};
use std::time::Duration;

use crate::finding::{Finding, Problem};
use crate::plan::Plan;

/// What a [`Tester`](crate::Tester) has found. Its text says what differed, and lists the steps that lead to it.
#[derive(Clone)]
pub struct Failure {
    pub(crate) seed: u64,
    pub(crate) finding: Finding,
    pub(crate) plan: Plan,
}

impl Failure {
    /// The kind of the failure.
    pub fn problem(&self) -> Problem {
        self.finding.problem
    }

    /// The seed of the run, for [`Tester::seeds`](crate::Tester::seeds).
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The number of commands, reads and faults that are needed to reproduce the failure, after the tester has removed
    /// the unnecessary ones. It is 0 if the failure was found in the *long run*, which applies many commands to two
    /// copies of the state machine without a cluster.
    pub fn steps(&self) -> usize {
        self.plan.steps.len()
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, finding, plan } = self;
        writeln!(f, "{}\n", finding.text)?;
        if !plan.steps.is_empty() {
            let network =
                if plan.is_network_faulty { ", while messages are lost and late" } else { "" };
            writeln!(f, "These steps lead to it{network}:")?;
        }

        let mut time = Duration::ZERO;
        for step in &plan.steps {
            writeln!(f, "{:>7} ms  {}", time.as_millis(), step.action)?;
            time += step.pause;
        }
        write!(f, "The seed is {seed}. To run it alone, add `.seeds({seed}..={seed})`.")
    }
}

/// `unwrap` and a test's `?` print this.
impl Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

//! Measures the rate of one command with `redis-benchmark`.

use std::process::Command;

use crate::harness::system::System;
use crate::plan::Plan;

/// The text that a benchmark prints in place of its table if the programs that it needs are not
/// installed.
pub(super) const NOT_INSTALLED: &str =
    "Not measured: install `redis-server` and `redis-benchmark`.\n";

/// A test sends this fraction of the commands.
const TEST_DIVISOR: usize = 100;

/// Whether `redis-server` and `redis-benchmark` can be run.
pub(super) fn is_installed() -> bool {
    let has_benchmark = Command::new("redis-benchmark").arg("--version").output().is_ok();
    has_benchmark && System::Redis.version().is_some()
}

/// One command, and how it is sent.
#[derive(Clone)]
pub(super) struct Load {
    /// The words of the command. Each `__rand_int__` becomes a random number of twelve digits.
    pub(super) command: String,
    /// The random numbers are below this one.
    pub(super) numbers: usize,
    pub(super) clients: usize,
    /// How many commands a client sends before it reads their replies.
    pub(super) depth: usize,
    /// How many commands one turn has: enough for about a second.
    pub(super) count: usize,
}

impl Load {
    /// Runs this load at `addr` for the length of one measurement, and returns the commands per
    /// second. Panics on an error reply.
    pub(super) fn rate_at(&self, addr: &str, plan: &Plan) -> f64 {
        let (host, port) = addr.split_once(':').expect("an address has a port");
        let count = if plan.is_test { self.count / TEST_DIVISOR } else { self.count };
        let mut command = Command::new("redis-benchmark");
        command.args(["--csv", "-h", host, "-p", port]);
        for (flag, number) in
            [("-r", self.numbers), ("-c", self.clients), ("-P", self.depth), ("-n", count)]
        {
            command.args([flag, &number.to_string()]);
        }

        let output = command.args(self.command.split(' ')).output().expect("the load starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "`{}` failed at {addr}: {errors}", self.command);

        // The last line has the command, the rate and the latencies, each in quotes.
        let report = String::from_utf8_lossy(&output.stdout);
        let rate = report.lines().last().and_then(|line| line.split("\",\"").nth(1)?.parse().ok());
        rate.unwrap_or_else(|| panic!("`redis-benchmark` printed no rate: {report}"))
    }
}

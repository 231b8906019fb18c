//! One measurement: a run of `oarlock bench` in a process of its own.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use super::nodes::Nodes;
use crate::document::median;
use crate::plan::Plan;

/// The result of one measurement. A `kind` of request is `set` or `get`.
#[derive(Clone, Debug)]
pub(crate) struct Figures {
    json: serde_json::Value,
    /// The nodes' processor time for each answer, in microseconds.
    pub(crate) server_us: f64,
}

impl Figures {
    fn number(&self, kind: &str, name: &str) -> f64 {
        self.json[kind][name].as_f64().unwrap_or(0.0)
    }

    pub(crate) fn per_second(&self, kind: &str) -> f64 {
        self.number(kind, "per_second")
    }

    /// The latency in milliseconds at a `percentile` such as `p99_ms`.
    pub(crate) fn latency(&self, kind: &str, percentile: &str) -> f64 {
        self.number(kind, percentile)
    }
}

/// Runs `oarlock bench` with `flags`. Returns `None` if the command failed or got a wrong reply.
///
/// The nodes' processor time counts from the moment when the load has created its keys.
fn run(nodes: &Nodes, flags: &[&str]) -> Option<Figures> {
    let mut cpu_before = nodes.cpu();
    let mut command = nodes.bench_command(flags);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("`oarlock bench` starts");

    let stderr = BufReader::new(child.stderr.take().expect("standard error is piped"));
    for line in stderr.lines().map_while(Result::ok) {
        if line.ends_with("keys are written") {
            cpu_before = nodes.cpu();
        }
    }
    let output = child.wait_with_output().expect("`oarlock bench` exits");
    let cpu_used = nodes.cpu().saturating_sub(cpu_before);
    if !output.status.success() {
        return None;
    }

    let json: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("`oarlock bench` prints JSON");
    let count = |kind: &str| json[kind]["count"].as_f64().unwrap_or(0.0);
    let answered = count("set") + count("get");
    let server_us = cpu_used.as_secs_f64() * 1e6 / answered.max(1.0);
    Some(Figures { json, server_us })
}

/// Runs `oarlock bench` for the length of one measurement in `plan`, and panics if it fails. There
/// is no warm-up, so that the processor time and the count of replies cover the same period.
pub(crate) fn measure(plan: &Plan, nodes: &Nodes, flags: &[&str]) -> Figures {
    let seconds = plan.seconds.to_string();
    let all = [&["--seconds", &seconds, "--warmup", "0"], flags].concat();
    let figures = run(nodes, &all);
    figures.unwrap_or_else(|| panic!("{:?} gave wrong answers, or none: {flags:?}", nodes.system))
}

/// The flags for a closed loop over 1,000 keys.
pub(crate) fn closed_loop<'a>(clients: &'a str, reads_percent: &'a str) -> [&'a str; 6] {
    ["--clients", clients, "--reads", reads_percent, "--keys", "1000"]
}

/// The median of one figure over the rounds.
pub(crate) fn median_of(rounds: &[Figures], figure: impl Fn(&Figures) -> f64) -> f64 {
    median(rounds.iter().map(figure).collect())
}

/// Divides the rate of `ours` by the rate of `theirs` in each round, and returns the median.
pub(crate) fn median_ratio(ours: &[Figures], theirs: &[Figures], kind: &str) -> f64 {
    let rounds = ours.iter().zip(theirs);
    median(rounds.map(|(ours, theirs)| ours.per_second(kind) / theirs.per_second(kind)).collect())
}

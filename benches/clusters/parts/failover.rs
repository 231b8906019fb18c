//! How long clients wait when the leader is killed or stopped.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::Signal;

use crate::document::median;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// The leader gets its signal this long after the load began.
const SIGNAL_AFTER: Duration = Duration::from_millis(700);
const LOAD_SECONDS: &str = "3";
/// A pause in the replies is attributed to the signal only if it begins at most this long after the
/// signal. A later pause has another cause, usually the disk.
const BEGINS_WITHIN_SECONDS: f64 = 0.05;

/// Returns the table of pauses: times in which none of 16 writing clients gets an answer.
pub(crate) fn pauses(plan: &Plan) -> String {
    let mut nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let rounds = if plan.is_test { 1 } else { plan.with_long_turns().rounds * 4 };
    let mut table =
        "| the leader is | times | median ms | longest ms |\n|---|---|---|---|\n".to_owned();
    for (name, signal) in [("killed (SIGKILL)", Signal::KILL), ("stopped (SIGTERM)", Signal::TERM)]
    {
        let pauses: Vec<f64> = (0..rounds).map(|_| pause(&mut nodes, signal, plan)).collect();
        let longest = pauses.iter().copied().fold(0.0, f64::max);
        _ = writeln!(table, "| {name} | {rounds} | {:.0} | {longest:.0} |", median(pauses));
    }
    table
}

/// Signals the leader under load, and restarts it afterwards. Returns the pause in milliseconds.
fn pause(nodes: &mut Nodes, signal: Signal, plan: &Plan) -> f64 {
    let leader = nodes.leader();
    let path = plan.dir.join("pauses.csv");
    let file = path.to_str().expect("the path is UTF-8");
    let flags = ["--clients", "16", "--warmup", "0.2", "--seconds", LOAD_SECONDS, "--pauses", file];
    let mut command = nodes.bench_command(&flags);
    let load = command.stdout(Stdio::piped()).spawn().expect("`oarlock bench` starts");

    std::thread::sleep(SIGNAL_AFTER);
    let signalled = SystemTime::now().duration_since(UNIX_EPOCH).expect("later than 1970");
    nodes.end(leader, signal);
    let output = load.wait_with_output().expect("`oarlock bench` exits");
    nodes.start_node(leader);

    assert!(output.status.success(), "the load failed, or got a wrong answer");
    let pauses = std::fs::read_to_string(path).expect("the load wrote its pauses");
    pause_at_signal(&pauses, signalled.as_secs_f64())
}

/// Returns the longest pause, in milliseconds, that was in progress at the time `signalled` or
/// began soon after. Each line of `pauses` has the start time and the length of one pause.
fn pause_at_signal(pauses: &str, signalled: f64) -> f64 {
    let lines = pauses.lines().filter_map(|line| {
        let (began, ms) = line.split_once(',')?;
        Some((began.parse::<f64>().ok()?, ms.parse::<f64>().ok()?))
    });
    let at_signal = lines.filter(|(began, ms)| {
        (signalled - ms / 1e3..signalled + BEGINS_WITHIN_SECONDS).contains(began)
    });
    at_signal.map(|(_, ms)| ms).reduce(f64::max).expect("the loss of the leader causes a pause")
}

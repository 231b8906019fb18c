//! How long clients wait when the leader goes: killed, or told to stop.

use std::fmt::Write as _;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::process::Signal;

use crate::nodes::{Nodes, System};
use crate::{Plan, load, median};

/// When the leader goes, after the load began, and how long that goes on.
const GOES_AFTER: Duration = Duration::from_millis(700);
const LOAD_SECONDS: &str = "3";
/// A pause that begins later is another matter: the disk's, mostly.
const BEGINS_WITHIN: f64 = 0.05;

/// The time without any answer when the leader goes, in rounds of 16 clients that put.
pub(crate) fn pauses(plan: &Plan) -> String {
    let mut nodes = Nodes::start(System::Oarlock, 3, &plan.dir);
    let rounds = if plan.is_test { 1 } else { plan.with_long_turns().rounds * 4 };
    let mut table = format!(
        "### When the leader goes\n\nThe longest time without an answer to any of 16 clients at all \
         three nodes, which put without a pause, of those that began within 50 ms; {rounds} times \
         each.\n\n\
         | the leader is | median ms | longest ms |\n|---|---|---|\n"
    );
    for (name, signal) in
        [("killed (SIGKILL)", Signal::KILL), ("told to stop (SIGTERM)", Signal::TERM)]
    {
        let found: Vec<f64> = (0..rounds).map(|_| pause(&mut nodes, signal, plan)).collect();
        let longest = found.iter().copied().fold(0.0, f64::max);
        _ = writeln!(table, "| {name} | {:.0} | {longest:.0} |", median(found));
    }
    table
}

/// In milliseconds.
fn pause(nodes: &mut Nodes, signal: Signal, plan: &Plan) -> f64 {
    let leader = nodes.leader();
    let path = plan.dir.join("pauses.csv");
    let file = path.to_str().expect("a path of letters");
    let flags = ["--clients", "16", "--warmup", "0.2", "--seconds", LOAD_SECONDS, "--pauses", file];
    let mut command = load::command(nodes, &flags);
    let load = command.stdout(Stdio::piped()).spawn().expect("the program starts");
    std::thread::sleep(GOES_AFTER);
    let went = SystemTime::now().duration_since(UNIX_EPOCH).expect("later than 1970");
    nodes.end(leader, signal);
    let output = load.wait_with_output().expect("it is ours");
    nodes.start_node(leader);
    assert!(output.status.success(), "no answer is wrong under any leader");
    let pauses = std::fs::read_to_string(path).expect("it was written");
    of_leader(&pauses, went.as_secs_f64())
}

/// The longest pause that was not over when the leader went, or began soon afterwards.
fn of_leader(pauses: &str, went: f64) -> f64 {
    let lines = pauses.lines().filter_map(|line| {
        let (began, ms) = line.split_once(',')?;
        Some((began.parse::<f64>().ok()?, ms.parse::<f64>().ok()?))
    });
    let of_leader =
        lines.filter(|(began, ms)| (went - ms / 1e3..went + BEGINS_WITHIN).contains(began));
    of_leader.map(|(_, ms)| ms).reduce(f64::max).expect("a client notices that the leader goes")
}

//! The tables that compare libraries. Each row is printed as soon as it is measured.

use std::fmt::Write as _;
use std::path::Path;

use super::baseline::Baseline;
use super::failover::isolate;
use super::openraft::OpenRaft;
use super::ours::Ours;
use super::raft_rs::RaftRs;
use super::turns::{self, Contender, Load, Plan};
use crate::document::{grouped, machine, median};

const LOADS: [(&str, Load); 5] = [
    ("1", Load::Callers(1)),
    ("16", Load::Callers(16)),
    ("64", Load::Callers(64)),
    ("256", Load::Callers(256)),
    ("1,000 in flight", Load::InFlight),
];

type Start = fn(&Path) -> Contender;

/// Compares the systems with their logs in memory.
pub fn memory(plan: Plan, parent: &Path) -> String {
    let sides: [(&str, Start); 4] = [
        ("Oarlock", |_| Contender::new(Ours::start(None))),
        ("baseline", |_| Contender::new(Baseline::start())),
        ("raft-rs", |_| Contender::new(RaftRs::start(None))),
        ("openraft", |_| Contender::new(OpenRaft::start(None))),
    ];
    table(plan, parent, &sides)
}

/// Compares the systems with their logs on disk.
pub fn disk(plan: Plan, parent: &Path) -> String {
    let sides: [(&str, Start); 3] = [
        ("Oarlock", |dir| Contender::new(Ours::start(Some(dir)))),
        ("raft-rs", |dir| Contender::new(RaftRs::start(Some(dir)))),
        ("openraft", |dir| Contender::new(OpenRaft::start(Some(dir)))),
    ];
    table(plan, parent, &sides)
}

/// Measures how long Oarlock takes to replace an isolated leader.
pub fn failover(plan: Plan) -> String {
    let mut text = String::new();
    say(&mut text, &machine());
    let (median, longest) = isolate(plan);
    let [median, longest] = [median, longest].map(|time| time.as_millis());
    let times = plan.failovers;
    say(&mut text, "\n| times | median ms | longest ms |\n|---|---|---|");
    say(&mut text, &format!("| {times} | {median} | {longest} |"));
    text
}

/// Returns a table with the commands per second of each system in `sides`. The table also has the
/// ratio of the first system (Oarlock) to each other system, computed within each round. All
/// figures are medians over the rounds.
fn table(plan: Plan, parent: &Path, sides: &[(&str, Start)]) -> String {
    let mut text = String::new();
    say(&mut text, &machine());
    let names: Vec<&str> = sides.iter().map(|(name, _)| *name).collect();
    let times: Vec<String> = names[1..].iter().map(|name| format!("Oarlock ÷ {name}")).collect();
    let columns = names.len() + times.len();
    say(&mut text, &format!("\n| callers | {} | {} |", names.join(" | "), times.join(" | ")));
    say(&mut text, &format!("|---|{}", "---|".repeat(columns)));

    for (name, load) in LOADS {
        let dir = tempfile::tempdir_in(parent).expect("a directory for the bench");
        let mut contenders: Vec<_> = sides.iter().map(|(_, start)| start(dir.path())).collect();
        let rates = turns::run(plan, load, &mut contenders);
        let mut line = format!("| {name} |");
        for rates in &rates {
            _ = write!(line, " {} |", grouped(median(rates.clone())));
        }
        for others in &rates[1..] {
            _ = write!(line, " {:.2} |", median(ratios(&rates[0], others)));
        }
        say(&mut text, &line);
    }
    text
}

/// Divides each of `these` by the value of `others` from the same round.
pub fn ratios(these: &[f64], others: &[f64]) -> Vec<f64> {
    these.iter().zip(others).map(|(this, other)| this / other).collect()
}

/// Prints a line, and appends it to `text`.
pub fn say(text: &mut String, line: &str) {
    println!("{line}");
    text.push_str(line);
    text.push('\n');
}

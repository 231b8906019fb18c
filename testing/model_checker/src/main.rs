//! The command line of the model checker.

#[cfg(feature = "mistakes")]
mod mutants;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use oarlock_model_checker::{Progress, Scenario, check, scenarios};

const USAGE: &str = "\
Usage: oarlock-check quick [NAME...]   check the quick set, or the named scenarios of it
       oarlock-check full [NAME...]    check the full set, or the named scenarios of it
       oarlock-check mutants           check that the quick set finds the planted bugs";

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if arguments.iter().any(|argument| matches!(*argument, "--help" | "-h")) {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    // Otherwise the check would pass, and appear to have missed the bug.
    if !cfg!(feature = "mistakes") && std::env::var_os("OARLOCK_MISTAKE").is_some() {
        return usage_error(
            "OARLOCK_MISTAKE is set, but this build has no planted bugs: build with --features mistakes",
        );
    }

    match arguments[..] {
        ["quick", ref names @ ..] => run(scenarios::quick(), names),
        ["full", ref names @ ..] => run(scenarios::full(), names),
        #[cfg(feature = "mistakes")]
        ["mutants"] => mutants::run(),
        #[cfg(not(feature = "mistakes"))]
        ["mutants"] => {
            usage_error("this build has no planted bugs: build with --features mistakes")
        }
        _ => usage_error(USAGE),
    }
}

fn usage_error(message: &str) -> ExitCode {
    eprintln!("{message}");
    ExitCode::from(2)
}

/// Checks scenarios until one fails, and prints a row of the manual's table for each.
fn run(mut set: Vec<Scenario>, names: &[&str]) -> ExitCode {
    let known: Vec<&str> = set.iter().map(|scenario| scenario.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return usage_error(&format!(
            "there is no scenario '{name}': choose from {}",
            known.join(", ")
        ));
    }
    set.retain(|scenario| names.is_empty() || names.contains(&scenario.name));

    println!(
        "| Scenario | Peers | Terms | Entries | Delayed | Lost | Other bounds | States | Depth | Time |"
    );
    println!("|---|---|---|---|---|---|---|---:|---:|---:|");
    for scenario in &set {
        let name = scenario.name;
        let started = Instant::now();
        let mut reported = started;
        let report = |Progress { states, queued, peer_states, depth }| {
            if reported.elapsed() >= PROGRESS_INTERVAL {
                reported = Instant::now();
                eprintln!(
                    "{name}: {} states, {} to explore, {} states of peers, depth {depth}, {} s",
                    grouped(states),
                    grouped(queued),
                    grouped(peer_states),
                    started.elapsed().as_secs()
                );
            }
        };
        match check(scenario, report) {
            Ok(Progress { states, depth, .. }) => println!(
                "| `{name}` | {} | {} | {depth} | {:.1} s |",
                scenario.bounds().join(" | "),
                grouped(states),
                started.elapsed().as_secs_f64()
            ),
            Err(failure) => {
                println!("{failure}\nscenario {name} fails");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

/// `number` with commas between the thousands.
fn grouped(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

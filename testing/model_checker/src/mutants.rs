//! Shows that the quick set finds the planted bugs of `raft/src/mistake.rs`.

use std::process::{Command, ExitCode, Output};

use oarlock_raft::{MISTAKE_VARIABLE, Mistake};

/// Why the checker is not expected to find `mistake`. Every other mistake must be found.
fn exemption(mistake: Mistake) -> Option<&'static str> {
    match mistake {
        Mistake::StaleAppendResetsTimer
        | Mistake::RefusedVoteResetsTimer
        | Mistake::SameTimeouts => Some("only delays elections"),
        Mistake::NeverStepsDown | Mistake::PreVoteHidesTerm | Mistake::IgnoresHigherTerm => {
            Some("can block progress, but is safe")
        }
        Mistake::BacksUpOneByOne | Mistake::SendsAllAgain | Mistake::NeverCompacts => {
            Some("only wastes time or space")
        }
        _ => None,
    }
}

/// Prints a table of the results. A process can activate only one mutant, so each gets its own.
pub(crate) fn run() -> ExitCode {
    // Otherwise a single violation in the unchanged rules would count as finding every mutant.
    let baseline = run_quick_set("");
    if !baseline.status.success() {
        eprintln!("{}", String::from_utf8_lossy(&baseline.stdout));
        eprintln!("the quick set fails without a planted bug");
        return ExitCode::FAILURE;
    }

    let mut missed = 0;
    println!("| Planted bug | Scenario | Transitions | Invariant |\n|---|---|---:|---|");
    for &mistake in Mistake::ALL {
        let name = format!("{mistake:?}");
        if let Some(reason) = exemption(mistake) {
            println!("| `{name}` | not a safety bug: {reason} | | |");
            continue;
        }

        let output = run_quick_set(&name);
        if let Some(cells) = violation(&String::from_utf8_lossy(&output.stdout)) {
            println!("| `{name}` | {cells} |");
        } else {
            println!("| `{name}` | NOT FOUND | | |");
            missed += 1;
        }
    }

    if missed > 0 {
        eprintln!("{missed} planted bugs were not found");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Checks the quick set in a child process, with the mutant `name`. An empty name selects none.
fn run_quick_set(name: &str) -> Output {
    let program = std::env::current_exe().expect("the program has a path");
    let output = Command::new(program).arg("quick").env(MISTAKE_VARIABLE, name).output();
    output.expect("the program can start itself")
}

/// The table cells for the violation in `output`. A missed goal does not count as one.
fn violation(output: &str) -> Option<String> {
    let between =
        |before: &str, after: &str| Some(output.split_once(before)?.1.split_once(after)?.0);
    let transitions = between("violated after ", " ")?;
    let invariant = between("transitions: invariant ", ":")?;
    let scenario = between("\nscenario ", " fails")?;
    Some(format!("`{scenario}` | {transitions} | `{invariant}`"))
}

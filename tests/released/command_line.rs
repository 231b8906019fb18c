//! Checks that `--help` has every subcommand, flag and environment variable that the manual shows.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::process::Command;

use crate::{file, oarlock};

/// The flags and the environment variables, such as `--addr` and `$OARLOCK_ADDR`, that the help of
/// `command` lists. `command` is such as `oarlock member add`.
fn listed(command: &str) -> BTreeSet<String> {
    let subcommand = command.split_whitespace().skip(1);
    let output =
        Command::new(oarlock()).args(subcommand).arg("--help").output().expect("it starts");
    let help = String::from_utf8(output.stdout).expect("text");
    assert!(help.contains(&format!("Usage: {command}")), "`{command}` is missing");

    let mut found = BTreeSet::new();
    for line in help.lines() {
        // A line that is indented further continues a description, which may mention other flags.
        if line.find(|c: char| c != ' ') <= Some(6) {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            found.extend(flags.map(|flag| flag.trim_end_matches(',').to_owned()));
        }
        let variable =
            line.split_once("[env: ").and_then(|(_, rest)| rest.split(['=', ']']).next());
        found.extend(variable.map(|name| format!("${name}")));
    }
    found
}

#[test]
fn every_documented_subcommand_and_flag_exists() {
    let text = fs::read_to_string(file("documented/command-line.txt")).expect("the list");
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rows = lines.map(|line| line.split_once(':').expect("a name and a colon"));
    let (commands, lists): (HashMap<_, _>, HashMap<_, _>) =
        rows.partition(|(name, _)| name.starts_with("oarlock"));

    let mut missing = BTreeSet::new();
    for (command, words) in commands {
        let found = listed(command);
        let expanded = words.split_whitespace().map(|word| *lists.get(word).unwrap_or(&word));
        let items = expanded.flat_map(str::split_whitespace);
        missing.extend(items.filter(|item| !found.contains(*item)).map(|item| (command, item)));
    }
    assert!(missing.is_empty(), "missing: {missing:?}");
}

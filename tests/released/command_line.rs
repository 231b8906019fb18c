//! Checks that every subcommand, argument, flag and environment variable of each release still
//! exists, with the same default.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::{RECORD, file, oarlock};

/// The folders with the recorded command lines of the releases. The list in each folder has only
/// the items that this release added.
const RELEASES: [&str; 6] = ["0.1.0", "0.1.0-second", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];

/// Collects the items that `--help` shows for `subcommand` and for its own subcommands. Examples of
/// items are `member add`, `member add <ID=…>`, `member add --addr`,
/// `member add --addr $OARLOCK_ADDR` and `member add --timeout = 60`.
fn listed(subcommand: &str) -> BTreeSet<String> {
    let words = subcommand.split_whitespace();
    let output = Command::new(oarlock()).args(words).arg("--help").output().expect("it starts");
    let help = String::from_utf8(output.stdout).expect("text");
    let name_of = |word: &str| format!("{subcommand} {word}").trim().to_owned();

    let mut found = BTreeSet::new();
    let mut section = "";
    let mut flag = None;
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        if !line.starts_with(' ') {
            section = line;
            flag = None;
            continue;
        }

        let is_entry = line.find(|c: char| c != ' ') <= Some(6);
        let mut words = line.split_whitespace();
        let first = words.next().expect("the line is not blank");
        match section {
            _ if !is_entry => {}
            "Commands:" if first != "help" => {
                found.extend(listed(&name_of(first)));
                found.insert(name_of(first));
            }
            "Arguments:" if first.starts_with(['<', '[']) => _ = found.insert(name_of(first)),
            _ if first.starts_with('-') => {
                // `-o, --output`
                let short = first.strip_suffix(',');
                found.extend(short.filter(|short| *short != "-h").map(name_of));
                flag = if short.is_some() { words.next() } else { Some(first) }.map(name_of);
                found.extend(flag.clone());
            }
            _ => {}
        }
        if let Some(flag) = &flag {
            found.extend(variable_and_default(flag, line));
        }
    }
    found
}

/// Extracts the environment variable and the default value of `flag` from a `line` of the help. A
/// default of several words is a description and not a value, so it is left out.
fn variable_and_default(flag: &str, line: &str) -> impl Iterator<Item = String> {
    let value_after = |label: &str| Some(line.split_once(label)?.1.split_once(']')?.0);
    let variable = value_after("[env: ").and_then(|setting| setting.split('=').next());
    let default = value_after("[default: ").filter(|default| !default.contains(' '));

    let variable = variable.map(|name| format!("{flag} ${name}"));
    variable.into_iter().chain(default.map(|default| format!("{flag} = {default}")))
}

#[test]
fn every_subcommand_and_flag_of_each_release_is_there() {
    let found = listed("");
    let mut released = BTreeSet::new();
    for release in RELEASES {
        let path = file(&format!("{release}/command-line.txt"));
        if std::env::var_os(RECORD).is_some() && !path.exists() {
            let new: Vec<_> = found.difference(&released).map(String::as_str).collect();
            fs::write(&path, new.join("\n") + "\n").expect("the file can be written");
        }
        let list = fs::read_to_string(&path).expect("the list of the release");
        assert!(list.lines().count() > 50, "the list of {release} is too short");
        released.extend(list.lines().map(str::to_owned));
    }
    let missing: Vec<_> = released.difference(&found).collect();
    assert!(missing.is_empty(), "missing: {missing:#?}");
}

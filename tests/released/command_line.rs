//! Every subcommand, argument and flag of a release is still there.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::{RECORD, file, oarlock};

/// What `--help` lists of `subcommand` and of those below it: `member add`, `member add <ID=…>`, `member add --addr`.
fn listed(subcommand: &str) -> BTreeSet<String> {
    let words = subcommand.split_whitespace();
    let output = Command::new(oarlock()).args(words).arg("--help").output().expect("it starts");
    let help = String::from_utf8(output.stdout).expect("text");
    let mut found = BTreeSet::new();
    let mut section = "";
    for line in help.lines() {
        if !line.starts_with(' ') && !line.is_empty() {
            section = line;
            continue;
        }
        let mut words = line.split_whitespace();
        // `-h, --help`
        let word = words.find(|word| !word.ends_with(','));
        let Some(word) = word else { continue };
        let name = format!("{subcommand} {word}").trim().to_owned();
        let is_entry = line.find(|c: char| c != ' ') <= Some(6);
        match section {
            "Commands:" if is_entry && word != "help" => {
                found.extend(listed(&name));
                found.insert(name);
            }
            "Arguments:" if is_entry && word.starts_with(['<', '[']) => _ = found.insert(name),
            "Options:" if is_entry && word.starts_with("--") => _ = found.insert(name),
            _ => {}
        }
    }
    found
}

#[test]
fn every_subcommand_and_flag_of_the_release_is_there() {
    let path = file("0.1.0/command-line.txt");
    let found = listed("");
    if std::env::var_os(RECORD).is_some() {
        let lines: Vec<_> = found.iter().map(String::as_str).collect();
        fs::write(&path, lines.join("\n") + "\n").expect("the file can be written");
    }
    let released = fs::read_to_string(&path).expect("the list of the release");
    assert!(released.lines().count() > 100, "a list of everything");
    let missing: Vec<_> = released.lines().filter(|line| !found.contains(*line)).collect();
    assert!(missing.is_empty(), "missing: {missing:#?}");
}

//! Generates `docs/reference/commands.md` from the table of commands, and checks that it is current.

use std::fmt::Write as _;
use std::path::Path;

use oarlock_keyspace::commands::Group;

use super::missing::{MISSING, Missing, is_missing};
use super::table::COMMANDS;

const RECORD: &str = "OARLOCK_RECORD=1 cargo test -p oarlock-front-end commands_page";

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names
        .map(|name| format!("`{}`", name.replace('|', " ").to_uppercase()))
        .collect::<Vec<_>>()
        .join(", ")
}

fn page() -> String {
    let mut page = format!(
        "# All commands\n\n[Keys, queues and settings](../use/commands.md) describes how these commands differ from \
         their Redis counterparts. This page is generated from the command table. \
         To update it, run `{RECORD}`.\n\n| group | commands |\n|---|---|\n"
    );
    let mut groups = Group::ALL.to_vec();
    groups.sort_by_key(|group| group.name());
    for group in groups {
        let rows = COMMANDS.rows().iter().filter(|row| {
            row.group == group && (COMMANDS.subcommands(row).is_empty() || row.accepts(1))
        });
        let names =
            rows.map(|row| row.name).filter(|name| *name != "once" && !name.ends_with("|help"));
        writeln!(page, "| {} | {} |", group.name(), listed(names)).unwrap();
    }

    page += "\n## Redis 7.4 commands that Oarlock does not support\n\n| commands | reason or alternative |\n|---|---|\n";
    for Missing { names, reason } in MISSING {
        writeln!(page, "| {} | {reason} |", listed(names.split_whitespace())).unwrap();
    }
    page
}

#[test]
fn the_commands_page_lists_the_commands_of_this_build() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/commands.md");
    if std::env::var_os("OARLOCK_RECORD").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page(), "the page is outdated: {RECORD}");
}

#[test]
fn a_command_listed_as_missing_is_not_in_the_command_table() {
    let with_rows: Vec<_> =
        COMMANDS.rows().iter().map(|row| row.name).filter(|name| is_missing(name)).collect();
    assert!(with_rows.is_empty(), "{with_rows:?}");
}

//! Generates `docs/reference/settings.md` from the flags of `oarlock serve` and `oarlock gateway`, and checks that it is current.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, ArgAction, Args as _, Command};

use super::{name_of, settable, variable_of};
use crate::cmd::{gateway, serve};

const PAGE: &str = "docs/reference/settings.md";

const HEAD: &str = "# Settings

This page lists all settings of a node, followed by those of a gateway. Each can be given as a flag of `oarlock serve` or `oarlock gateway`, as an environment variable, or in the `--config` file, where its name is the flag without the leading hyphens.
The settings of the whole cluster are changed with [`CONFIG SET`](../use/commands.md#settings).

The page is generated from the program: `OARLOCK_RECORD=1 cargo test --bin oarlock settings_page` writes it.
";

fn page() -> String {
    let serve = serve::Args::augment_args(Command::new("serve"));
    let mut headings: Vec<_> = settable(&serve).map(Arg::get_help_heading).collect();
    headings.sort_unstable();
    headings.dedup();

    let mut page = HEAD.to_owned();
    for heading in headings {
        let flags = settable(&serve).filter(|flag| flag.get_help_heading() == heading);
        write_section(&mut page, heading.unwrap_or("The node"), flags);
    }
    let gateway = gateway::Args::augment_args(Command::new("gateway"));
    write_section(&mut page, "A gateway", settable(&gateway));
    page
}

fn write_section<'a>(page: &mut String, title: &str, flags: impl Iterator<Item = &'a Arg>) {
    write!(page, "\n## {title}\n\n| flag and variable | meaning |\n|---|---|\n").unwrap();
    for flag in flags {
        writeln!(page, "| `{}`<br>`{}` | {} |", usage(flag), variable_of(flag), meaning(flag))
            .unwrap();
    }
}

fn usage(flag: &Arg) -> String {
    match flag.get_value_names().filter(|_| !matches!(flag.get_action(), ArgAction::SetTrue)) {
        Some([value, ..]) => format!("--{} {value}", name_of(flag)),
        _ => format!("--{}", name_of(flag)),
    }
}

fn meaning(flag: &Arg) -> String {
    let help = flag.get_help().expect("every flag has a help").to_string();
    let mut text = format!("{}.", help.trim_end_matches('.'));
    if flag.get_action().takes_values() {
        let choices = flag.get_possible_values();
        let choices: Vec<_> = choices.iter().map(|it| format!("`{}`", it.get_name())).collect();
        if !choices.is_empty() {
            write!(text, " One of {}.", choices.join(", ")).unwrap();
        }
        if let [default] = flag.get_default_values() {
            write!(text, " Default: `{}`.", default.display()).unwrap();
        }
    }
    text.replace('|', "\\|")
}

#[test]
fn the_settings_page_lists_the_flags_of_this_build() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    if std::env::var_os("OARLOCK_RECORD").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    let is_current = std::fs::read_to_string(path).unwrap() == page();
    assert!(
        is_current,
        "{PAGE} is outdated: OARLOCK_RECORD=1 cargo test --bin oarlock settings_page"
    );
}

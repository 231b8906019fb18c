//! Finds the environment variables that a job's commands use, so that a worker on another machine
//! can tell whether it has the same values.

use std::collections::BTreeSet;
use std::env;
use std::path::Path;

use super::definition::{Streaming, Variable};
use super::files::sources_of;
use crate::job::programs::program::Failure;
use crate::job::summary::TaskSummary;

/// Each machine is expected to have its own values of these.
const MACHINE_VARIABLES: [&str; 16] = [
    "HOME",
    "HOST",
    "HOSTNAME",
    "LD_LIBRARY_PATH",
    "LOGNAME",
    "OLDPWD",
    "PATH",
    "PWD",
    "SHELL",
    "SHLVL",
    "TEMP",
    "TERM",
    "TMP",
    "TMPDIR",
    "USER",
    "_",
];

impl Streaming {
    /// Returns the environment variables that the commands, or the scripts that they use in `folder`, refer to.
    /// Variables that the job sets itself, in [`environment`](Self::environment), are left out, as are machine-specific
    /// ones such as `HOME`.
    pub fn used_variables(&self, folder: &Path) -> Vec<Variable> {
        let commands = &self.commands;
        let texts: Vec<_> =
            [&commands.map].into_iter().chain(&commands.combine).chain(&commands.reduce).collect();
        let sources: Vec<_> = texts.iter().flat_map(|text| sources_of(text, folder)).collect();

        // A name counts without a `$` too, as in Python's `os.environ["TAG"]`.
        let is_set = |name: &&str| !name.is_empty() && env::var_os(name).is_some();
        let mut names: BTreeSet<_> =
            sources.iter().flat_map(|it| words(it)).filter(is_set).collect();
        names.extend(texts.iter().flat_map(|text| expanded_names(text)));
        names.retain(|name| {
            !MACHINE_VARIABLES.contains(name)
                && self.environment.iter().all(|(sent, _)| sent != name)
        });

        let variable = |name: &str| {
            let is_required = texts.iter().any(|text| {
                expanded_names(text).any(|it| it == name) && !text.contains(&format!("{name}="))
            });
            Variable { name: name.to_owned(), checksum: checksum_of(name), is_required }
        };
        names.into_iter().map(variable).collect()
    }

    /// Compares the job's variables with those of this process.
    ///
    /// It is an error if a command expands a variable that was set where the job started, but is unset or empty in this
    /// process. Other differences may be intended, and only cause a warning.
    pub(super) fn check_variables(&self, summary: &mut TaskSummary) -> Result<(), Failure> {
        for Variable { name, checksum, is_required } in &self.variables {
            let own = checksum_of(name);
            if own == *checksum {
                continue;
            }
            let hint = format!("--env {name} gives all workers the job's value");
            if own.is_none() && *is_required {
                return Err(Failure(format!(
                    "a command uses ${name}, which a worker lacks; {hint}"
                )));
            }
            summary.warn(&format!(
                "a worker ran its tasks with another value of ${name} than the job has; {hint}"
            ));
        }
        Ok(())
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

/// The names in `command` that follow `$` or `${`.
fn expanded_names(command: &str) -> impl Iterator<Item = &str> {
    let after_dollars = command.split('$').skip(1);
    let names = after_dollars.filter_map(|rest| words(rest.trim_start_matches('{')).next());
    names.filter(|name| name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_'))
}

fn checksum_of(name: &str) -> Option<u16> {
    let value = env::var_os(name).filter(|value| !value.is_empty())?;
    Some(crc32fast::hash(value.as_encoded_bytes()) as u16)
}

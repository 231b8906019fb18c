//! What every subcommand does with its process: output, exit codes, signals, logs and open files.

pub(crate) mod exit;
pub(crate) mod logging;
pub(crate) mod open_files;
pub(crate) mod output;
pub(crate) mod signals;
pub(crate) mod table;

/// This program, as the command line names it, so that a printed command can be given as it is.
pub(crate) fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "oarlock".to_owned())
}

//! The process's interface to its environment: output, exit codes, signals, logging, memory and
//! open files.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
pub(crate) mod exit;
pub(crate) mod logging;
pub(crate) mod memory;
pub(crate) mod open_files;
pub(crate) mod output;
pub(crate) mod signals;
pub(crate) mod table;

/// This program's name as the user typed it, so that a suggested command can be pasted.
pub(crate) fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "oarlock".to_owned())
}

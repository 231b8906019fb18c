//! The program's exit codes, on which scripts rely. `docs/reference/exit-codes.md` has the list.
//!
//! 0 means success. clap exits with 2 for a wrong command line.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

/// Any other failure: a missing key, a refused change, a damaged directory, a failed check.
pub const FAILED: u8 = 1;
/// A setting in the environment or in a file is wrong.
pub const WRONG_USAGE: u8 = 2;
/// The node cannot run, and restarting it unchanged would fail again.
pub const USELESS_TO_RESTART: u8 = 3;
/// No node answered in time, or there was no leader. Nothing was changed.
pub const NO_ANSWER: u8 = 4;
/// A write was sent but not acknowledged. It may have taken effect, or may still do so.
pub const UNKNOWN_RESULT: u8 = 5;
/// `lock`: the lock was lost while the command ran.
pub const LOCK_LOST: u8 = 6;
/// `lock`: the lock was not free in time.
pub const LOCK_TAKEN: u8 = 7;
/// `health`: all keys are served, but it is not safe to stop any node. If the command named a node, it is not safe to
/// stop that node.
pub const NO_NODE_TO_SPARE: u8 = 8;
/// `health`: some keys cannot be read or cannot be written, or a replica's data is wrong.
pub const KEYS_NOT_SERVED: u8 = 9;
/// `import`: some keys or functions could not be imported, but everything else was.
pub const LEFT_OUT: u8 = 10;
/// `verify`: replicas differ, or a file is damaged.
pub const DAMAGE_FOUND: u8 = 11;
/// `verify`: no damage was found, but some replicas were not compared.
pub const NOT_ALL_VERIFIED: u8 = 12;
/// `lock`: the command cannot be executed. Shells use the same code.
pub const NOT_EXECUTABLE: u8 = 126;
/// `lock`: the command does not exist. Shells use the same code.
pub const NOT_FOUND: u8 = 127;

/// An error message with its exit code.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub struct Failure(pub u8, pub String);

/// Nothing was done, because no node answered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoAnswer(pub String);

impl NoAnswer {
    /// No node answers at `addr`. The sentence `likely_cause` says why.
    pub fn at(addr: &str, likely_cause: &str) -> Self {
        Self(format!("no answer from {addr}; {likely_cause} Try another with --addr"))
    }
}

/// A node cannot start with this directory, now or later.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UselessToRestart(pub String);

/// A write was sent, and may or may not have taken effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnknownResult(pub String);

/// The exit code that a shell would show for a child with this status.
pub fn code_of_child(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| code.try_into().ok());
    code.or(status.signal().map(code_of_signal)).unwrap_or(FAILED)
}

pub fn code_of_signal(signal: i32) -> u8 {
    (128 + signal).try_into().unwrap_or(FAILED)
}

//! The program's exit codes, on which scripts rely. `docs/reference/exit-codes.md` has the list.
//!
//! 0 means success. clap exits with 2 for a wrong command line.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use oarlock::StartError;
use oarlock_kvserver::UnknownLevel;
use oarlock_raft::{OpenError, Stopped};
use oarlock_storage::StorageError;

/// Any other failure: a missing key, a refused change, a damaged directory, a failed check.
const FAILED: u8 = 1;
/// A setting in the environment or in a file is wrong.
pub(crate) const WRONG_USAGE: u8 = 2;
/// The node cannot run, and restarting it unchanged would fail again.
const USELESS_TO_RESTART: u8 = 3;
/// No node answered in time, or none led: nothing was done.
const NO_ANSWER: u8 = 4;
/// A write was sent and not answered: it may have been done, or may still be.
const UNKNOWN_RESULT: u8 = 5;
/// `lock`: the lock was lost while the command ran.
pub(crate) const LOCK_LOST: u8 = 6;
/// `lock`: the lock was not free in time.
pub(crate) const LOCK_TAKEN: u8 = 7;
/// `health`: all keys are served, but no node may be stopped, or not the given one.
pub(crate) const NO_NODE_TO_SPARE: u8 = 8;
/// `health`: some keys cannot be read, or cannot be written.
pub(crate) const KEYS_NOT_SERVED: u8 = 9;
/// `import`: all else is imported, but some keys or functions cannot be taken.
pub(crate) const LEFT_OUT: u8 = 10;
/// `lock`: the command cannot be executed. Shells use the same code.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// `lock`: the command does not exist. Shells use the same code.
pub(crate) const NOT_FOUND: u8 = 127;

/// An error message with its exit code.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(crate) struct Failure(pub(crate) u8, pub(crate) String);

/// Nothing was done, because no node answered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoAnswer(pub(crate) String);

/// A node cannot start with this directory, now or later.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UselessToRestart(pub(crate) String);

/// A write was sent, and may or may not have taken effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnknownResult(pub(crate) String);

/// The exit code for `error`.
pub(crate) fn code_of(error: &anyhow::Error) -> u8 {
    if let Some(Failure(code, _)) = error.downcast_ref() {
        *code
    } else if error.is::<NoAnswer>() {
        NO_ANSWER
    } else if error.is::<UnknownResult>() {
        UNKNOWN_RESULT
    } else if is_useless_to_restart(error) {
        USELESS_TO_RESTART
    } else {
        FAILED
    }
}

/// The exit code that a shell would show for a child with this status.
pub(crate) fn code_of_child(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| code.try_into().ok());
    code.or(status.signal().map(code_of_signal)).unwrap_or(FAILED)
}

pub(crate) fn code_of_signal(signal: i32) -> u8 {
    (128 + signal).try_into().unwrap_or(FAILED)
}

/// Whether the node was removed from its cluster, has met a level that it does not know, or has an
/// unusable directory: damaged, another node's, a backup, or written by a newer release.
fn is_useless_to_restart(error: &anyhow::Error) -> bool {
    let storage = error.downcast_ref::<StartError>().and_then(|error| match error {
        StartError::Storage(error) => Some(error),
        _ => None,
    });
    let cannot_be_loaded = error
        .downcast_ref::<OpenError>()
        .is_some_and(|error| !matches!(error, OpenError::Thread(_)));
    let is_damaged_or_foreign =
        matches!(storage, Some(StorageError::Damaged { .. } | StorageError::Foreign { .. }));
    is_damaged_or_foreign
        || cannot_be_loaded
        || UnknownLevel::is_reported_in(&format!("{error:#}"))
        || error.is::<UselessToRestart>()
        || error.downcast_ref::<Stopped>() == Some(&Stopped::removed())
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn an_error_keeps_its_exit_code_under_added_context() {
        let no_answer = anyhow::Error::from(NoAnswer("nothing there".to_owned()));
        assert_eq!(code_of(&no_answer.context("no backup")), NO_ANSWER);
        let nothing: Option<()> = None;
        let error = nothing.with_context(|| UnknownResult("perhaps".to_owned())).unwrap_err();
        assert_eq!((code_of(&error), error.to_string()), (UNKNOWN_RESULT, "perhaps".to_owned()));
        assert_eq!(code_of(&anyhow::anyhow!("refused")), FAILED);
        assert_eq!(code_of(&Stopped::removed().into()), USELESS_TO_RESTART);
    }

    #[test]
    fn a_stop_at_an_unknown_level_is_useless_to_restart() {
        let unknown = oarlock_kvserver::Level::new(77).check_known(b"9.1.0").unwrap_err();
        let stopped = Stopped(format!("log entry 5@1 cannot be read: {unknown}"));
        assert_eq!(code_of(&anyhow::anyhow!("group 2: {stopped}")), USELESS_TO_RESTART);
        assert_eq!(code_of(&stopped.into()), USELESS_TO_RESTART);
    }
}

//! Exit codes: what scripts can tell apart. `docs/operations.md` has the same list.
//!
//! 0 is success and 2 a wrong command line, which clap ends the program with.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use oarlock::StartError;
use oarlock_raft::{OpenError, Stopped};
use oarlock_storage::StorageError;

/// The command failed: there is no such key, a change was refused, a directory is damaged, a check found something.
const FAILED: u8 = 1;
/// A node that would only end again if it were started as it is.
const USELESS_TO_RESTART: u8 = 3;
/// No node answered in time, or none led: nothing was done.
const NO_ANSWER: u8 = 4;
/// A write was sent and not answered: it may have been done, or may still be.
const UNKNOWN_RESULT: u8 = 5;
/// `lock`: the lock was lost while the command ran.
pub(crate) const LOCK_LOST: u8 = 6;
/// `lock`: the lock was not free in time.
pub(crate) const LOCK_TAKEN: u8 = 7;
/// `lock`: the codes of a shell for a command that it cannot run.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
pub(crate) const NOT_FOUND: u8 = 127;

/// An error with the code for it.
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

/// A write may have been done.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnknownResult(pub(crate) String);

/// The code that the program ends with after `error`.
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

/// The code that a shell shows for a process that has ended so.
pub(crate) fn code_of_child(status: ExitStatus) -> u8 {
    let code = status.code().and_then(|code| code.try_into().ok());
    code.or(status.signal().map(code_of_signal)).unwrap_or(FAILED)
}

pub(crate) fn code_of_signal(signal: i32) -> u8 {
    (128 + signal).try_into().unwrap_or(FAILED)
}

/// Whether the node was removed from its cluster, or its directory is damaged, another node's, a backup, or of a newer
/// program.
fn is_useless_to_restart(error: &anyhow::Error) -> bool {
    let storage = error.downcast_ref::<StartError>().and_then(|error| match error {
        StartError::Storage(error) => Some(error),
        _ => None,
    });
    let is_unknown = error
        .downcast_ref::<OpenError>()
        .is_some_and(|error| !matches!(error, OpenError::Thread(_)));
    let is_spoiled =
        matches!(storage, Some(StorageError::Damaged { .. } | StorageError::Foreign { .. }));
    is_spoiled
        || is_unknown
        || error.is::<UselessToRestart>()
        || error.downcast_ref::<Stopped>() == Some(&Stopped::removed())
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;

    use super::*;

    #[test]
    fn a_code_is_found_below_the_words_that_were_put_before_the_error() {
        let no_answer = anyhow::Error::from(NoAnswer("nothing there".to_owned()));
        assert_eq!(code_of(&no_answer.context("no backup")), NO_ANSWER);
        let nothing: Option<()> = None;
        let error = nothing.with_context(|| UnknownResult("perhaps".to_owned())).unwrap_err();
        assert_eq!((code_of(&error), error.to_string()), (UNKNOWN_RESULT, "perhaps".to_owned()));
        assert_eq!(code_of(&anyhow::anyhow!("refused")), FAILED);
        assert_eq!(code_of(&Stopped::removed().into()), USELESS_TO_RESTART);
    }
}

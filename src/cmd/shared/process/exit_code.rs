//! Chooses the program's exit code for an error.

use oarlock::StartError;
use oarlock_backup as backup;
use oarlock_cli::exit::{
    FAILED, Failure, NO_ANSWER, NoAnswer, UNKNOWN_RESULT, USELESS_TO_RESTART, UnknownResult,
    UselessToRestart,
};
use oarlock_kvserver::UnknownLevel;
use oarlock_raft::{OpenError, Stopped};
use oarlock_storage::StorageError;

/// The exit code for `error`.
pub(crate) fn code_of(error: &anyhow::Error) -> u8 {
    if let Some(Failure(code, _)) = error.downcast_ref() {
        *code
    } else if error.is::<NoAnswer>()
        || matches!(error.downcast_ref(), Some(backup::Error::NoAnswer(_)))
    {
        NO_ANSWER
    } else if error.is::<UnknownResult>() {
        UNKNOWN_RESULT
    } else if is_useless_to_restart(error) {
        USELESS_TO_RESTART
    } else {
        FAILED
    }
}

/// Whether restarting the node would only fail with `error` again. That is the case if the node was removed from its
/// cluster, has encountered a feature level that it does not support, or cannot use its directory. A directory is
/// unusable if it is damaged, belongs to another node, is a backup, or was written by a newer release.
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
    fn an_unknown_feature_level_gives_the_exit_code_that_prevents_restarts() {
        let unknown = oarlock_kvserver::Level::new(77).check_known(b"9.1.0").unwrap_err();
        let stopped = Stopped(format!("log entry 5@1 cannot be read: {unknown}"));
        assert_eq!(code_of(&anyhow::anyhow!("group 2: {stopped}")), USELESS_TO_RESTART);
        assert_eq!(code_of(&stopped.into()), USELESS_TO_RESTART);
    }
}

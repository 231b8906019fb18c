//! What a connection keeps while its request is at the store.

use std::time::Instant;

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::CommandError;

use crate::error::ExecuteError;
use crate::resp::Store;
use crate::resp::commands::transactions::SentTransaction;
use crate::resp::pipeline::{SentPipeline, StoreRequest};
use crate::resp::server_state;
use crate::resp::server_state::users::Read;

/// A request that the store has not answered yet.
pub(super) struct InFlight {
    pub(super) sent: Sent,
    /// Whether the request needs the slow-command slot.
    pub(super) needs_slot: bool,
    /// Set while the request and the replies to its pipeline's earlier commands wait for the fence
    /// [`BetweenRequests`](super::fences::FencePoint::BetweenRequests), which times out then.
    pub(super) fence_deadline: Option<Instant>,
}

/// The commands that a request was sent for.
pub(super) enum Sent {
    Pipeline(SentPipeline),
    Transaction(TransactionCopy),
    /// An attempt of the blocked command, with a copy of its request in case the store postpones it.
    Attempt(StoreRequest),
    Users(UsersRead),
}

/// A read of the ACL, with a copy of its request in case the store postpones it.
pub(super) struct UsersRead {
    pub(super) read: Read,
    pub(super) request: StoreRequest,
}

/// A `WATCH` or an `EXEC`, with a copy of its request in case the store postpones it.
pub(super) struct TransactionCopy {
    pub(super) sent: SentTransaction,
    pub(super) is_muted: bool,
    pub(super) request: StoreRequest,
}

impl Sent {
    /// If the store has postponed the request, returns the copy to send again. Always returns
    /// `None` for a pipeline, which may have been executed in part, and builds its next request
    /// itself.
    pub(super) fn request_after_postponement(
        &mut self,
        answers: &[Answer],
    ) -> Option<StoreRequest> {
        let request = match self {
            Self::Pipeline(_) => return None,
            Self::Transaction(TransactionCopy { request, .. })
            | Self::Attempt(request)
            | Self::Users(UsersRead { request, .. }) => request,
        };
        request.sharing = request.sharing.after(answers.first().filter(|it| it.is_postponed())?);
        Some(request.clone())
    }
}

/// The reply to the commands of a request that has failed.
pub(super) fn error_reply(
    error: &ExecuteError,
    needs_slot: bool,
    only_reads: bool,
    store: &dyn Store,
) -> CommandError {
    if needs_slot && *error == ExecuteError::Busy {
        let message = "this is a long script or command, and the store is busy with those of other \
                       clients; nothing was done. Send it again later";
        return CommandError::with_code("TRYAGAIN", message);
    }

    match (error, unapplied_entries(error, store)) {
        (ExecuteError::Busy, entries @ 1..) => {
            let message = format!(
                "the node is busy with earlier commands, such as long scripts (entries of its log \
                 left to execute: {entries}); nothing was done. Send it again in a second"
            );
            CommandError::with_code("TRYAGAIN", message)
        }
        // The leader does not say why it has sent a request back.
        (ExecuteError::Busy, 0) if only_reads => {
            let message = format!(
                "{error}, or a read waits for a write that its group cannot commit yet; nothing was \
                 done. Send it again in a second"
            );
            CommandError::with_code("TRYAGAIN", message)
        }
        (ExecuteError::Busy, 0) if is_follower(store) => {
            let message = format!(
                "{error}, here or at its leader; nothing was done. Send it again in a second"
            );
            CommandError::with_code("TRYAGAIN", message)
        }
        (ExecuteError::UnknownResult { .. }, entries @ 1..) => {
            let message = format!(
                "{error}. The node is busy with earlier commands (entries of its log left to \
                 execute: {entries})"
            );
            CommandError::with_code("UNKNOWNRESULT", message)
        }
        _ => server_state::error_reply(error),
    }
}

/// The reply to a command that was not executed because it was delayed and its client has
/// disconnected meanwhile (see `serving::late_writes`).
pub(super) fn abandoned_reply() -> CommandError {
    let message = "the command has waited too long, and its client has closed its side of the connection; \
                   nothing was done. Keep the connection open until all replies have arrived";
    CommandError::with_code("TRYAGAIN", message)
}

/// Turns `refusal` into an `UNKNOWNRESULT` error. The original error would make clients repeat the
/// whole pipeline, although another Raft group has already executed a part of it.
pub(super) fn forbidding_a_repeat(refusal: &CommandError) -> CommandError {
    let message = format!(
        "another group has executed a write of this pipeline, so do not repeat all of it. This command \
         was refused: {refusal}"
    );
    CommandError::with_code("UNKNOWNRESULT", message)
}

fn is_follower(store: &dyn Store) -> bool {
    let status = store.status();
    status.leader.is_some_and(|leader| leader != status.id)
}

/// How many committed entries this node has not applied, if that can be the cause of `error`.
fn unapplied_entries(error: &ExecuteError, store: &dyn Store) -> u64 {
    if !matches!(error, ExecuteError::Busy | ExecuteError::UnknownResult { .. }) {
        return 0;
    }
    let status = store.status();
    status.commit_index.saturating_sub(status.last_applied)
}

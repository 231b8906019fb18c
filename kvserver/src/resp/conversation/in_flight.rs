//! What a conversation keeps while its request is at the store.

use oarlock_keyspace::Answer;
use oarlock_keyspace::commands::CommandError;

use crate::error::ExecuteError;
use crate::resp::commands::transactions::SentTransaction;
use crate::resp::pipeline::{SentPipeline, StoreRequest};
use crate::resp::server_state;

/// A request that the store has not answered yet.
pub(super) struct InFlight {
    pub(super) sent: Sent,
    /// Whether the request waits for a turn to work for long.
    pub(super) takes_turn: bool,
}

/// The commands that a request was sent for.
#[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(super) enum Sent {
    Pipeline(SentPipeline),
    Transaction(TransactionCopy),
}

/// A `WATCH` or an `EXEC`, with a copy of its request in case the store postpones it.
pub(super) struct TransactionCopy {
    pub(super) sent: SentTransaction,
    pub(super) is_muted: bool,
    pub(super) request: StoreRequest,
}

impl TransactionCopy {
    /// The request to send again, after the store has postponed it with `answer`.
    pub(super) fn request_after(&self, answer: &Answer) -> StoreRequest {
        StoreRequest { sharing: self.request.sharing.after(answer), ..self.request.clone() }
    }
}

/// The reply to the commands of a request that has failed.
pub(super) fn error_reply(error: &ExecuteError, takes_turn: bool) -> CommandError {
    if takes_turn && *error == ExecuteError::Busy {
        let message = "this is a long script or command, and the store is busy with those of other \
                       clients; nothing was done. Send it again later";
        return CommandError::with_code("TRYAGAIN", message);
    }
    server_state::error_reply(error)
}

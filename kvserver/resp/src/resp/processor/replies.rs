//! The replies that the front end makes without a result from the store.

use std::time::Duration;

use oarlock_keyspace::commands::{CommandError, CommandId, CommandResult};
use oarlock_keyspace::reply::{Reply, Writer};

use super::pending::Rejection;
use crate::resp::commands::context::{ClientState, Handler};
use crate::resp::commands::transactions;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::drops::DropReason;

/// Appends a command's reply to `out`, unless the client has turned it off.
pub(super) fn write(state: &mut ClientState, result: CommandResult, out: &mut Vec<u8>) {
    if state.mute.take() {
        state.background_reply = None;
    } else {
        Writer { out, protocol: state.protocol }.reply(&result.unwrap_or_else(Reply::from));
    }
}

/// Counts a command that the store has not executed, and replies to it.
pub(super) fn write_for_call(
    front: &FrontEnd,
    state: &mut ClientState,
    id: CommandId,
    result: CommandResult,
    out: &mut Vec<u8>,
) {
    let error_code = result.as_ref().err().map(CommandError::code);
    front.stats.count_call(id, Duration::ZERO, error_code);
    write(state, result, out);
}

/// Replies to a command that has failed a check. Inside `MULTI`, that aborts the transaction.
pub(super) fn reject(
    front: &FrontEnd,
    state: &mut ClientState,
    Rejection { row, error, closes }: Rejection,
    out: &mut Vec<u8>,
) {
    if closes {
        let why = error.message();
        front.stats.drops.record(DropReason::Protocol, &state.client.addr, why.escape_debug());
        state.is_closing = true;
    }

    front.stats.count_rejection(row.map(|row| row.id), error.code());
    let is_exec = row.is_some_and(|row| matches!(row.handler, Handler::Exec));
    let error = transactions::abort(state, error, is_exec);
    if let Some(tracking) = &mut state.tracking {
        tracking.has_opted &= state.transaction.is_some();
    }
    write(state, Err(error), out);
}

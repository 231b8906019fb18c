//! Which commands `CLIENT PAUSE` holds. A cluster that a standby has replaced refuses the same writes.

use std::time::Instant;

use oarlock_keyspace::commands::Flag;
use oarlock_keyspace::{Bytes, Op};

use super::pending::ParsedCommand;
use crate::resp::commands::context::{ClientState, Command, Handler, Transaction};
use crate::resp::commands::table::COMMANDS;
use crate::resp::server_state::FrontEnd;

/// A shebang line with all flags is far shorter.
const SHEBANG_BYTES_MAX: usize = 256;

/// If `CLIENT PAUSE` blocks the command, returns when the pause ends. Logging in and
/// `CLIENT UNPAUSE` are exempt, so that an operator can always end the pause. Clients of the
/// Sentinel port are exempt too, and so is a gateway's `CLIENT PAUSE`, because its `CLIENT UNPAUSE` would wait behind
/// it.
pub(super) fn holds_until(
    front: &FrontEnd,
    state: &ClientState,
    command: &ParsedCommand,
) -> Option<Instant> {
    let until = front.pause.holds_until(|| is_write(state, command))?;
    let row = command.row;
    let is_exempt = row.has(Flag::NoAuth)
        || row.name == "client|unpause"
        || (row.name == "client|pause" && state.is_forwarded)
        || state.client.is_at_sentinel();
    (!is_exempt).then_some(until)
}

/// Whether the command may write data. Administrative commands do not count.
pub(super) fn is_write(
    state: &ClientState,
    ParsedCommand { row, arguments, .. }: &ParsedCommand,
) -> bool {
    match (row.handler, &state.transaction) {
        (Handler::Exec, Some(transaction)) => has_write(transaction),
        _ => may_write(row, arguments) && !row.has(Flag::Admin),
    }
}

/// Like [`is_write`], for an operation from a gateway. The ack or nack of a lease does not count.
pub(in crate::resp) fn is_write_op(op: &Op) -> bool {
    match op {
        _ if op.is_read() => false,
        Op::Command { words, .. } | Op::Restricted { words, .. } => COMMANDS
            .resolve(words)
            .ok()
            .is_none_or(|row| may_write(row, words) && !row.has(Flag::Admin)),
        Op::UpdateLease { .. } | Op::Watch { .. } | Op::IfUnchanged { .. } => false,
        _ => true,
    }
}

/// Whether the transaction contains a write. Examining the operations is not enough: with client
/// tracking, even a read-only script is sent as a write operation. So this also examines the
/// commands.
fn has_write(transaction: &Transaction) -> bool {
    transaction.ops.iter().filter(|op| !op.is_read()).any(|op| match op {
        Op::Command { words, .. } | Op::Restricted { words, .. } => {
            COMMANDS.resolve(words).ok().is_none_or(|command| may_write(command, words))
        }
        _ => true,
    })
}

/// Whether the command may write. An `EVAL` with the flag `no-writes` does not. `EVALSHA` and
/// `FCALL` always count as writes, because only the store knows their flags.
fn may_write(command: &Command, arguments: &[Bytes]) -> bool {
    match (command.name, arguments) {
        ("eval", [_, script, ..]) => !has_no_writes_flag(script),
        _ => command.writes(),
    }
}

/// Whether the script's shebang line (`#!lua flags=…`) contains the word `no-writes`.
///
/// This does not check that the word is inside `flags=`. Anywhere else in that line, it makes the
/// script invalid, so the script cannot write in that case either. Like the interpreter, this
/// ignores what follows a zero byte in that line.
fn has_no_writes_flag(script: &[u8]) -> bool {
    let line_len = script.iter().take(SHEBANG_BYTES_MAX).position(|byte| *byte == b'\n');
    let line = &script[..line_len.unwrap_or(0)];
    let line = line.split(|byte| *byte == 0).next().unwrap_or_default();
    let mut words = line.split(|byte| b"=,".contains(byte) || byte.is_ascii_whitespace());
    line.starts_with(b"#!") && words.any(|word| word == b"no-writes")
}

//! Makes a command that may add data wait while key eviction is behind.
//!
//! The command waits before it is batched with other clients' commands, so the reads and deletions
//! of other clients are not delayed. Each connection also has a small *allowance* of bytes per
//! second that it may write without waiting. A client that writes little, such as one that renews a
//! lock, is therefore not delayed either.

use std::iter;
use std::time::{Duration, Instant};

use oarlock_keyspace::{Bytes, key_slot, keys_of};

use super::pending::ParsedCommand;
use crate::resp::commands::context::{ClientState, Command, Handler, Transaction, may_add_data};
use crate::resp::commands::table::COMMANDS;
use crate::resp::parse::Parser;
use crate::resp::server_state::FrontEnd;

/// The rest of an open transaction is assumed to have this size.
const TRANSACTION_GUESS_BYTES: usize = 1 << 20;

/// The rest of a command is assumed to have at most this size.
const COMMAND_GUESS_BYTES_MAX: usize = 4 << 20;

/// What a connection may write in each period while eviction is behind.
const ALLOWANCE_BYTES: usize = 16 << 10;
const ALLOWANCE_PERIOD: Duration = Duration::from_secs(1);

/// A write counts as at least this many bytes, because eviction also has a fixed cost for each key.
const WRITE_BYTES_MIN: usize = 256;

/// What a connection may still write in its current period.
#[derive(Debug, Default)]
pub(super) struct WriteAllowance {
    period_end: Option<Instant>,
    left_bytes: usize,
    /// The bytes of the next command, which may be checked several times before it is accepted.
    reserved_bytes: usize,
}

impl WriteAllowance {
    /// If `command` must wait for key eviction, returns when to check again. Returns `None` if it
    /// may proceed. If it proceeds only thanks to the allowance, its bytes are reserved from that
    /// allowance.
    pub(super) fn reserve_for(
        &mut self,
        front: &FrontEnd,
        state: &ClientState,
        command: &ParsedCommand,
    ) -> Option<Instant> {
        let until = holds_until(front, state, command)?;
        let renewal = self.reserve(write_bytes(state, command), Instant::now()).err()?;
        Some(renewal.min(until))
    }

    /// Reserves `bytes` of the allowance for the next command, or returns when to ask again. A
    /// command that is larger than one period's allowance accumulates allowance over the periods in
    /// which it asks.
    fn reserve(&mut self, bytes: usize, now: Instant) -> Result<(), Instant> {
        let bytes = bytes.max(WRITE_BYTES_MIN);
        self.period_end.take_if(|end| *end <= now);
        let end = *self.period_end.get_or_insert_with(|| {
            self.left_bytes = self.left_bytes.min(bytes) + ALLOWANCE_BYTES;
            now + ALLOWANCE_PERIOD
        });

        self.reserved_bytes = 0;
        if bytes > self.left_bytes {
            return Err(end);
        }
        self.reserved_bytes = bytes;
        Ok(())
    }

    /// Spends what was reserved for the command that is now accepted.
    pub(super) fn spend(&mut self) {
        self.left_bytes -= std::mem::take(&mut self.reserved_bytes);
    }
}

/// If the command may add data to a group whose eviction is behind, returns when to check again.
pub(super) fn holds_until(
    front: &FrontEnd,
    state: &ClientState,
    ParsedCommand { row, arguments, .. }: &ParsedCommand,
) -> Option<Instant> {
    if !state.has_eviction_policy {
        return None;
    }

    // A write goes to the group of its first key, unless it is split over several groups.
    let slots_max = if front.role.may_split_transactions() { usize::MAX } else { 1 };
    let holds = |slot| holds_slot_until(front, state, slot);
    match (row.handler, &state.transaction) {
        (Handler::Exec, Some(transaction)) => {
            growing_slots(transaction)?.take(slots_max).find_map(holds)
        }
        (Handler::Data(_), None) => slots_grown_by(row, arguments)?.take(slots_max).find_map(holds),
        _ => None,
    }
}

fn holds_slot_until(front: &FrontEnd, state: &ClientState, slot: u16) -> Option<Instant> {
    if state.socket.is_ending {
        return None;
    }
    front.store.back_pressure_until(slot, (state.client.id, state.waker()))
}

/// The size of `command`, or of the transaction that it ends.
pub(super) fn write_bytes(state: &ClientState, command: &ParsedCommand) -> usize {
    match &state.transaction {
        Some(transaction) => transaction.request_bytes,
        None => command.arguments.iter().map(|argument| argument.len()).sum(),
    }
}

/// Estimates the total size of the command or transaction that is still being received. Returns
/// `None` if no key eviction policy is set, or if fewer than `bytes_min` bytes of it are known so
/// far.
pub(in crate::resp) fn expected_write_bytes(
    state: &ClientState,
    parser: &Parser,
    bytes_min: usize,
) -> Option<usize> {
    if !state.has_eviction_policy {
        return None;
    }
    let partial = parser.partial_command();
    let transaction = state.transaction.as_ref();
    let known_bytes =
        partial.map_or(0, |it| it.bytes) + transaction.map_or(0, |it| it.request_bytes);
    let command_guess =
        partial.map_or(0, |it| it.guess_further_bytes().min(COMMAND_GUESS_BYTES_MAX));
    let transaction_guess = transaction.map_or(0, |_| TRANSACTION_GUESS_BYTES);
    (known_bytes >= bytes_min).then_some(known_bytes + command_guess + transaction_guess)
}

/// Whether the command or transaction that is arriving would wait for eviction now. This is asked
/// after each read from the socket, so it looks only at the first key.
pub(in crate::resp) fn would_await_eviction(
    front: &FrontEnd,
    state: &ClientState,
    parser: &Parser,
) -> bool {
    let command_slot = || {
        let arguments = &parser.partial_command()?.arguments;
        slots_grown_by(COMMANDS.find(arguments.first()?)?, arguments)?.next()
    };
    let slot =
        state.transaction.as_ref().and_then(|it| growing_slots(it)?.next()).or_else(command_slot);
    slot.and_then(|slot| holds_slot_until(front, state, slot)).is_some()
}

/// The hash slots to which `command` may add data, or `None` if it adds none.
fn slots_grown_by(command: &Command, arguments: &[Bytes]) -> Option<impl Iterator<Item = u16>> {
    may_add_data(command, arguments).then(|| slots_of(command.keys_in(arguments).map(|key| &**key)))
}

/// Like `slots_grown_by`, for a transaction.
fn growing_slots(transaction: &Transaction) -> Option<impl Iterator<Item = u16>> {
    transaction.may_add_data.then(|| slots_of(transaction.ops.iter().flat_map(keys_of)))
}

/// The slot of each key. A write without a key counts for slot 0, because that slot's group
/// executes it.
fn slots_of<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = u16> {
    iter::once(keys.next().map_or(0, key_slot)).chain(keys.map(key_slot))
}

//! Lets a command that may add data wait while eviction is behind.
//!
//! The command waits before it joins a request, so the reads and deletions of other clients pass it.
//! So does a client that writes little, such as one that renews a lock.

use std::time::Instant;

use oarlock_keyspace::commands::Scope;
use oarlock_keyspace::{Bytes, key_slot, scope_of};

use super::Conversation;
use super::input::Input;
use super::node_wait::Awaited;
use crate::resp::commands::context::{Command, Handler, Transaction, may_add_data};
use crate::resp::commands::table::COMMANDS;

/// The rest of an open transaction is taken to have this size, and the rest of a command at most the second.
const TRANSACTION_GUESS_BYTES: usize = 1 << 20;
const COMMAND_GUESS_BYTES_MAX: usize = 4 << 20;

impl Conversation {
    /// Until when `command` waits for eviction.
    pub(super) fn eviction_wait_before(
        &mut self,
        command: &Command,
        arguments: &[Bytes],
    ) -> Option<Instant> {
        let until = self.back_pressure_before(command, arguments)?;
        let bytes = self.bytes_of_write(arguments);
        self.allowance.reserve(bytes, Instant::now()).err().map(|renewal| renewal.min(until))
    }

    /// The expected size of the command or transaction that is arriving under a policy, if it is known to have `bytes_min`.
    pub(in crate::resp) fn expected_bytes(&self, bytes_min: usize) -> Option<usize> {
        if !self.state.has_eviction_policy {
            return None;
        }
        let partial = self.parser.partial_command();
        let transaction = self.state.transaction.as_ref();
        let known_bytes =
            partial.map_or(0, |it| it.bytes) + transaction.map_or(0, |it| it.request_bytes);
        let of_command =
            partial.map_or(0, |it| it.guess_further_bytes().min(COMMAND_GUESS_BYTES_MAX));
        let of_transaction = transaction.map_or(0, |_| TRANSACTION_GUESS_BYTES);
        (known_bytes >= bytes_min).then_some(known_bytes + of_command + of_transaction)
    }

    /// Whether the command or transaction that is arriving would wait for eviction now.
    pub(in crate::resp) fn would_await_eviction(&self) -> bool {
        let of_command = || {
            let arguments = &self.parser.partial_command()?.arguments;
            slot_grown_by(COMMANDS.find(arguments.first()?)?, arguments)
        };
        let slot = self.state.transaction.as_ref().and_then(growing_slot).or_else(of_command);
        self.may_sleep && slot.and_then(|slot| self.back_pressure_at(slot)).is_some()
    }

    /// The size of the write that waits for eviction, if one does.
    pub(in crate::resp) fn bytes_awaiting_eviction(&self) -> Option<usize> {
        match (self.node_wait?.awaited, &self.held) {
            (Awaited::Eviction, Some(Input::Unchecked(_, arguments))) => {
                Some(self.bytes_of_write(arguments))
            }
            _ => None,
        }
    }

    fn bytes_of_write(&self, arguments: &[Bytes]) -> usize {
        match &self.state.transaction {
            Some(transaction) => transaction.request_bytes,
            None => arguments.iter().map(|argument| argument.len()).sum(),
        }
    }

    /// Until when eviction is behind in the group to which `command` may add data.
    pub(super) fn back_pressure_before(
        &self,
        command: &Command,
        arguments: &[Bytes],
    ) -> Option<Instant> {
        if !self.state.has_eviction_policy || !self.may_sleep {
            return None;
        }
        let slot = match (command.handler, &self.state.transaction) {
            (Handler::Exec, Some(transaction)) => growing_slot(transaction)?,
            (Handler::Data(_), None) => slot_grown_by(command, arguments)?,
            _ => return None,
        };
        self.back_pressure_at(slot)
    }

    fn back_pressure_at(&self, slot: u16) -> Option<Instant> {
        self.front.store.back_pressure_until(slot, (self.state.client.id, self.waker()))
    }
}

/// The slot of a command that may add data. The owner of slot 0 executes commands without a key.
fn slot_grown_by(command: &Command, arguments: &[Bytes]) -> Option<u16> {
    may_add_data(command, arguments)
        .then(|| command.keys_in(arguments).next().map_or(0, |key| key_slot(key)))
}

/// The same for a transaction.
fn growing_slot(transaction: &Transaction) -> Option<u16> {
    let slot = transaction.ops.iter().find_map(|op| match scope_of(op) {
        Ok(Scope::Slot(slot)) => Some(slot),
        _ => None,
    });
    transaction.may_add_data.then_some(slot.unwrap_or(0))
}

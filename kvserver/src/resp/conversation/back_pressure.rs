//! Lets a command that may add data wait while eviction is behind.
//!
//! The command waits before it joins a request, so the reads and deletions of other clients pass it.
//! So does a client that writes little, such as one that renews a lock.

use std::time::Instant;

use oarlock_keyspace::commands::Scope;
use oarlock_keyspace::{Bytes, Level, key_slot, scope_of};

use super::Conversation;
use super::input::Input;
use super::node_wait::Awaited;
use crate::resp::commands::context::{Command, Handler, Queued, Transaction};
use crate::resp::commands::table::COMMANDS;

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
            (Handler::Data(_), None) if may_add_data(command, arguments) => {
                command.keys_in(arguments).next().map_or(0, |key| key_slot(key))
            }
            _ => return None,
        };
        self.front.store.back_pressure_until(slot, (self.state.client.id, self.waker()))
    }
}

fn may_add_data(command: &Command, arguments: &[Bytes]) -> bool {
    command.needs_room_at(Level::HIGHEST, arguments)
        || matches!(command.name, "eval" | "evalsha" | "fcall")
}

/// The slot of a transaction that may add data. The owner of slot 0 executes commands without a key.
fn growing_slot(transaction: &Transaction) -> Option<u16> {
    let adds = |queued: &Queued| match queued {
        Queued::Data(id) => may_add_data(&COMMANDS.rows()[usize::from(*id)], &[]),
        _ => false,
    };
    let slot = transaction.ops.iter().find_map(|op| match scope_of(op) {
        Ok(Scope::Slot(slot)) => Some(slot),
        _ => None,
    });
    transaction.commands.iter().any(adds).then_some(slot.unwrap_or(0))
}

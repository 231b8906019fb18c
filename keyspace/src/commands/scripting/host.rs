//! Executes the commands that a script calls with `redis.call`, and prices them in steps.
//!
//! A price depends only on numbers that are the same at every peer. The prices are part of the log's
//! format, because they decide whether a script exceeds its limit.

use oarlock_lua as lua;

use super::connection::{CONNECTION_COMMANDS, not_allowed, wrong_arity};
use super::replies;
use crate::commands::args::Arguments;
use crate::commands::prelude::*;
use crate::commands::routing::Scope;

/// The store keeps every version of a value until the script ends, to be able to roll it back. So
/// this price also limits that memory, to 120 MB.
const WRITTEN_BYTES_PER_STEP: usize = 4;
const READ_BYTES_PER_STEP: usize = 16;
const STEPS_PER_SCANNED_KEY: usize = 10;

/// The store as one running script sees it.
pub(super) struct Host<'a, 'b> {
    pub(super) context: &'a mut Context<'b>,
    pub(super) may_write: bool,
    /// With several groups, the scope of the keys that the script declares. It may touch no other slot.
    pub(super) declared_scope: Option<Scope>,
    /// Whether the last command exceeded the request's budget. That ends the script and rolls it back:
    /// the commands of other clients may be the cause, so the script must not stay half done.
    pub(super) is_over_budget: bool,
}

impl lua::Host for Host<'_, '_> {
    fn call(&mut self, arguments: &[&[u8]]) -> (lua::Reply, u64) {
        let arguments: Arguments = arguments.iter().copied().map(Bytes::from).collect();
        let budget_before = self.context.data.budget.clone();
        let written_before = self.written_bytes();

        let level = self.context.data.level();
        let (result, base_steps) = match self.context.commands.resolve_at(level, &arguments) {
            Ok(command) => (self.run_data_command(command, &arguments), command.script_steps),
            Err(_) => (self.run_connection_command(&arguments), 0),
        };

        let written_bytes = self.written_bytes() - written_before;
        let budget = &mut self.context.data.budget;
        let read_bytes = budget_before.answer_bytes_left - budget.answer_bytes_left;
        let scanned_keys = budget.keys_scanned - budget_before.keys_scanned;
        let steps = base_steps
            + written_bytes / WRITTEN_BYTES_PER_STEP
            + read_bytes / READ_BYTES_PER_STEP
            + scanned_keys * STEPS_PER_SCANNED_KEY;

        // The reply goes to the script, so it takes no room among the request's answers.
        budget.answer_bytes_left = budget_before.answer_bytes_left;

        self.is_over_budget = result == Err(OpError::AnswerTooLarge.into());
        let steps = if self.is_over_budget { u64::MAX } else { steps as u64 };
        (replies::for_script(result.unwrap_or_else(Reply::from)), steps)
    }

    fn knows(&self, name: &[u8]) -> bool {
        let level = self.context.data.level();
        let on_data = self.context.commands.find_at(level, name);
        on_data.or(CONNECTION_COMMANDS.find_at(level, name)).is_some()
    }
}

impl Host<'_, '_> {
    /// The bytes that the script has written so far.
    fn written_bytes(&self) -> usize {
        self.context.data.keyspace().tree.bytes_written_since_begin()
    }

    fn run_data_command(&mut self, command: &DataCommand, arguments: &[Bytes]) -> CommandResult {
        if !command.accepts(arguments.len()) {
            return Err(wrong_arity());
        }
        if command.group == Group::Scripting {
            return Err(not_allowed());
        }
        if let Some(declared) = self.declared_scope
            && command.scope(self.context.data.db, arguments)?.with(declared) != Ok(declared)
        {
            return Err(CommandError::new(
                "with several groups a script may touch only the slot of its declared keys",
            ));
        }
        if command.writes() && !self.may_write {
            return Err(CommandError::new(
                "Write commands are not allowed from read-only scripts.",
            ));
        }
        self.context.run(command, arguments)
    }

    fn run_connection_command(&mut self, arguments: &[Bytes]) -> CommandResult {
        let Some(command) = CONNECTION_COMMANDS.find_at(self.context.data.level(), &arguments[0])
        else {
            return Err(CommandError::new("Unknown Redis command called from script"));
        };
        if !command.accepts(arguments.len()) {
            return Err(wrong_arity());
        }
        self.context.run(command, arguments)
    }
}

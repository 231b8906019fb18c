//! Executes the commands that a script calls with `redis.call`. The cost of each command is reported to the Lua
//! interpreter in *steps* (units of work of about 20 ns), and counts against the script's step limit.

use oarlock_lua as lua;
use oarlock_sync::large_work;

use super::connection::{CONNECTION_COMMANDS, not_allowed, wrong_arity};
use super::replies::ReplyStream;
use crate::commands::args::RunningArguments;
use crate::commands::error::quoted;
use crate::commands::prelude::*;
use crate::commands::routing::Scope;
use crate::level::costs::Call;
use crate::level::three::reserve::Full;
use crate::operation::Protocol;

/// An ACL check costs one step for this many comparisons of a name with the user's rules.
const COMPARISONS_PER_STEP: usize = 4;

/// The store as one running script sees it.
pub(super) struct Host<'a, 'b> {
    pub(super) context: &'a mut Context<'b>,
    pub(super) may_write: bool,
    /// `Some` while the store is over its size limit, and the script's commands may not add data. Only feature levels
    /// up to 3 use this field.
    pub(super) full: Option<Full>,
    /// In a sharded store, the scope of the script's declared keys. The script may not access any other slot.
    pub(super) declared_scope: Option<Scope>,
    /// The budget limit that the last command exceeded, if any. The script is then aborted and rolled back.
    pub(super) exceeded: Option<OpError>,
    pub(super) reply_stream: ReplyStream,
}

impl lua::Host for Host<'_, '_> {
    fn call(&mut self, arguments: &[&[u8]]) -> (lua::Reply, u64) {
        if self.are_too_long(arguments) {
            self.exceeded = Some(OpError::TooManyBytes);
            return (lua::Reply::Null, u64::MAX);
        }
        let arguments: RunningArguments = arguments.iter().copied().map(Bytes::from).collect();
        let steps_before = self.context.data.budget.spent().steps;
        let room_before = self.context.data.budget.answer_bytes_left.get();
        let written_before = self.written_bytes();

        let level = self.context.data.level();
        let (allowed, check_steps) = self.check_permissions(&arguments);
        let (result, command) = match (allowed, self.context.commands.resolve_at(level, &arguments))
        {
            (Err(error), _) => (Err(error), ""),
            (Ok(()), Ok(command)) => (self.run_data_command(command, &arguments), command.name),
            (Ok(()), Err(_)) => (self.run_connection_command(&arguments), ""),
        };

        // A script that has written much data needs the process-wide permit for memory-heavy work. Normally the budget
        // requests that permit, but at feature level 1 the budget does not count written bytes.
        large_work::need(self.written_bytes());

        let written_bytes = self.written_bytes() - written_before;
        let budget = &self.context.data.budget;
        let steps = (level.rules().steps_of)(Call {
            command,
            steps: budget.spent().steps - steps_before,
            written_bytes,
            answer_bytes: room_before - budget.answer_bytes_left.get(),
        });

        // The reply goes to the script, so it does not count against the request's reply limit.
        budget.answer_bytes_left.set(room_before);

        self.exceeded = match result {
            Err(CommandError::Store(error)) if error.is_over_budget() => Some(error),
            _ => budget.check_spent().err(),
        };
        let steps = if self.exceeded.is_some() { u64::MAX } else { steps as u64 + check_steps };
        let reply =
            result.unwrap_or_else(|error| error.reworded_for(level.rules(), &budget.limits).into());
        (self.reply_stream.begin(reply), steps)
    }

    fn limits(&self, steps_taken: u64) -> Option<lua::Limits> {
        let Database { budget, .. } = &self.context.data;
        let steps_max = self.context.data.keyspace().settings().script_max_steps();
        let steps = budget.steps_left(steps_max, steps_taken);
        budget.rules.gives_credit.then(|| lua::Limits::new(steps, budget.script_bytes_max()))
    }

    fn next_item(&mut self) -> Option<lua::Reply> {
        self.reply_stream.next_item()
    }

    fn knows(&self, name: &[u8]) -> bool {
        let level = self.context.data.level();
        let on_data = self.context.commands.find_at(level, name);
        on_data.or(CONNECTION_COMMANDS.find_at(level, name)).is_some()
    }

    fn allows(&self, arguments: &[&[u8]]) -> (bool, u64) {
        if self.context.user.is_none() {
            return (true, 0);
        }
        if self.are_too_long(arguments) {
            return (false, u64::MAX);
        }
        let bytes: usize = arguments.iter().map(|argument| argument.len()).sum();
        let arguments: RunningArguments = arguments.iter().copied().map(Bytes::from).collect();
        let (allowed, steps) = self.check_permissions(&arguments);
        (allowed.is_ok(), steps + (arguments.len() + bytes / COMPARISONS_PER_STEP) as u64)
    }

    fn set_resp3(&mut self, is_resp3: bool) {
        self.context.protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    }
}

impl Host<'_, '_> {
    /// Whether the `arguments` of a command together exceed the script's memory limit, so that they must not be copied.
    ///
    /// A script can pass the same long string many times. Its step limit normally bounds the total. But at feature
    /// levels where a script earns extra steps by reading data, that bound is too weak.
    fn are_too_long(&self, arguments: &[&[u8]]) -> bool {
        let budget = &self.context.data.budget;
        let bytes: usize = arguments.iter().map(|argument| argument.len()).sum();
        budget.rules.gives_credit && bytes > budget.script_bytes_max()
    }

    /// Checks the ACL permissions of the script's user for this command. Returns the result of the check, and its cost
    /// in steps.
    fn check_permissions(&self, arguments: &[Bytes]) -> (CommandResult<()>, u64) {
        let Some(user) = &self.context.user else { return (Ok(()), 0) };
        let level = self.context.data.level();
        let on_data = self.context.commands.resolve_at(level, arguments).ok();
        let Some(command) = on_data.or_else(|| CONNECTION_COMMANDS.find_at(level, &arguments[0]))
        else {
            return (Ok(()), 0);
        };

        let mut comparisons = 0;
        let allowed =
            user.check_at(level, command, arguments, &mut comparisons).map_err(|denial| {
                CommandError::new(format!(
                    "ACL failure in script: {}",
                    denial.to_error(user).message()
                ))
            });
        (allowed, (comparisons / COMPARISONS_PER_STEP) as u64)
    }

    /// The bytes that the script has written so far.
    fn written_bytes(&self) -> usize {
        self.context.data.keyspace().tree.bytes_written_since_begin()
    }

    fn run_data_command(&mut self, command: &DataCommand, arguments: &[Bytes]) -> CommandResult {
        if !command.accepts(arguments.len()) {
            return Err(wrong_arity());
        }
        if command.group == Group::Scripting || command.has(NoScript) {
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
        let level = self.context.data.level();
        if let Some(full) = self.full.filter(|full| full.refuses(level, command, arguments)) {
            return Err(full.error.into());
        }

        // As in Redis, a full store stops rejecting a script's commands after the script's first write. Otherwise the
        // script could be left half done.
        self.full.take_if(|_| command.writes());
        let db = self.context.data.db;
        if let Some(keyspace) = self.context.data.writable() {
            keyspace.activity.script_calls.note(db, arguments);
            if command.has(ReadOnly) {
                keyspace.activity.changes.note_reads(command.keys_in(arguments));
            }
        }
        self.context.run(command, arguments)
    }

    fn run_connection_command(&mut self, arguments: &[Bytes]) -> CommandResult {
        let Some(command) = CONNECTION_COMMANDS.find_at(self.context.data.level(), &arguments[0])
        else {
            return Err(self.unknown_command(arguments));
        };
        if !command.accepts(arguments.len()) {
            return Err(wrong_arity());
        }
        self.context.run(command, arguments)
    }

    /// The error for an unknown command or subcommand. It begins with Redis's text.
    fn unknown_command(&self, arguments: &[Bytes]) -> CommandError {
        const MESSAGE: &str = "Unknown Redis command called from script";
        if !self.context.data.rules().names_unknown_command {
            return CommandError::new(MESSAGE);
        }

        let level = self.context.data.level();
        let has_subcommand = self.context.commands.find_at(level, &arguments[0]).is_some();
        let names = arguments.iter().take(1 + usize::from(has_subcommand));
        let names: Vec<_> = names.map(|name| quoted(name)).collect();
        CommandError::new(format!("{MESSAGE}: '{}'", names.join(" ")))
    }
}

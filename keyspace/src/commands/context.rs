//! Both ends of a data command's path: building the operation that the front end sends, and calling the command's
//! handler in the state machine.

use std::sync::Arc;

use crate::bytes::Bytes;
use crate::commands::args::{Args, Arguments};
use crate::commands::effects::Effects;
use crate::commands::error::CommandError;
use crate::commands::properties::Group;
use crate::commands::routing::Routing;
use crate::commands::spec::{ReplySize, Spec};
use crate::commands::table::Table;
use crate::database::Database;
use crate::level::three::reserve::Full;
use crate::operation::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, ClientFlags, Op, Protocol, VALUE_BYTES_MAX,
};
use crate::reply::Reply;
use crate::users::user::User;

/// A reply without a value takes at most this many bytes, plus [`ANSWER_ITEM_BYTES`] for each
/// argument of its command.
const SHORT_REPLY_BYTES: usize = 1024;

/// The reply space that a request reserves for a script. A longer reply succeeds if the request has space left.
pub(crate) const SCRIPT_REPLY_BYTES: usize = 128 << 10;

/// The reply space that a request reserves for a command that returns elements of a collection.
const ELEMENTS_REPLY_BYTES: usize = 16 << 10;

/// The result of every command.
pub type CommandResult<T = Reply> = Result<T, CommandError>;

/// The function that executes a data command.
pub type Handler = fn(&mut Context<'_>, Args<'_>) -> CommandResult;

/// The command table's entry for a data command.
pub type DataCommand = Spec<Handler>;

/// The default values for the fields that a row omits.
///
/// A row without a handler is only a container for subcommands. A call reaches the default handler only if it lacks the
/// subcommand's name, which is an arity error.
pub(crate) const DEFAULTS: DataCommand =
    Spec::defaults(|_, args| Err(CommandError::WrongArity(args.command())));

/// Everything that a command's handler can access. All commands of one request share one context.
pub struct Context<'a> {
    /// The selected database, with the request's budget.
    pub(crate) data: Database<'a>,
    /// The commands that a request or a script can call.
    pub(crate) commands: &'static Table<Handler>,
    /// The version of the protocol that the client speaks.
    pub(crate) protocol: Protocol,
    /// What this command or transaction has done so far. Present only while the store has a limit.
    pub(crate) effects: Option<Effects>,
    /// Used up to feature level 3: present if the store was full when this command or transaction began.
    pub(crate) full: Option<Full>,
    /// The client's flags, as reported by the front end.
    pub(crate) client: ClientFlags,
    /// Whether a node has sent the command for a Redis client.
    pub(crate) is_from_front_end: bool,
    /// Whether popped elements may be leased: the command is not in a transaction, and its sender acknowledges leases.
    pub(crate) notes_deliveries: bool,
    /// The ACL user whose permissions restrict the commands of a script, if there is one.
    pub(crate) user: Option<Arc<User>>,
}

impl Context<'_> {
    /// The row and the arguments of the command that `op` carries, if it can be run.
    pub(crate) fn command_of<B: AsRef<[u8]>>(
        &self,
        op: &Op<B>,
    ) -> Option<(&'static DataCommand, Vec<Bytes>)> {
        let in_entry = |word: &B| Bytes::in_entry(word.as_ref(), self.data.entry);
        let arguments: Vec<Bytes> = op.words()?.iter().map(in_entry).collect();
        let command = self.commands.resolve_at(self.data.level(), &arguments).ok()?;
        command.accepts(arguments.len()).then_some((command, arguments))
    }

    /// Runs a command. Outside the log it must be a command that does not [write](Spec::writes).
    pub(crate) fn run(&mut self, command: &DataCommand, arguments: &[Bytes]) -> CommandResult {
        if !command.accepts(arguments.len()) {
            return Err(CommandError::WrongArity(command.name));
        }
        let writes_before = self.data.keyspace().write_count();
        let result = (command.handler)(self, Args::new(command, arguments));
        if let Some(effects) = &mut self.effects
            && self.data.keyspace().write_count() != writes_before
        {
            effects.note(self.data.keyspace(), command, arguments);
        }
        result
    }
}

/// A command that is ready to be sent to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Planned {
    /// The operation that carries the command.
    pub op: Op,
    /// The maximum number of bytes that the result counts against a request's [`ANSWER_BYTES_MAX`].
    pub answer_bytes_max: usize,
}

impl DataCommand {
    /// Whether this build can execute the command.
    pub fn is_supported(&self) -> bool {
        cfg!(feature = "scripts") || self.group != Group::Scripting
    }

    /// The operation to send for a client that has selected `db` and speaks `protocol`. The command
    /// must [accept](Spec::accepts) that many arguments.
    pub fn plan(
        &self,
        mut arguments: Arguments,
        db: u8,
        protocol: Protocol,
    ) -> CommandResult<Planned> {
        // Typed operations always use database 0. Settings are independent of the selected database.
        if (db == 0 || self.routing == Routing::Settings)
            && let Some(to_operation) = self.to_operation
            && let Some(op) = to_operation(&mut arguments)?
        {
            return Ok(Planned { answer_bytes_max: op.answer_bytes_max(), op });
        }

        let answer_bytes_max = self.reply_bytes_max(&arguments);
        // A blocking call must go through the log, because as a read it would be treated as a probe.
        let writes = self.writes() || self.wait_of(&arguments).is_some();
        let op = Op::Command { db, protocol, writes, words: arguments.into_vec() };
        Ok(Planned { op, answer_bytes_max })
    }

    pub(crate) fn reply_bytes_max(&self, arguments: &[Bytes]) -> usize {
        let values_bytes = match self.reply_size {
            ReplySize::Value => VALUE_BYTES_MAX,
            ReplySize::ValueWithOption(option) if self.has_option(arguments, option) => {
                VALUE_BYTES_MAX
            }
            ReplySize::Short | ReplySize::ValueWithOption(_) => 0,
            ReplySize::ValuePerKey => {
                self.keys_in(arguments).count().saturating_mul(VALUE_BYTES_MAX)
            }
            ReplySize::Elements => ELEMENTS_REPLY_BYTES,
            ReplySize::Script => SCRIPT_REPLY_BYTES,
            ReplySize::Unbounded => ANSWER_BYTES_MAX,
        };
        values_bytes.saturating_add(SHORT_REPLY_BYTES + ANSWER_ITEM_BYTES * arguments.len())
    }
}

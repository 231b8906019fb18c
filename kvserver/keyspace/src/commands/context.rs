//! The first and the last stage in the execution of a data command (a command that runs in the state machine).
//!
//! On the client's node, `DataCommand::plan` builds the operation that the front end sends to the store. In the state
//! machine, `Context::run` calls the command's handler.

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

/// The reply space that is reserved for a reply that contains no stored value, such as a status or an error. In
/// addition, [`ANSWER_ITEM_BYTES`] are reserved for each argument of the command.
const SHORT_REPLY_BYTES: usize = 1024;

/// The number of bytes reserved for one script's reply, out of the reply limit that all commands of a request share. A
/// longer reply still succeeds if enough of that limit is unused.
pub(crate) const SCRIPT_REPLY_BYTES: usize = 128 << 10;

/// The number of bytes reserved for the reply of a command that returns elements of a collection, out of the reply
/// limit that all commands of a request share.
const ELEMENTS_REPLY_BYTES: usize = 16 << 10;

/// The result of every command.
pub type CommandResult<T = Reply> = Result<T, CommandError>;

/// The function that executes a data command.
pub type Handler = fn(&mut Context<'_>, Args<'_>) -> CommandResult;

/// The command table's entry for a data command.
pub type DataCommand = Spec<Handler>;

/// The default values for the fields that a row of the command table omits.
///
/// A row that sets no handler, such as that of `CONFIG`, is only a container for subcommands. The default handler runs
/// only if the client named no subcommand, so it replies with an arity error.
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
    /// The kinds of write that the current command or transaction has made so far. A full store uses them to decide
    /// whether to roll the writes back. `None` if the store has no size limit.
    pub(crate) effects: Option<Effects>,
    /// `Some` if the store was over its size limit when the current command or transaction began. Only feature levels
    /// up to 3 use this field.
    pub(crate) full: Option<Full>,
    /// The client's flags, as reported by the front end.
    pub(crate) client: ClientFlags,
    /// Whether the command came from a Redis client, through a node's front end.
    pub(crate) is_from_front_end: bool,
    /// Whether a pop may put its elements under a lease, so that they return to their key unless the sender
    /// acknowledges them. This requires a sender that acknowledges leases, and a command outside a transaction.
    pub(crate) takes_leases: bool,
    /// The ACL user whose permissions restrict the commands of a script, if there is one.
    pub(crate) user: Option<Arc<User>>,
}

impl Context<'_> {
    /// Looks up the Redis command in `op`, and returns its entry in the command table together with its arguments.
    /// Returns `None` if `op` is a typed operation, if the command is unknown at this feature level, or if its arity is
    /// wrong.
    pub(crate) fn command_of<B: AsRef<[u8]>>(
        &self,
        op: &Op<B>,
    ) -> Option<(&'static DataCommand, Vec<Bytes>)> {
        let in_entry = |word: &B| Bytes::in_entry(word.as_ref(), self.data.entry);
        let arguments: Vec<Bytes> = op.words()?.iter().map(in_entry).collect();
        let command = self.commands.resolve_at(self.data.level(), &arguments).ok()?;
        command.accepts(arguments.len()).then_some((command, arguments))
    }

    /// Checks the arity of `command`, and calls its handler.
    ///
    /// If the request is a read, and so is not part of a log entry, `command` must be one that does not
    /// [write](Spec::writes).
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

    /// Builds the operation that the front end sends to the store for this command. `db` and `protocol` are the
    /// client's selected database and RESP version.
    ///
    /// The caller must have checked that the command [accepts](Spec::accepts) this number of `arguments`.
    pub fn plan(
        &self,
        mut arguments: Arguments,
        db: u8,
        protocol: Protocol,
    ) -> CommandResult<Planned> {
        // The typed operation (a dedicated variant of `Op`) for a data command has no database field, so it can be used
        // only for database 0. Commands on settings are an exception, because they do not depend on the selected
        // database.
        if (db == 0 || self.routing == Routing::Settings)
            && let Some(to_operation) = self.to_operation
            && let Some(op) = to_operation(&mut arguments)?
        {
            return Ok(Planned { answer_bytes_max: op.answer_bytes_max(), op });
        }

        let answer_bytes_max = self.reply_bytes_max(&arguments);
        // A blocking call is sent as a write even if its command only reads. If it were sent as a read, the store would
        // treat it as a probe, which checks whether data is available (see `waiting::row`).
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

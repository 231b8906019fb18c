//! The Redis *data commands*: those that run in the state machine, as opposed to connection commands such as `AUTH`.
//! Each command consists of a handler function and a *row* ([`Spec`]), which is its entry in the command table. The
//! handler and the row are in the same file, under the command's data type.
//!
//! `CONTRIBUTING.md` shows how to add a command.
//!
//! All commands follow the same path. The front end (the server for the Redis protocol) looks up the row, and sends the
//! arguments in an [`Op::Command`](crate::Op::Command) ([`DataCommand::plan`]). The state machine looks up the row
//! again and calls the handler. A script that calls the command does the same.
//!
//! Rust programs can also send *typed operations*, which are dedicated variants of `Op` such as `Op::Get`. They are
//! implemented by the same code as the corresponding commands.
//!
//! Every replica executes the handler of a write, and executes it again when it replays its log. A handler must
//! therefore be deterministic. Its reply, its writes and its cost may change only with a new feature level (the version
//! of what a log entry does).
#![expect(clippy::unnecessary_wraps, reason = "all commands have one signature, and some may fail")]

mod acl;
mod args;
mod bitmap;
mod config;
pub(crate) mod context;
pub(crate) mod effects;
mod elements;
pub(crate) mod error;
pub(crate) mod generic;
pub(crate) mod hash;
mod hyperloglog;
pub(crate) mod list;
mod prelude;
pub(crate) mod properties;
pub(crate) mod routing;
pub(crate) mod scripting;
pub(crate) mod server;
pub(crate) mod set;
pub(crate) mod sorted_set;
pub(crate) mod spec;
pub(crate) mod stream;
pub(crate) mod string;
mod table;
mod time;
pub(crate) mod waiting;

use std::sync::LazyLock;

pub use acl::bad_rule;
pub(crate) use args::RunningArguments;
pub use args::{Args, Arguments, database, integer, parse_integer};
pub use config::{ENCODING_PARAMETERS, FIXED_PARAMETERS, level_of_change, parameter_filter};
pub use context::{CommandResult, Context, DataCommand, Handler, Planned};
pub use error::{CommandError, quoted};
pub use properties::{Category, Flag, Group, KeyFlag};
pub use routing::{Merge, Routing, Scope};
pub use spec::{Arity, CommandId, Keys, ReplySize, Spec, ToOperation};
pub use table::Table;
pub use waiting::call::{Attempt, Finding, WaitingCall};
pub use waiting::row::{AwaitedKey, Waiting};

/// All commands that the state machine runs.
pub static DATA_COMMANDS: LazyLock<Table<Handler>> = LazyLock::new(|| {
    let files = [
        acl::COMMANDS,
        bitmap::bitfield::COMMANDS,
        bitmap::bits::COMMANDS,
        config::COMMANDS,
        generic::dump::COMMANDS,
        generic::expire::COMMANDS,
        generic::keys::COMMANDS,
        generic::memory::COMMANDS,
        generic::object::COMMANDS,
        generic::publish::COMMANDS,
        generic::scan::COMMANDS,
        generic::slot::COMMANDS,
        generic::sort::COMMANDS,
        hash::expire::COMMANDS,
        hash::read::COMMANDS,
        hash::write::COMMANDS,
        hyperloglog::COMMANDS,
        list::edit::COMMANDS,
        list::pop::COMMANDS,
        list::push::COMMANDS,
        list::read::COMMANDS,
        scripting::COMMANDS,
        scripting::functions::COMMANDS,
        server::COMMANDS,
        set::combine::COMMANDS,
        set::read::COMMANDS,
        set::write::COMMANDS,
        sorted_set::add::COMMANDS,
        sorted_set::combine::COMMANDS,
        sorted_set::geo::members::COMMANDS,
        sorted_set::geo::search::COMMANDS,
        sorted_set::pop::COMMANDS,
        sorted_set::range::COMMANDS,
        sorted_set::read::COMMANDS,
        sorted_set::remove::COMMANDS,
        stream::claim::COMMANDS,
        stream::delete::COMMANDS,
        stream::edit::COMMANDS,
        stream::info::COMMANDS,
        stream::pending::COMMANDS,
        stream::range::COMMANDS,
        stream::read::COMMANDS,
        stream::xgroup::COMMANDS,
        string::counter::COMMANDS,
        string::float::COMMANDS,
        string::get::COMMANDS,
        string::lcs::COMMANDS,
        string::range::COMMANDS,
        string::set::COMMANDS,
    ];
    Table::new(files.concat())
});

#[cfg(test)]
pub(crate) mod tests;

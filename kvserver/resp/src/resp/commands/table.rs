//! The front end's table: its own commands, and the data commands.

use std::sync::LazyLock;

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::{DATA_COMMANDS, Table};
use oarlock_keyspace::reply::Reply;

use super::context::Handler;
use super::{
    acl, client, cluster, command, config, connection, info, latency, memory, module, monitor,
    pubsub, saving, sentinel, server, slowlog, tracking, transactions,
};
use crate::resp::server_state::{COMMANDS_MAX, FrontEnd};

const FUNCTION_FLUSH: &str = "function|flush";

/// Test suites begin with `FUNCTION FLUSH`, so it succeeds even where functions are not available.
const FLUSH_NOTHING: Handler = Handler::Local(|_, _| Ok(Reply::ok()));

/// All commands that a client can give.
pub(crate) static COMMANDS: LazyLock<Table<Handler>> = LazyLock::new(|| {
    let files = [
        acl::COMMANDS,
        client::COMMANDS,
        cluster::COMMANDS,
        command::COMMANDS,
        config::COMMANDS,
        connection::COMMANDS,
        info::COMMANDS,
        latency::COMMANDS,
        memory::COMMANDS,
        module::COMMANDS,
        monitor::COMMANDS,
        pubsub::COMMANDS,
        saving::COMMANDS,
        sentinel::COMMANDS,
        server::COMMANDS,
        slowlog::COMMANDS,
        tracking::COMMANDS,
        transactions::COMMANDS,
    ];
    let own = files.concat();

    // The front end has rows of its own for `ACL`, `CLUSTER`, `CONFIG` and `CONFIG GET`.
    let is_own = |name| own.iter().any(|command| command.name == name);
    let on_data = DATA_COMMANDS.rows().iter().filter(|command| !is_own(command.name));
    let on_data = on_data.map(|command| {
        if command.is_supported() {
            command.with_handler(Handler::Data(command))
        } else if command.name == FUNCTION_FLUSH {
            command.with_handler(FLUSH_NOTHING)
        } else {
            command.with_handler(Handler::Local(server::refuse_scripting))
        }
    });

    let table = Table::new(own.iter().copied().chain(on_data));
    assert!(table.rows().len() <= COMMANDS_MAX, "there are counters for {COMMANDS_MAX} commands");
    table
});

/// The name of the command that `arguments` begin with, if a Redis client can give it.
pub(crate) fn front_end_command_of(arguments: &[Bytes]) -> Option<&'static str> {
    COMMANDS.resolve(arguments).ok().map(|command| command.name)
}

impl FrontEnd {
    /// The name of each command, and its number of calls as `INFO commandstats` has it.
    #[doc(hidden)]
    pub fn call_counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let counts = self.stats.commands.iter().map(|it| it.calls.count());
        COMMANDS.rows().iter().map(|row| row.name).zip(counts)
    }
}

#[cfg(test)]
mod tests;

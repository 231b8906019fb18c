//! The front end's table: its own commands, and the commands on data.

use std::sync::LazyLock;

use oarlock_keyspace::commands::{DATA_COMMANDS, Table};

use super::context::Handler;
use super::{client, cluster, command, connection, info, server, transactions};
use crate::resp::server_state::COMMANDS_MAX;

/// All commands that a client can give.
pub(crate) static COMMANDS: LazyLock<Table<Handler>> = LazyLock::new(|| {
    let files = [
        client::COMMANDS,
        cluster::COMMANDS,
        command::COMMANDS,
        connection::COMMANDS,
        info::COMMANDS,
        server::COMMANDS,
        transactions::COMMANDS,
    ];
    let on_data = DATA_COMMANDS.rows().iter().map(|command| {
        if command.is_supported() {
            command.with_handler(Handler::Data(command))
        } else {
            command.with_handler(Handler::Local(server::refuse_scripting))
        }
    });

    let table = Table::new(files.concat().into_iter().chain(on_data));
    assert!(table.rows().len() <= COMMANDS_MAX, "there are counters for {COMMANDS_MAX} commands");
    table
});

#[cfg(test)]
mod tests;

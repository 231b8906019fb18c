//! `MONITOR`: the commands of the clients of all nodes, as they arrive.

use std::sync::Arc;
use std::time::Instant;

use super::context::Handler::ClusterQuery;
use super::prelude::*;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::monitor::Monitor;
use crate::resp::server_state::question::Question;

pub(super) static COMMANDS: &[Command] = &[Command {
    name: "monitor",
    summary: "Shows the commands of all clients from now on",
    since: "1.0.0",
    group: Group::Server,
    arity: Exactly(1),
    flags: &[Admin, NoScript, Loading, Stale],
    handler: ClusterQuery(question, monitor),
    ..DEFAULTS
}];

/// `MONITOR`
fn monitor(Context { front, state, .. }: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    state.client.handle_for_pushes()?;
    state.monitor.get_or_insert_with(|| {
        Box::new(Monitor::new(&state.client, Arc::clone(&front.monitor_buffers), Instant::now()))
    });
    state.client.update(|details| details.is_monitor = true);
    Ok(Reply::ok())
}

/// Builds the query that `MONITOR` sends to every node. The first such query makes a node open a
/// buffer for this monitor, and start recording commands in it.
fn question(_: &FrontEnd, client: &Client, _: Args<'_>) -> CommandResult<Question> {
    Ok(Question::Commands { monitor: client.id })
}

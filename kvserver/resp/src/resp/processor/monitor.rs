//! Both sides of `MONITOR`: showing a client's commands, and fetching the lines for a client that monitors.

use std::mem;
use std::time::Instant;

use oarlock_keyspace::Bytes;
use oarlock_keyspace::commands::Flag;

use crate::listeners::monitor_buffers::line_of;
use crate::resp::commands::context::{ClientState, Command, Handler};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::subscriptions::queue_bytes_max;

/// The size limit of the `MONITOR` lines that are held back until a transaction's `EXEC`. A longer
/// transaction is shown while it is being queued, because all its lines at once would overflow a
/// monitor's buffer.
const HELD_BYTES_MAX: usize = 1 << 20;

/// Shows one client's commands to the monitors. As in Redis, they see no administrative command, and see the commands
/// of a transaction only when it is executed.
#[derive(Default)]
pub(super) struct MonitorFeed {
    /// The lines of the open transaction.
    held: Vec<Bytes>,
    held_bytes: usize,
}

impl MonitorFeed {
    pub(super) fn on_command(
        &mut self,
        front: &FrontEnd,
        state: &ClientState,
        command: &Command,
        arguments: &[Bytes],
    ) {
        let client = &state.client;
        let is_shown = front.monitor_buffers.are_open()
            && !command.has(Flag::Admin)
            && !client.is_at_sentinel();
        let line = is_shown.then(|| line_of(command.name, arguments, state.db, &client.addr));
        let Some(transaction) = &state.transaction else {
            self.clear();
            return show(front, line);
        };
        if matches!(command.handler, Handler::Unqueued(_) | Handler::Watch) {
            return show(front, line);
        }

        self.held_bytes += line.as_ref().map_or(0, |line| line.len());
        self.held.extend(line);
        if matches!(command.handler, Handler::Exec) {
            // Only the store knows whether a watched key has changed.
            if transaction.is_aborted || state.watching.keys.is_empty() {
                self.show_transaction(front, !transaction.is_aborted);
            }
        } else if self.held_bytes > HELD_BYTES_MAX {
            self.show_transaction(front, true);
        }
    }

    /// Shows the `EXEC` of the last transaction, and its commands if it `is_executed`.
    pub(super) fn show_transaction(&mut self, front: &FrontEnd, is_executed: bool) {
        let mut lines = mem::take(self).held;
        if is_executed { show(front, lines) } else { show(front, lines.pop()) }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn kept_bytes(&self) -> usize {
        self.held_bytes
    }
}

fn show(front: &FrontEnd, lines: impl IntoIterator<Item = Bytes>) {
    for line in lines {
        front.monitor_buffers.show(&line, queue_bytes_max(&front.memory), Instant::now());
    }
}

/// Appends the new lines for a client that monitors. An error says why it must be disconnected.
pub(super) fn write_lines(
    front: &FrontEnd,
    state: &mut ClientState,
    now: Instant,
    out: &mut Vec<u8>,
) -> Result<(), &'static str> {
    let Some(monitor) = &mut state.monitor else { return Ok(()) };
    if state.socket.is_backlogged {
        return Err("it leaves too many lines unread");
    }
    if !front.store.is_current() {
        return Err("this node's copy of the ACL may be stale");
    }

    let cluster_queries = (front.other_node_count() > 0).then_some(&front.cluster_queries);
    for line in
        monitor.fetch(cluster_queries, now).ok_or("commands arrive faster than it can read them")?
    {
        out.extend_from_slice(&line);
    }
    Ok(())
}

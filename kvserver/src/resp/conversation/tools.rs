//! A conversation's part in what operators' tools ask for: it shows its commands to monitors, waits in a pause,
//! and passes on the lines and files that other threads have for its client.

use std::time::Instant;

use crossbeam_channel::TryRecvError;
use oarlock_keyspace::commands::Flag;
use oarlock_keyspace::{Bytes, Op};

use super::{Conversation, Next};
use crate::resp::commands::context::{Command, Handler};
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::saving::Piece;
use crate::resp::server_state::subscriptions::queue_bytes_max;
use crate::resp::server_state::taps::line_of;

impl Conversation {
    /// As in Redis, monitors see no command of admins.
    pub(super) fn show_to_monitors(&self, command: &Command, arguments: &[Bytes]) {
        let client = &self.state.client;
        if self.front.taps.are_open() && !command.has(Flag::Admin) && !client.is_at_sentinel() {
            let line = line_of(command.name, arguments, self.state.db, &client.addr);
            self.front.taps.show(&line, queue_bytes_max(&self.front.memory), Instant::now());
        }
    }

    /// When this client fetches lines next, if it is a monitor and no reply must go first.
    pub(in crate::resp) fn monitor_due_at(&self) -> Option<Instant> {
        let is_free =
            || !self.holds_messages() && self.state.late_reply.is_none() && !self.state.is_closing;
        self.state.monitor.as_ref().filter(|_| is_free()).map(|monitor| monitor.due_at)
    }

    /// Appends the new lines, if this client is a monitor.
    pub(super) fn write_monitor_lines(&mut self, now: Instant, out: &mut Vec<u8>) {
        let Some(monitor) = self.monitor_due_at().and(self.state.monitor.as_mut()) else { return };
        let surveys =
            self.front.subscriptions.announcer.has_other_nodes().then_some(&self.front.surveys);
        let Some(lines) = monitor.fetch(surveys, now) else {
            let why = "it is a monitor, and commands come faster than it can fetch them";
            self.front.stats.drops.record(DropReason::Gap, &self.state.client.addr, why);
            return self.close_subscriber();
        };
        for line in lines {
            out.extend_from_slice(&line);
        }
    }

    /// Until when `CLIENT PAUSE` holds `command`. An operator can always log in, and end the pause.
    pub(super) fn pause_before(&self, command: &Command) -> Option<Instant> {
        let writes = || match (command.handler, &self.state.transaction) {
            (Handler::Exec, Some(transaction)) => !transaction.ops.iter().all(Op::is_read),
            _ => command.writes() && !command.has(Flag::Admin),
        };
        let until = self.front.pause.holds_until(writes)?;
        let is_exempt = command.has(Flag::NoAuth)
            || command.name == "client|unpause"
            || self.state.client.is_at_sentinel();
        (!is_exempt).then_some(until)
    }

    /// Appends the next piece of a reply that another thread makes. Returns `None` unless more is to come.
    pub(super) fn continue_late_reply(&mut self, out: &mut Vec<u8>) -> Option<Next> {
        match self.state.late_reply.as_ref()?.try_recv() {
            _ if !self.may_sleep => self.state.is_closing = true,
            Err(TryRecvError::Empty) => return Some(Next::Sleeps),
            Err(TryRecvError::Disconnected) => self.state.is_closing = true,
            Ok(Piece::More(bytes)) => {
                out.extend(bytes);
                return Some(Next::More);
            }
            Ok(Piece::Last(bytes)) => out.extend(bytes),
        }
        self.state.late_reply = None;
        None
    }
}

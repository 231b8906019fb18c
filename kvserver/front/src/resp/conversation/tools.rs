//! A conversation's part in what operators' tools ask for: it shows its commands to monitors, waits in a pause,
//! and passes on the lines and files that other threads have for its client.

use std::mem;
use std::time::Instant;

use crossbeam_channel::{TryRecvError, bounded};
use oarlock_keyspace::commands::Flag;
use oarlock_keyspace::reply::Reply;
use oarlock_keyspace::{Bytes, Op};

use super::unshown::UnshownLines;
use super::{Conversation, Next};
use crate::error::ExecuteError;
use crate::listeners::taps::line_of;
use crate::resp::commands::context::{Command, Handler, Transaction};
use crate::resp::commands::table::COMMANDS;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::error_reply;
use crate::resp::server_state::home::HomeCommand;
use crate::resp::server_state::saving::Piece;
use crate::resp::server_state::subscriptions::queue_bytes_max;

/// A shebang line with all flags is far shorter.
const SHEBANG_BYTES_MAX: usize = 256;

/// A longer transaction is shown while it is queued. All its lines at once would overflow a monitor's queue.
const UNSHOWN_BYTES_MAX: usize = 1 << 20;

impl Conversation {
    /// As in Redis, monitors see no command of admins, and the commands of a transaction only when it is executed.
    pub(super) fn show_to_monitors(&mut self, command: &Command, arguments: &[Bytes]) {
        let client = &self.state.client;
        let is_shown =
            self.front.taps.are_open() && !command.has(Flag::Admin) && !client.is_at_sentinel();
        let line = is_shown.then(|| line_of(command.name, arguments, self.state.db, &client.addr));

        let Some(transaction) = &self.state.transaction else {
            self.unshown = UnshownLines::default();
            return self.show(line);
        };
        match command.handler {
            Handler::Unqueued(_) | Handler::Watch => self.show(line),
            Handler::Exec => {
                let is_executed = !transaction.is_aborted;
                self.unshown.add(line);
                // Only the store knows whether a watched key has changed.
                if !is_executed || self.state.watching.keys.is_empty() {
                    self.show_transaction(is_executed);
                }
            }
            _ => {
                self.unshown.add(line);
                if self.unshown.bytes > UNSHOWN_BYTES_MAX {
                    self.show_transaction(true);
                }
            }
        }
    }

    /// Shows the `EXEC` of the last transaction, and its commands if it `is_executed`.
    pub(super) fn show_transaction(&mut self, is_executed: bool) {
        let mut lines = mem::take(&mut self.unshown).lines;
        if is_executed { self.show(lines) } else { self.show(lines.pop()) }
    }

    fn show(&self, lines: impl IntoIterator<Item = Bytes>) {
        for line in lines {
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
        if self.state.is_backlogged {
            return self.drop_monitor("it leaves too many lines unread");
        }
        if !self.front.store.is_current() {
            return self.drop_monitor("this node may lack a change of its rights");
        }

        let surveys = (self.front.other_node_count() > 0).then_some(&self.front.surveys);
        let Some(lines) = monitor.fetch(surveys, now) else {
            return self.drop_monitor("commands come faster than it can fetch them");
        };
        for line in lines {
            out.extend_from_slice(&line);
        }
    }

    fn drop_monitor(&mut self, why: &str) {
        let why = format_args!("it is a monitor, and {why}");
        self.front.stats.drops.record(DropReason::Gap, &self.state.client.addr, why);
        self.close();
    }

    /// Until when `CLIENT PAUSE` holds `command`. An operator can always log in, and end the pause.
    pub(super) fn pause_before(&self, command: &Command, arguments: &[Bytes]) -> Option<Instant> {
        let writes = || match (command.handler, &self.state.transaction) {
            (Handler::Exec, Some(transaction)) => has_write(transaction),
            _ => may_write(command, arguments) && !command.has(Flag::Admin),
        };
        let until = self.front.pause.holds_until(writes)?;
        let is_exempt = command.has(Flag::NoAuth)
            || command.name == "client|unpause"
            || self.state.client.is_at_sentinel();
        (!is_exempt).then_some(until)
    }

    /// Passes a command to this gateway's home, whose reply comes late.
    pub(super) fn ask_home(&mut self, words: Vec<Bytes>) {
        let protocol = self.state.protocol;
        let (sender, receiver) = bounded(1);
        self.state.late_reply = Some(receiver).filter(|_| !self.state.mute.take());
        let waker = self.waker();
        let done = move |result: Result<Vec<u8>, ExecuteError>| {
            let reply = result.unwrap_or_else(|it| Reply::from(error_reply(&it)).encode(protocol));
            // The client may have left.
            _ = sender.send(Piece::Last(reply));
            waker.wake();
        };
        self.front.store.execute_at_home(HomeCommand { words, protocol }, Box::new(done));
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

/// A tracked script goes through the log even if it only reads, so its words decide.
fn has_write(transaction: &Transaction) -> bool {
    transaction.ops.iter().filter(|op| !op.is_read()).any(|op| match op {
        Op::Command { words, .. } | Op::Restricted { words, .. } => {
            COMMANDS.resolve(words).ok().is_none_or(|command| may_write(command, words))
        }
        _ => true,
    })
}

/// Only the store knows the flags of a function, or of a script that is named by its hash.
fn may_write(command: &Command, arguments: &[Bytes]) -> bool {
    match (command.name, arguments) {
        ("eval", [_, script, ..]) => !has_no_writes_flag(script),
        _ => command.writes(),
    }
}

/// A script whose shebang line has that word in any other place is refused, and writes nothing either.
fn has_no_writes_flag(script: &[u8]) -> bool {
    let line_len = script.iter().take(SHEBANG_BYTES_MAX).position(|byte| *byte == b'\n');
    let line = &script[..line_len.unwrap_or(0)];
    let mut words = line.split(|byte| b"=,".contains(byte) || byte.is_ascii_whitespace());
    line.starts_with(b"#!") && words.any(|word| word == b"no-writes")
}

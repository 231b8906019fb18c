//! Tracks whether closing a connection now could make its client execute a write twice.
//!
//! A *burst* is all the commands that a client has sent without waiting for a reply. After a disconnection, many client
//! libraries send their whole burst again. The [failover rules](super::failover) therefore close a connection only
//! while no write of its burst can have been executed, apart from writes that are harmless to repeat.

use oarlock_keyspace::commands::Flag;

use crate::error::ExecuteError;
use crate::resp::commands::context::{Command, Handler};

/// Input of at least this size suggests that more of the same pipeline follows. Libraries send a
/// long pipeline in several writes, of which only the last is shorter than this.
const PIECE_BYTES_MIN: usize = 4 << 10;

#[derive(Default)]
pub(super) struct Burst {
    writes: Writes,
    /// The bytes that have arrived since the connection was idle. One piece may take several reads.
    piece_bytes: usize,
    /// Whether the last piece was so long that the burst may continue with another.
    may_go_on: bool,
    has_written_since_idle: bool,
}

/// The state of those writes of the current burst that must not be repeated.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Writes {
    #[default]
    None,
    Unexecuted,
    PerhapsExecuted,
}

impl Burst {
    /// Records `command` as part of the burst. Returns true if it is the first write that is unsafe
    /// to repeat since the connection was last idle.
    pub(super) fn on_command(
        &mut self,
        command: &Command,
        is_harmless: impl FnOnce() -> bool,
    ) -> bool {
        let is_first_write = !self.has_written_since_idle
            && matches!(command.handler, Handler::Data(_))
            && !command.has(Flag::ReadOnly)
            && !is_harmless()
            && !returns_unless_received(command.name);
        if is_first_write {
            self.writes = self.writes.max(Writes::Unexecuted);
            self.has_written_since_idle = true;
        }
        is_first_write
    }

    /// Handles the result of a request with commands: its error, if it has failed.
    pub(super) fn on_result(&mut self, error: Option<&ExecuteError>) {
        // A request takes seconds to fail. The rest of its burst has arrived by then, so no more is
        // expected.
        if error.is_some() {
            self.piece_bytes = 0;
            self.may_go_on = false;
        }
        if self.writes == Writes::Unexecuted
            && error.is_none_or(ExecuteError::may_have_taken_effect)
        {
            self.writes = Writes::PerhapsExecuted;
        }
    }

    pub(super) fn on_bytes(&mut self, len: usize) {
        self.piece_bytes = self.piece_bytes.saturating_add(len);
        self.may_go_on = self.piece_bytes >= PIECE_BYTES_MIN;
    }

    /// Records that all commands which have arrived are answered. Returns whether that ends the
    /// burst.
    pub(super) fn on_idle(&mut self) -> bool {
        self.has_written_since_idle = false;
        self.piece_bytes = 0;
        if !self.may_go_on {
            self.writes = Writes::None;
        }
        !self.may_go_on
    }

    pub(super) fn may_be_repeated(&self) -> bool {
        self.writes != Writes::PerhapsExecuted
    }
}

/// Whether `command` pops under a lease, so that the element returns if the client does not receive it.
fn returns_unless_received(command: &str) -> bool {
    matches!(command, "blpop" | "brpop" | "blmpop" | "bzpopmin" | "bzpopmax" | "bzmpop")
}

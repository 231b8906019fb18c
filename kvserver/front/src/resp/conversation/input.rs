//! What a conversation makes of the next bytes of its client, and who then executes the command.

use std::time::Instant;

use oarlock_keyspace::OpError;
use oarlock_keyspace::commands::{Arguments, CommandError, Planned, WaitingCall};

use super::fence::Place;
use crate::resp::commands::context::{ClientState, Command};
use crate::resp::parse::{TooLarge, memory_bytes};

/// The next thing that the client has sent.
pub(super) enum Input {
    /// A command for the store, which takes about `bytes` of memory.
    Data { command: &'static Command, planned: Planned, bytes: usize },
    /// A step of a transaction that need not wait for the pipeline's answers.
    Joins(&'static Command, Arguments),
    /// A command on data that waits if it finds nothing.
    Waits { command: &'static Command, call: Box<WaitingCall>, bytes: usize },
    /// A command that the front end answers itself, or that is queued for `EXEC`.
    Local(&'static Command, Arguments),
    /// A command that cannot be judged before the users have been read from the leader.
    NeedsUsers(&'static Command, Arguments),
    /// A command that is judged when the read, the pipeline or the wait before it has ended.
    Unchecked(&'static Command, Arguments),
    /// A write that waits until this time, because its client may leave for another master.
    Withheld(&'static Command, Arguments, Instant),
    /// A command that `CLIENT PAUSE` holds until this time.
    InPause(&'static Command, Arguments, Instant),
    /// A write that waits for eviction, and is judged again at this time at the latest.
    AfterEviction(&'static Command, Arguments, Instant),
    /// A command of a tracker that waits until the node has caught up.
    AfterFence(&'static Command, Arguments, Place),
    /// A command that lets the waiters of its keys go first.
    AfterWaiters(&'static Command, Arguments),
    /// A command on data that fails without reaching the store.
    Failed(&'static Command, CommandError),
    /// Bytes that are no command, or a command that this client may not give.
    Rejected { command: Option<&'static Command>, error: CommandError, closes: bool },
}

impl Input {
    /// A command that is too large. Only an authenticated client may go on after it.
    pub(super) fn too_large(reason: TooLarge, state: &ClientState) -> Self {
        let is_authenticated = state.is_authenticated();
        let error = match reason {
            _ if !is_authenticated => CommandError::new(reason.protocol_error().to_string()),
            TooLarge::Argument => CommandError::at_limit(OpError::ValueTooLong, &state.limits),
            TooLarge::Command => {
                let limit = state.limits.request_bytes;
                CommandError::new(format!("the command exceeds {limit} bytes; split it up"))
            }
        };
        Self::Rejected { command: None, error, closes: !is_authenticated }
    }

    /// A command whose `name` is in no row.
    pub(super) fn unknown(name: &[u8], error: CommandError) -> Self {
        Self::Rejected { command: None, error, closes: is_http(name) }
    }

    /// A known command that is not executed.
    pub(super) fn rejected(command: &'static Command, error: CommandError) -> Self {
        Self::Rejected { command: Some(command), error, closes: false }
    }

    /// No request checks a local command, so after a wait it is admitted again by the users of that time.
    pub(super) fn unchecked(self) -> Self {
        match self {
            Self::Local(command, arguments) => Self::Unchecked(command, arguments),
            other => other,
        }
    }

    /// About how much memory the arguments take, if they are kept for later.
    pub(super) fn kept_bytes(&self) -> Option<usize> {
        match self {
            Self::Local(_, arguments)
            | Self::NeedsUsers(_, arguments)
            | Self::AfterWaiters(_, arguments)
            | Self::InPause(_, arguments, _)
            | Self::AfterEviction(_, arguments, _)
            | Self::AfterFence(_, arguments, _)
            | Self::Withheld(_, arguments, _)
            | Self::Unchecked(_, arguments) => Some(memory_bytes(arguments)),
            Self::Waits { bytes, .. } => Some(*bytes),
            _ => None,
        }
    }
}

/// Whether an unknown command is the beginning of an HTTP request. A web page can make a browser send
/// one to this port, with commands in its body. The connection is closed before these are read.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

//! [`Pending`]: the command that a connection has parsed, and has not finished.

use std::time::Instant;

use oarlock_keyspace::OpError;
use oarlock_keyspace::commands::{Arguments, CommandError, CommandId};

use super::blocked::Blocked;
use crate::resp::commands::context::{ClientState, Command};
use crate::resp::commands::missing;
use crate::resp::commands::table::COMMANDS;
use crate::resp::parse::{Parsed, Parser, TooLarge, memory_bytes};

pub(super) enum Pending {
    /// The command has yet to pass all its checks in one run. It may be waiting between two runs.
    Unchecked(ParsedCommand),
    /// The command has failed a check, or the input is not a command. The error follows the earlier replies.
    Rejected(Rejection),
    /// The command has passed its checks, but its arguments are wrong. The error follows the earlier replies.
    Failed(CommandId, CommandError),
    /// The command blocks until it finds data.
    Blocked(Box<Blocked>),
}

/// A known command with its arguments.
pub(super) struct ParsedCommand {
    /// The command's row in the command table.
    pub(super) row: &'static Command,
    /// The first argument is the command's name.
    pub(super) arguments: Arguments,
    /// Whether the checks have not seen the command before.
    pub(super) is_new: bool,
    /// If set, the command is delayed until this time, because the Sentinels are switching to
    /// another master.
    pub(super) withheld_until: Option<Instant>,
    /// Whether the command may still wait for the leader to choose a Sentinel master. It waits for
    /// that at most once.
    pub(super) may_wait_for_naming: bool,
}

pub(super) struct Rejection {
    pub(super) row: Option<&'static Command>,
    pub(super) error: CommandError,
    /// Whether the connection is closed after the error.
    pub(super) closes: bool,
}

impl Pending {
    /// Parses the next command, if all of it has arrived.
    pub(super) fn parse(parser: &mut Parser, state: &ClientState) -> Option<Self> {
        Some(match parser.next().transpose()? {
            Ok(Parsed::Command(arguments)) => Self::look_up(arguments),
            Ok(Parsed::TooLarge(reason)) => Self::too_large(reason, state),
            Err(error) => Self::not_a_command(CommandError::new(error.to_string()), true),
        })
    }

    /// Finds the row for `arguments` in the command table.
    pub(super) fn look_up(arguments: Arguments) -> Self {
        match COMMANDS.resolve(&arguments) {
            Ok(row) => Self::Unchecked(ParsedCommand {
                row,
                arguments,
                is_new: true,
                withheld_until: None,
                may_wait_for_naming: true,
            }),
            Err(error) => {
                Self::not_a_command(missing::explain(&arguments, error), is_http(&arguments[0]))
            }
        }
    }

    pub(super) fn rejected(row: &'static Command, error: CommandError) -> Self {
        Self::Rejected(Rejection { row: Some(row), error, closes: false })
    }

    fn not_a_command(error: CommandError, closes: bool) -> Self {
        Self::Rejected(Rejection { row: None, error, closes })
    }

    /// Only an authenticated client may continue after a command that is too large.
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
        Self::not_a_command(error, !is_authenticated)
    }

    pub(super) fn as_unchecked(&self) -> Option<&ParsedCommand> {
        if let Self::Unchecked(command) = self { Some(command) } else { None }
    }

    pub(super) fn as_blocked(&self) -> Option<&Blocked> {
        if let Self::Blocked(blocked) = self { Some(blocked) } else { None }
    }

    pub(super) fn as_blocked_mut(&mut self) -> Option<&mut Blocked> {
        if let Self::Blocked(blocked) = self { Some(blocked) } else { None }
    }

    /// About how much memory the command takes, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        match self {
            Self::Unchecked(command) => memory_bytes(&command.arguments),
            Self::Blocked(blocked) => blocked.kept_bytes(),
            Self::Rejected(_) | Self::Failed(..) => 0,
        }
    }
}

/// Whether an unknown command is the beginning of an HTTP request. A web page can make a browser send one to this
/// port, with commands in its body. The connection is closed before those are read.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

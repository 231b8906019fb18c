//! Takes the next command from a client's bytes, checks it, and decides who executes it.

use oarlock_keyspace::commands::{Arguments, CommandError, Flag, WaitingCall};
use oarlock_keyspace::{Level, OpError};

use super::Conversation;
use super::pending::Input;
use super::rights::NotAdmitted;
use crate::resp::commands::context::{ClientState, Command, Handler};
use crate::resp::commands::table::COMMANDS;
use crate::resp::parse::{Parsed, TooLarge, memory_bytes};
use crate::service::messages::REQUEST_BYTES_MAX;

impl Conversation {
    /// The command that is held, or else the next one, if all of it has arrived.
    pub(super) fn next_input(&mut self) -> Option<Input> {
        match self.held.take() {
            Some(Input::Unchecked(command, arguments)) => {
                return Some(self.assign(command, arguments));
            }
            Some(held) => return Some(held),
            None => {}
        }

        // Only an authenticated client may go on after a command that is too large.
        let (error, closes) = match self.parser.next() {
            Ok(None) => return None,
            Ok(Some(Parsed::Command(arguments))) => return Some(self.classify(arguments)),
            Ok(Some(Parsed::TooLarge(reason))) if !self.state.is_authenticated() => {
                (CommandError::new(reason.protocol_error().to_string()), true)
            }
            Ok(Some(Parsed::TooLarge(TooLarge::Argument))) => (OpError::ValueTooLong.into(), false),
            Ok(Some(Parsed::TooLarge(_))) => {
                let message = format!("the command exceeds {REQUEST_BYTES_MAX} bytes; split it up");
                (CommandError::new(message), false)
            }
            Err(error) => (CommandError::new(error.to_string()), true),
        };
        Some(Input::Rejected { command: None, error, closes })
    }

    /// Finds the command's row, and decides what becomes of the command.
    fn classify(&mut self, arguments: Arguments) -> Input {
        let command = match COMMANDS.resolve(&arguments) {
            Ok(command) => command,
            Err(error) => {
                return Input::Rejected { command: None, error, closes: is_http(&arguments[0]) };
            }
        };
        if !command.accepts(arguments.len()) {
            let error = CommandError::WrongArity(command.name);
            return Input::Rejected { command: Some(command), error, closes: false };
        }
        self.assign(command, arguments)
    }

    /// Checks that the client may give `command`, and decides who executes it.
    fn assign(&mut self, command: &'static Command, mut arguments: Arguments) -> Input {
        let reject = |error| Input::Rejected { command: Some(command), error, closes: false };
        match self.admit(command, &mut arguments) {
            Ok(()) => {}
            Err(NotAdmitted::Yet) => return Input::NeedsUsers(command, arguments),
            Err(NotAdmitted::Ever(error)) => return reject(error),
        }
        if let Err(error) = self.check_subscribed_mode(command) {
            return reject(error);
        }
        if command.level > Level::ONE
            && let Err(why) = self.front.store.check_level(command.level)
        {
            let name = command.name.replace('|', " ").to_uppercase();
            return reject(CommandError::new(format!("{name} is not available: {why}")));
        }
        if command.has(Flag::DenyOom)
            && let Err(error) = self.front.check_address_space()
        {
            return reject(error);
        }

        let (Handler::Data(data_command), None) = (command.handler, &self.state.transaction) else {
            return Input::Local(command, arguments);
        };
        self.unreported_command = Some(command);
        let bytes = memory_bytes(&arguments);
        let ClientState { db, protocol, .. } = self.state;
        if let Some(call) = WaitingCall::of(data_command, &arguments, db, protocol) {
            return Input::Waits { command, call: Box::new(call), bytes };
        }
        match self.state.plan(data_command, arguments, db) {
            Ok(planned) => Input::Data { command, planned, bytes },
            Err(error) => Input::Failed(command, error),
        }
    }
}

/// Whether an unknown command is the beginning of an HTTP request. A web page can make a browser send
/// one to this port, with commands in its body. The connection is closed before these are read.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

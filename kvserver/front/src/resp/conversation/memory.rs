//! How much memory a conversation holds, and how it gives that up when its client is evicted.

use std::mem;

use super::Conversation;
use super::in_flight::Sent;
use super::input::Input;
use crate::resp::commands::context::Watching;
use crate::resp::parse::{ParseLimits, Parser};
use crate::resp::pipeline::Unanswered;

impl Conversation {
    /// About how much memory the conversation holds, in bytes, without its request to the store.
    pub(in crate::resp) fn kept_bytes(&self) -> usize {
        let blocked_bytes = || self.blocked.as_ref().map_or(0, |blocked| blocked.kept_bytes());
        let held_bytes =
            self.held.as_ref().and_then(Input::kept_bytes).unwrap_or_else(blocked_bytes);
        self.parser.kept_bytes()
            + self.pipeline.bytes()
            + held_bytes
            + self.state.kept_bytes()
            + self.subscribing.kept_bytes()
            + self.unshown.bytes
    }

    /// How many received bytes have not been parsed yet.
    pub(in crate::resp) fn unread_bytes(&self) -> usize {
        self.parser.unread_bytes()
    }

    /// Whether a command has begun to arrive, and is not complete.
    pub(in crate::resp) fn is_within_command(&self) -> bool {
        self.parser.is_within_command()
    }

    /// How many received bytes have been parsed.
    pub(in crate::resp) fn parsed_bytes(&self) -> u64 {
        self.parser.fed() - self.parser.unread_bytes() as u64
    }

    /// The offset in the client's input and the length of the argument that is arriving.
    pub(in crate::resp) fn awaited_argument(&self) -> Option<(u64, usize)> {
        self.parser.awaited_argument()
    }

    /// Whether no command is arriving or being executed, or the conversation is over.
    pub(in crate::resp) fn is_idle(&self) -> bool {
        self.state.is_closing || !(self.is_waiting() || self.parser.is_within_command())
    }

    /// Gives up all commands that have not gone to the store. Returns the parser with the rest of
    /// the input, and the number of parsed commands that have no reply. Afterwards the conversation
    /// only takes the answers to its request in flight.
    pub(in crate::resp) fn abandon_input(&mut self, out: &mut Vec<u8>) -> (Parser, usize) {
        self.end_node_wait(out);
        self.state.transaction = None;
        self.unshown = super::UnshownLines::default();
        self.subscribing.cancel_catch_up();
        self.state.watching = Watching::default();
        let mut commands = mem::take(&mut self.pipeline).len() + self.held.take().map_or(0, |_| 1);
        match &mut self.blocked {
            Some(blocked) if self.in_flight.is_some() => blocked.abandon(),
            _ => commands += self.end_wait().map_or(0, |_| 1),
        }
        (mem::replace(&mut self.parser, Parser::new(ParseLimits::NORMAL)), commands)
    }

    /// Gives up the request that [`answer`](Self::answer) has returned to be sent again.
    pub(in crate::resp) fn abandon_request(&mut self) -> Unanswered {
        match self.in_flight.take().expect("a request was to be sent again").sent {
            Sent::Pipeline(sent) => sent.unanswered(),
            // Its command is counted with the input.
            Sent::Users(_) => Unanswered { commands: 0, is_any_executed: false },
            Sent::Transaction(_) | Sent::Attempt(_) => {
                self.end_wait();
                Unanswered { commands: 1, is_any_executed: false }
            }
        }
    }
}

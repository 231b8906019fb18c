//! What a conversation holds for its client, and how it gives that up at an eviction.

use std::mem;

use super::Conversation;
use super::in_flight::Sent;
use super::pending::Input;
use crate::resp::commands::context::Watching;
use crate::resp::parse::{ParseLimits, Parser, memory_bytes};
use crate::resp::pipeline::Unanswered;

impl Conversation {
    /// About how much memory the conversation holds, in bytes, without its request to the store.
    pub(in crate::resp) fn kept_bytes(&self) -> usize {
        let held_bytes = match &self.held {
            Some(
                Input::Local(_, arguments)
                | Input::NeedsUsers(_, arguments)
                | Input::Unchecked(_, arguments),
            ) => memory_bytes(arguments),
            Some(Input::Waits { bytes, .. }) => *bytes,
            _ => self.blocked.as_ref().map_or(0, |blocked| blocked.kept_bytes()),
        };
        self.parser.kept_bytes()
            + self.pipeline.bytes()
            + held_bytes
            + self.state.kept_bytes()
            + self.subscribing.held_messages.capacity()
    }

    /// How many received bytes have not been parsed yet.
    pub(in crate::resp) fn unread_bytes(&self) -> usize {
        self.parser.unread_bytes()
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
    pub(in crate::resp) fn abandon_input(&mut self) -> (Parser, usize) {
        self.state.transaction = None;
        self.subscribing.catch_up = None;
        self.state.watching = Watching::default();
        let mut commands = mem::take(&mut self.pipeline).len() + self.held.take().map_or(0, |_| 1);
        match &mut self.blocked {
            Some(blocked) if self.in_flight.is_some() => blocked.is_abandoned = true,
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

//! A client that subscribes, for the workloads that need one.

use std::time::Duration;

use oarlock_cli::resp::{Command, Reply};

use crate::nodes::client::{Client, Outcome, text_of};

/// What a subscriber has got.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Heard {
    Message {
        channel: String,
        text: String,
    },
    Pong,
    Nothing,
    /// An error, or the end of the connection. The client has disconnected.
    End,
}

/// Sends `SUBSCRIBE` or `SSUBSCRIBE`, and waits for its confirmations. Returns the messages that came
/// before those, or `None` if the client has disconnected.
pub(super) fn subscribe(
    client: &mut Client,
    command: &str,
    channels: &[&str],
) -> Option<Vec<Heard>> {
    let mut earlier = Vec::new();
    let mut unconfirmed = channels.len();
    let mut outcome = client.ask_words(&[&[command], channels].concat());
    while let Outcome::Done(reply) = &outcome {
        match heard_in(reply) {
            Some(heard) => earlier.push(heard),
            None if unconfirmed == 1 => return Some(earlier),
            None => unconfirmed -= 1,
        }
        outcome = client.receive();
    }
    client.disconnect();
    None
}

/// Returns whether the client is still connected.
pub(super) fn ping(client: &mut Client) -> bool {
    client.is_connected() && client.send(&[Command::of_text("PING")]).is_ok()
}

pub(super) fn listen(client: &mut Client, time: Duration) -> Heard {
    if !client.has_input_within(time) {
        return Heard::Nothing;
    }
    if let Outcome::Done(reply) = client.receive() {
        return heard_in(&reply).unwrap_or_else(|| panic!("a subscriber has got {reply:?}"));
    }
    client.disconnect();
    Heard::End
}

fn heard_in(reply: &Reply) -> Option<Heard> {
    let mut words = reply.items().iter().map(text_of);
    match words.next()?.as_str() {
        "message" | "smessage" => {
            Some(Heard::Message { channel: words.next()?, text: words.next()? })
        }
        "pong" => Some(Heard::Pong),
        _ => None,
    }
}

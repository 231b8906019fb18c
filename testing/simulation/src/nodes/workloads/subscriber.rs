//! A client that subscribes, for the workloads that need one.

use std::time::Duration;

use oarlock_cli::resp::{Command, Reply};

use crate::engine::invariant::Invariant;
use crate::nodes::client::{Client, NO_CONNECTION, Outcome, text_of};
use crate::nodes::world::name_of;

/// What a subscriber has received.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Heard {
    Message {
        channel: String,
        text: String,
    },
    Pong,
    Nothing,
    /// A permission was missing, or the connection closed. The client is now disconnected.
    End,
}

/// Sends `SUBSCRIBE` or `SSUBSCRIBE`, and waits for its confirmations. Returns the messages that came
/// before those, or `None` if the client has disconnected.
pub(super) fn subscribe(
    client: &mut Client,
    command: &str,
    channels: &[&str],
) -> Option<Vec<Heard>> {
    client.is_subscriber = true;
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
    end(client, &outcome);
    None
}

/// Returns whether the client is still connected.
pub(super) fn ping(client: &mut Client) -> bool {
    client.is_connected() && client.send(&[Command::from_text("PING")]).is_ok()
}

pub(super) fn listen(client: &mut Client, time: Duration) -> Heard {
    if !client.has_input_within(time) {
        return Heard::Nothing;
    }
    let outcome = client.receive();
    if let Outcome::Done(reply) = &outcome {
        return heard_in(reply).unwrap_or_else(|| panic!("a subscriber has got {reply:?}"));
    }
    end(client, &outcome);
    Heard::End
}

/// Disconnects a subscriber that has got the error in `outcome`, and checks that the error was legitimate. Redis
/// refuses a subscription only for a missing permission. Most client libraries therefore do not expect other errors,
/// and never subscribe again after one.
fn end(client: &mut Client, outcome: &Outcome) {
    let is_expected = match outcome {
        Outcome::Refused(error) => {
            [NO_CONNECTION, "NOPERM", "NOAUTH"].iter().any(|code| error.starts_with(code))
        }
        outcome => *outcome == Outcome::Disconnected,
    };
    client.world.require(Invariant::SubscribersGetNoError, is_expected, || {
        format!("a subscriber at {} has got {outcome:?}", name_of(client.node))
    });
    client.disconnect();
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

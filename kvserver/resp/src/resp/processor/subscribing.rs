//! Keeps a subscriber's messages in order with its replies.
//!
//! A node may lag behind the leader. So it *catches up* before it changes a client's subscriptions: a new subscriber
//! then gets no old message, and one that leaves has received all earlier ones. It also catches up before it answers
//! a subscriber's `PING`, whose reply therefore proves that no message is missing.
//!
//! Redis never refuses such a command, and many clients would never subscribe again after an error. So the command
//! waits without a time limit, unless its client would be better served by another node.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Bytes, Message};

use crate::resp::commands::context::{ClientState, Command, Handler, Queued};
use crate::resp::commands::table::COMMANDS;
use crate::resp::event_queue::CatchUpResult;
use crate::resp::parse::Parser;
use crate::resp::server_state::FrontEnd;

/// After waiting this long for a subscription, a client is disconnected if this node has no leader
/// or lags, so that it tries another node. An ordinary request waits equally long for a leader.
const DEPARTURE_AFTER: Duration = Duration::from_secs(2);

/// An attempt to catch up is repeated if it has had no result for this long.
pub(super) const ATTEMPT_MAX: Duration = Duration::from_millis(2500);

/// The size limit of the replies and messages that are held back while a subscription change is
/// announced to the other nodes. Above it, the connection stops waiting for that announcement.
const HELD_BYTES_MAX: usize = 1 << 20;

/// The pub/sub state of one connection, apart from its subscriptions.
#[derive(Default)]
pub(super) struct Subscribing {
    /// Present while the pending command waits for the node to catch up.
    catch_up: Option<CatchUp>,
    /// The input offset that the last catch-up covers. Commands that end at or before this offset
    /// need not wait again.
    caught_up_to: u64,
    /// Messages that arrived while a request was in flight. Its replies go first, as in Redis.
    held: Vec<u8>,
    /// Whether `held` begins with replies to subscription commands, which wait until the other
    /// nodes know about the change. No request is in flight then.
    withholds_replies: bool,
}

struct CatchUp {
    began: Instant,
    /// How many bytes had arrived when the wait began.
    fed: u64,
    /// Whether an attempt to catch up has succeeded. Its result is then in the event loop's queue,
    /// behind all earlier pub/sub messages.
    is_reported: Arc<AtomicBool>,
}

impl Subscribing {
    /// Whether the node must catch up before it executes the local `command`, which was parsed last.
    pub(super) fn must_catch_up(
        &self,
        command: &Command,
        state: &ClientState,
        parser: &Parser,
    ) -> bool {
        let is_needed = match (&state.transaction, command.handler) {
            (Some(transaction), Handler::Exec) => transaction.commands.iter().any(|queued| {
                matches!(queued, Queued::Local(id, _) if is_subscription(&COMMANDS.rows()[usize::from(*id)]))
            }),
            (Some(_), _) => false,
            (None, _) => is_subscription(command) || (state.subscriber.is_some() && command.name == "ping"),
        };
        is_needed && parser.next_begins() > self.caught_up_to && state.client.handle.is_some()
    }

    /// Lets the node catch up for the command that was parsed last, or try that again.
    pub(super) fn begin_catch_up(
        &mut self,
        front: &FrontEnd,
        state: &ClientState,
        parser: &Parser,
        now: Instant,
    ) {
        let handle = state.client.handle.clone().expect("only a socket's client catches up");
        let offset = parser.begun();
        let catch_up = self.catch_up.get_or_insert_with(|| CatchUp {
            began: now,
            fed: parser.fed(),
            is_reported: Arc::default(),
        });
        let is_reported = Arc::clone(&catch_up.is_reported);

        front.store.catch_up(Box::new(move |result| {
            is_reported.fetch_or(result.is_ok(), Ordering::Release);
            let caught_up = CatchUpResult { token: handle.token, offset, result };
            // If the event loop has ended, so has the connection.
            let _ = handle.events.push(|it| it.published.caught_up.push(caught_up));
        }));
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.catch_up.is_some()
    }

    /// Whether an attempt has succeeded, and its result is still in the event loop's queue.
    pub(super) fn has_unhandled_success(&self) -> bool {
        self.catch_up.as_ref().is_some_and(|it| it.is_reported.load(Ordering::Acquire))
    }

    /// Whether the client has waited long enough to try another node.
    pub(super) fn has_waited_long(&self, now: Instant) -> bool {
        self.catch_up.as_ref().is_some_and(|it| it.began + DEPARTURE_AFTER <= now)
    }

    /// Records that the node has caught up for all commands that had arrived when the wait began.
    pub(super) fn finish_catch_up(&mut self) {
        if let Some(catch_up) = self.catch_up.take() {
            self.caught_up_to = catch_up.fed;
        }
    }

    pub(super) fn cancel_catch_up(&mut self) {
        self.catch_up = None;
    }

    /// Records that a request is being sent, so that the next subscription command must catch up
    /// again. The request may publish messages, which a later subscription change must not
    /// overtake.
    pub(super) fn on_sent(&mut self) {
        self.caught_up_to = 0;
    }

    /// The buffer for the messages that wait for replies.
    pub(super) fn held_mut(&mut self) -> &mut Vec<u8> {
        &mut self.held
    }

    pub(super) fn take_held(&mut self) -> Vec<u8> {
        mem::take(&mut self.held)
    }

    /// Puts back what was [taken](Self::take_held), with the reply to a change of subscriptions appended.
    pub(super) fn withhold_replies(&mut self, held: Vec<u8>) {
        self.held = held;
        self.withholds_replies = true;
    }

    pub(super) fn withholds_replies(&self) -> bool {
        self.withholds_replies
    }

    /// Whether the withheld replies must be sent before `command` is executed. That is not
    /// necessary for another subscription command, so that a pipeline of them waits only once for
    /// the other nodes to learn of the changes.
    pub(super) fn must_release_before(&self, command: &Command) -> bool {
        self.withholds_replies
            && !(is_subscription(command) && self.held.len() < HELD_BYTES_MAX / 2)
    }

    pub(super) fn holds_too_much(&self) -> bool {
        self.held.len() > HELD_BYTES_MAX
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held.len()
    }

    /// The memory that the held messages take.
    pub(super) fn kept_bytes(&self) -> usize {
        self.held.capacity()
    }

    /// Appends the held replies and messages to `out`.
    pub(super) fn release_held(&mut self, out: &mut Vec<u8>) {
        self.withholds_replies = false;
        if !self.held.is_empty() {
            out.extend(self.take_held());
        }
    }
}

/// Writes a message that has matched a subscription, by `pattern` or else by its channel, up to its
/// payload.
pub(super) fn write_envelope(writer: &mut Writer<'_>, message: &Message, pattern: Option<&Bytes>) {
    if let Some(pattern) = pattern {
        writer.push(4);
        writer.bulk(b"pmessage");
        writer.bulk(pattern);
    } else {
        writer.push(3);
        writer.bulk(if message.is_sharded { b"smessage" } else { b"message" });
    }
    writer.bulk(&message.channel);
}

/// Fails if the client is in the subscribed mode, and that forbids `command`.
pub(super) fn check_subscribed_mode(
    state: &ClientState,
    command: &Command,
) -> Result<(), CommandError> {
    let name = command.name;
    if !state.is_in_subscribed_mode()
        || is_subscription(command)
        || matches!(name, "ping" | "quit" | "reset")
    {
        return Ok(());
    }
    Err(CommandError::new(format!(
        "Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context"
    )))
}

pub(super) fn is_subscription(command: &Command) -> bool {
    matches!(command.handler, Handler::Subscription(_))
}

//! How a subscriber is served. It gets every message, or else its connection is closed: a client
//! notices that, but would never notice a gap.

use std::collections::BTreeMap;
use std::io;

use oarlock_keyspace::{Bytes, Message};

use super::{Disposition, Driver};
use crate::resp::connection::ClientSocket;
use crate::resp::event_queue::CatchUpResult;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::subscriptions::BACKLOG_BYTES_MAX;

/// Messages are sorted by their receivers until these have about this many together.
const SORTED_MAX: usize = 16 << 10;

/// The messages for one connection, each with the pattern that it has matched.
pub(in crate::resp) type Inbox<'a> = Vec<(&'a Message, Option<Bytes>)>;

impl Driver {
    /// Sorts the next `messages` by the tokens of their receivers, so that each needs one write.
    pub(in crate::resp) fn sort_messages<'a>(
        &self,
        messages: &mut impl Iterator<Item = &'a Message>,
    ) -> BTreeMap<u64, Inbox<'a>> {
        let mut inboxes: BTreeMap<u64, Inbox<'a>> = BTreeMap::new();
        let mut count = 0;
        while count < SORTED_MAX
            && let Some(message) = messages.next()
        {
            self.port.front.subscriptions.route(
                message,
                self.batches.events.id(),
                |token, pattern| {
                    inboxes.entry(token).or_default().push((message, pattern.cloned()));
                    count += 1;
                },
            );
        }
        inboxes
    }

    /// Sends messages to a subscriber.
    pub(in crate::resp) fn on_messages(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        inbox: &Inbox<'_>,
    ) -> io::Result<Disposition> {
        if !inbox.iter().all(|(message, pattern)| socket.push_message(message, pattern.as_ref())) {
            let why =
                format_args!("it has left more than {BACKLOG_BYTES_MAX} bytes of messages unread");
            self.port.front.stats.drops.record(DropReason::Gap, &socket.addr, why);
            return Ok(Disposition::Close);
        }
        self.make_progress(token, socket)
    }

    /// Closes the connection of a subscriber, because further messages may be missing.
    pub(in crate::resp) fn on_gap(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        why: &str,
    ) -> io::Result<Disposition> {
        let why = format_args!("it is a subscriber and may miss messages: {why}");
        self.port.front.stats.drops.record(DropReason::Gap, &socket.addr, why);
        socket.close_subscriber();
        self.make_progress(token, socket)
    }

    /// Lets a command go on that has waited for the node to catch up.
    pub(in crate::resp) fn on_caught_up(
        &mut self,
        socket: &mut ClientSocket,
        caught_up: &CatchUpResult,
    ) -> io::Result<Disposition> {
        if !socket.is_paused() {
            return Ok(Disposition::Keep);
        }
        socket.on_caught_up(caught_up);
        self.make_progress(caught_up.token, socket)
    }
}

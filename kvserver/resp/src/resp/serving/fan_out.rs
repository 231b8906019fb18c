//! Distributes pub/sub messages to the subscribers of one event loop, in short steps.
//!
//! The event loop serves its other connections between two steps, so neither many patterns nor many subscribers stall
//! them. The first steps *sort* messages into an inbox for each subscriber. Each later step writes one inbox to its
//! socket.
//!
//! The subscribers of an event loop share one copy of a long payload.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use oarlock_keyspace::{Bytes, Message};

use crate::resp::connection::replies::SharedPayload;
use crate::resp::event_queue::{CatchUpResult, EventQueue, Published};
use crate::resp::server_state::FrontEnd;

/// The work of one step of sorting, in comparisons of two bytes: about a millisecond.
const SORTING_WORK_MAX: usize = 256 << 10;

/// The limits on how much is sorted into the subscribers' inboxes before the inboxes are written to
/// the sockets: a number of sorting steps, and a number of message bytes.
///
/// With thousands of subscribers, one step sorts only a few messages. Writing after each step would
/// waste a system call per subscriber on very little data.
const GATHERED_STEPS_MAX: usize = 12;
const GATHERED_BYTES_MAX: usize = 8 << 10;

/// Subscribers share a payload of this length. A shorter one is copied, which saves a write.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// A message on its way to the subscribers of one event loop.
pub(in crate::resp) struct Outgoing {
    entry: Arc<[Message]>,
    position: usize,
    pub(super) shared: Option<Arc<SharedPayload>>,
}

impl Outgoing {
    fn new(entry: &Arc<[Message]>, position: usize, front: &FrontEnd) -> Self {
        let payload = &entry[position].payload;
        let share = || Arc::new(SharedPayload::new(payload, Arc::clone(&front.memory)));
        let shared = (payload.len() >= SHARED_BYTES_MIN).then(share);
        Self { entry: Arc::clone(entry), position, shared }
    }

    pub(super) fn message(&self) -> &Message {
        &self.entry[self.position]
    }
}

/// The messages for one connection, each with the pattern that it has matched.
pub(in crate::resp) type Inbox = Vec<(Arc<Outgoing>, Option<Bytes>)>;

/// What the event loop does next.
pub(in crate::resp) enum Step {
    /// Nothing: this step has sorted messages by their receivers.
    Sorted,
    /// It sends messages to the connection with this token.
    Send(u64, Inbox),
    /// It closes all its subscribers, for this reason.
    Gap(&'static str),
    CaughtUp(CatchUpResult),
}

/// The messages that an event loop has taken from its queue, and has not passed on yet.
#[derive(Default)]
pub(in crate::resp) struct FanOut {
    published: Published,
    /// The position in the first entry of the message to sort next.
    position: usize,
    /// The last pattern that this message was compared with.
    last_pattern: Option<Bytes>,
    /// This message, once it has a receiver.
    outgoing: Option<Arc<Outgoing>>,
    /// The sorted messages by the tokens of their receivers, so that each needs one write.
    inboxes: BTreeMap<u64, Inbox>,
    gathered: Gathered,
}

/// What has been sorted since the inboxes were empty.
#[derive(Default)]
struct Gathered {
    steps: usize,
    bytes: usize,
}

impl FanOut {
    /// The next step, or `None` if `queue` has no more messages either.
    pub(in crate::resp) fn next_step(
        &mut self,
        front: &FrontEnd,
        queue: &EventQueue,
    ) -> Option<Step> {
        self.step(front, queue).or_else(|| {
            self.published = queue.take_published();
            self.step(front, queue)
        })
    }

    /// About how much memory the messages take that were last taken from the queue.
    pub(in crate::resp) fn bytes(&self) -> usize {
        self.published.bytes
    }

    fn step(&mut self, front: &FrontEnd, queue: &EventQueue) -> Option<Step> {
        if self.inboxes.is_empty() {
            self.gathered = Gathered::default();
        }
        let Gathered { steps, bytes } = self.gathered;
        if steps < GATHERED_STEPS_MAX
            && bytes < GATHERED_BYTES_MAX
            && !self.published.entries.is_empty()
        {
            self.sort(front, queue.id());
            return Some(Step::Sorted);
        }
        if let Some((token, inbox)) = self.inboxes.pop_first() {
            return Some(Step::Send(token, inbox));
        }
        if self.published.bytes > 0 {
            front.memory.connections.replace(mem::take(&mut self.published.bytes), 0);
        }
        let gap = self.published.gap.take().map(Step::Gap);
        gap.or_else(|| self.published.caught_up.pop().map(Step::CaughtUp))
    }

    /// Sorts the next messages into the inboxes.
    fn sort(&mut self, front: &FrontEnd, queue_id: usize) {
        let Self { published, position, last_pattern, outgoing, inboxes, gathered } = self;
        gathered.steps += 1;
        let mut work = SORTING_WORK_MAX;
        while work > 0
            && let Some(entry) = published.entries.front()
        {
            let Some(message) = entry.get(*position) else {
                published.entries.pop_front();
                *position = 0;
                continue;
            };

            let receive = |token, pattern: Option<&Bytes>| {
                let new = || Arc::new(Outgoing::new(entry, *position, front));
                let outgoing = Arc::clone(outgoing.get_or_insert_with(new));
                inboxes.entry(token).or_default().push((outgoing, pattern.cloned()));
            };
            let after = last_pattern.as_ref();
            *last_pattern = front.subscriptions.route(message, queue_id, after, &mut work, receive);
            if last_pattern.is_none() {
                *position += 1;
                gathered.bytes += message.channel.len() + message.payload.len();
                work = work.saturating_sub(outgoing.take().map_or(0, |_| message.payload.len()));
            }
        }
    }
}

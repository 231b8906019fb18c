//! Combines the commands of many connections into one request to the store.
//!
//! A request costs one log entry, one sync on a majority of disks and one message to each follower,
//! however many commands it holds. At most two requests are under way; commands that arrive meanwhile
//! go with the next one, after 10 ms at the latest.
//!
//! Clients that were answered together usually send their next command within 150 µs. The batch waits
//! that long for them (1 ms at most), so that they share a request again. A single client never waits.
//!
//! An operation that fails does so alone. A request that fails as a whole fails for all its clients.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::{ANSWER_BYTES_MAX, Answers, Op};
use oarlock_sync::stages;

use super::Store;
use super::event_queue::{Answered, EventQueue, Kind, Part};
use super::pipeline::{BYTES_MAX, COMMANDS_MAX, Sharing, StoreRequest};
use crate::error::ExecuteError;

/// While so many requests of a kind are under way, further commands wait for others to go with.
const BUSY_AT: usize = 2;

/// How long a command is held back at most while requests are under way.
const HELD_MAX: Duration = Duration::from_millis(10);

/// Clients that have not sent a command for so long are no longer waited for.
const QUIET: Duration = Duration::from_micros(150);

/// How long a command waits at most for clients that were just answered.
const RETURN_MAX: Duration = Duration::from_millis(1);

/// Memory for no more commands than this is allocated before it is known that a request has room for them.
const LIKELY_MAX: usize = 64;

/// The most requests of a kind under way.
const IN_FLIGHT_MAX: usize = 256;

/// The most bytes of commands that wait; more are refused.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// The commands for the store of one event loop's connections.
pub(super) struct Batches {
    store: Arc<dyn Store>,
    pub(super) events: Arc<EventQueue>,
    /// By [`Kind`].
    lanes: [Lane; 2],
}

impl Batches {
    /// No commands. Answers go to `events`.
    pub(super) fn new(store: Arc<dyn Store>, events: Arc<EventQueue>) -> Self {
        Self { store, events, lanes: Default::default() }
    }

    /// Takes commands of the connection `token`, unless too many wait.
    pub(super) fn push(
        &mut self,
        token: u64,
        ask: StoreRequest,
        returns: Returns,
        now: Instant,
    ) -> Result<(), ExecuteError> {
        let kind = if ask.ops.iter().all(Op::is_read) { Kind::Reads } else { Kind::Writes };
        let lane = &mut self.lanes[kind as usize];
        if lane.bytes > WAITING_BYTES_MAX {
            return Err(ExecuteError::Busy);
        }
        lane.bytes += ask.bytes;
        lane.waiting.push_back(Waiting { token, ask, returns: returns.will, since: now });
        lane.returning = lane.returning.saturating_sub(usize::from(returns.was_expected));
        lane.last_news = Some(now);
        Ok(())
    }

    /// Notes that a request is answered: the next one may be sent, and its clients are likely to send their next
    /// commands.
    pub(super) fn note(&mut self, answered: &Answered, now: Instant) {
        let lane = &mut self.lanes[answered.kind as usize];
        lane.in_flight -= 1;
        lane.returning += answered.parts.iter().filter(|part| part.returns).count();
        lane.last_news = Some(now);
    }

    /// Sends what need not wait.
    pub(super) fn submit(&mut self, now: Instant) {
        for kind in [Kind::Writes, Kind::Reads] {
            while let Some((ops, parts)) = self.lanes[kind as usize].next(now) {
                let events = Arc::clone(&self.events);
                let result = Err(ExecuteError::Stopped);
                let transactions = transactions_in(&parts);
                let delivery = Delivery { events, kind, asked_at: now, parts, result };
                self.store.execute_batch(
                    ops,
                    transactions,
                    Box::new(move |result| delivery.deliver(result)),
                );
            }
        }
    }

    /// When something is to be sent, though nothing is answered until then.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.lanes.iter().filter_map(Lane::deadline).min()
    }
}

/// Where the operations of each transaction are in a request.
fn transactions_in(parts: &[Part]) -> Vec<Range<usize>> {
    let mut end = 0;
    let range = |part: &Part| {
        end += part.ops;
        part.is_transaction.then_some(end - part.ops..end)
    };
    parts.iter().filter_map(range).collect()
}

/// Commands of one kind, oldest first.
#[derive(Default)]
struct Lane {
    waiting: VecDeque<Waiting>,
    /// About how many bytes all waiting commands have.
    bytes: usize,
    in_flight: usize,
    /// How many clients were answered lately, are likely to send their next command at once, and have not yet.
    returning: usize,
    /// When a command last came, or was answered.
    last_news: Option<Instant>,
}

struct Waiting {
    token: u64,
    ask: StoreRequest,
    returns: bool,
    since: Instant,
}

impl Lane {
    /// When the next request goes, if nothing happens before.
    fn deadline(&self) -> Option<Instant> {
        let first = self.waiting.front().filter(|_| self.in_flight < IN_FLIGHT_MAX)?;
        let news = self.last_news.unwrap_or(first.since);
        Some(if self.in_flight < BUSY_AT {
            let others_come = self.returning > 0;
            if others_come { (news + QUIET).min(first.since + RETURN_MAX) } else { first.since }
        } else {
            first.since + HELD_MAX
        })
    }

    /// The next request, if one may go: its operations, and whose they are.
    fn next(&mut self, now: Instant) -> Option<(Vec<Op>, Vec<Part>)> {
        if self.deadline()? > now {
            return None;
        }
        // Clients that have not sent a command by now are no longer waited for.
        self.returning = 0;
        self.in_flight += 1;
        stages::asked(self.waiting.front()?.since);
        let likely = self.waiting.len().min(LIKELY_MAX);
        let (mut ops, mut parts) = (Vec::with_capacity(likely), Vec::with_capacity(likely));
        let (mut bytes, mut answer_bytes_max, mut sharing) = (0, 0_usize, None);
        while let Some(Waiting { ask, .. }) = self.waiting.front() {
            bytes += ask.bytes;
            answer_bytes_max = answer_bytes_max.saturating_add(ask.answer_bytes_max);
            let sharing = *sharing.get_or_insert(ask.sharing);
            let fits = ops.len() + ask.ops.len() <= COMMANDS_MAX
                && bytes <= BYTES_MAX
                && (sharing == Sharing::Reads || answer_bytes_max <= ANSWER_BYTES_MAX);
            let may_join = sharing != Sharing::None && ask.sharing == sharing && fits;
            if !parts.is_empty() && !may_join {
                break;
            }
            let Some(Waiting { token, ask, returns, .. }) = self.waiting.pop_front() else { break };
            self.bytes -= ask.bytes;
            parts.push(Part {
                token,
                ops: ask.ops.len(),
                is_transaction: ask.is_transaction,
                returns,
            });
            ops.extend(ask.ops);
        }
        Some((ops, parts))
    }
}

/// Takes the result of a request to the event loop when it is dropped: also if the store drops it without a result.
struct Delivery {
    events: Arc<EventQueue>,
    kind: Kind,
    asked_at: Instant,
    parts: Vec<Part>,
    result: Result<Answers, ExecuteError>,
}

impl Delivery {
    fn deliver(mut self, result: Result<Answers, ExecuteError>) {
        self.result = result;
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let answered = Answered {
            kind: self.kind,
            asked_at: self.asked_at,
            write: stages::answering(),
            parts: std::mem::take(&mut self.parts),
            result: std::mem::replace(&mut self.result, Err(ExecuteError::Stopped)),
        };
        // Once the port is closed there is no connection to answer.
        let _ = self.events.push(|events| events.answered.push(answered));
    }
}

/// A client is quick if its next command comes within this, or within the time that its last answer took.
const QUICK: Duration = Duration::from_millis(1);

/// A client that was quick so often is expected to be quick again. The count goes up to [`SURE`], and being slow takes one
/// off.
const LIKELY: u8 = 2;
const SURE: u8 = 3;

/// Finds out whether a client sends each command as soon as the one before it is answered.
#[derive(Debug, Default)]
pub(super) struct ClosedLoopDetector {
    /// The client is quick if its next command comes by then.
    quick_until: Option<Instant>,
    quick: u8,
}

/// What a [`ClosedLoopDetector`] says when a command comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Returns {
    /// The command was expected, so others may be waiting for it.
    pub(super) was_expected: bool,
    /// The next one will be expected once this one is answered.
    pub(super) will: bool,
}

impl ClosedLoopDetector {
    /// The client is answered now, and that took so long.
    pub(super) fn answered(&mut self, now: Instant, took: Duration) {
        self.quick_until = Some(now + took.max(QUICK));
    }

    /// A command comes.
    pub(super) fn asks(&mut self, now: Instant) -> Returns {
        let was_expected = self.is_likely();
        if self.quick_until.is_some_and(|until| now <= until) {
            self.quick = (self.quick + 1).min(SURE);
        } else {
            self.quick = self.quick.saturating_sub(1);
        }
        Returns { was_expected, will: self.is_likely() }
    }

    /// The front end itself asks the store again for the client.
    pub(super) fn goes_on(&self) -> Returns {
        Returns { was_expected: self.is_likely(), will: self.is_likely() }
    }

    fn is_likely(&self) -> bool {
        self.quick >= LIKELY
    }
}

#[cfg(test)]
mod tests;

//! The state of one blocking call on the client's node: which operations to send to the store, and how to interpret
//! their results.

use std::time::Duration;

use crate::bytes::Bytes;
use crate::commands::context::{DataCommand, Planned};
use crate::commands::routing::is_null;
use crate::commands::waiting::row::{AwaitedKey, Probe, Source, Wait};
use crate::operation::{Answer, Op, OpError, Protocol};
use crate::settings::Settings;

/// The stream id that a blocked `XREADGROUP` sends when it only wants to reset its consumer's idle time. An explicit id
/// makes the command read the pending entries after that id, instead of new entries. This id is almost the highest
/// possible one, so the command has no other effect.
const ID_OF_REFRESH: &str = "18446744073709551615-18446744073709551614";

/// How a store below feature level 5 answers the probe of a call with `CLAIM`, which it does not recognise as a probe.
const REFUSED_PROBE: &[u8] = b"-ERR 'xreadgroup' may write, but was sent as a read\r\n";

/// A call of a command that blocks if it finds no data.
///
/// When the call times out, it normally replies with the null array. If it has found elements, but the store had no
/// capacity to lease them (to keep them for redelivery), it replies with an error instead (see `error_at_time_out`).
pub struct WaitingCall {
    command: &'static DataCommand,
    source: &'static Source,
    wait: Wait,
    arguments: Vec<Bytes>,
    db: u8,
    protocol: Protocol,
    /// Whether the last attempt found elements but could not pop them, because the store had no capacity for another
    /// lease. A lease keeps popped elements for redelivery until they are acknowledged.
    lacks_room: bool,
    /// Whether the current attempt is the last read-only check for data, which is made when the call times out.
    is_last_probe: bool,
    refresh: Refresh,
    /// See [`take_probe_delay`](Self::take_probe_delay).
    probe_delay: Option<Duration>,
}

/// Whether an `XREADGROUP` call may send, or is sending, a write that only resets its consumer's idle time. As in
/// Redis, a call resets the idle time only when it starts, and not while it is blocked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    No,
    Allowed,
    UnderWay,
}

/// The two kinds of request that a [`WaitingCall`] sends to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// A read that checks whether there is anything to take.
    Probe,
    /// The command itself, through the log.
    Take,
}

/// What the result of an [`Attempt`] means for the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// No data is available to the call.
    Nothing,
    /// Data is available. The call may take it, unless other calls have been waiting for it longer.
    Ready,
    /// The command must be executed now as a write, because it changes the state even without data. The call does not
    /// queue behind other blocked calls.
    Due,
    /// The result is the reply for the client.
    Reply,
}

impl WaitingCall {
    /// Creates the call with these `arguments`, or returns `None` if it does not block. The number of arguments must be
    /// valid for the command.
    pub fn of(
        command: &'static DataCommand,
        arguments: &[Bytes],
        db: u8,
        protocol: Protocol,
    ) -> Option<Self> {
        let wait = command.wait_of(arguments)?;
        let source = &command.waiting?.source;
        let arguments = arguments.to_vec();
        Some(Self {
            command,
            source,
            wait,
            arguments,
            db,
            protocol,
            lacks_room: false,
            is_last_probe: false,
            refresh: Refresh::No,
            probe_delay: None,
        })
    }

    /// The arguments, which begin with the command's name.
    pub fn arguments(&self) -> &[Bytes] {
        &self.arguments
    }

    /// The call's timeout; `None` means that it blocks indefinitely.
    pub fn timeout(&self) -> Option<Duration> {
        self.wait.timeout
    }

    /// The maximum number of elements that the call removes; 0 if it only reads.
    pub fn takes(&self) -> usize {
        self.wait.takes
    }

    /// Whether the elements that this call pops are leased, so that they return to their key if the reply is lost. That
    /// depends on the setting `redeliver-pops`. It is never true for stream reads, or for commands that move an element
    /// to another key.
    pub fn is_redelivered(&self, settings: &Settings) -> bool {
        let moves = self.command.keys_in(&self.arguments).count() > self.wait.keys.len();
        matches!(self.source, Source::Elements { .. }) && !moves && settings.redelivers(true)
    }

    /// The keys that the call waits for.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = AwaitedKey> {
        self.wait.keys.clone().map(|position| AwaitedKey {
            db: self.db,
            key: self.arguments[position].clone(),
            after_id: match self.source {
                // The ids follow the keys, in the same order.
                Source::Stream { parse_id, .. } => {
                    parse_id(&self.arguments[position + self.wait.keys.len()])
                }
                Source::Elements { .. } => None,
            },
            group: self.wait.group.map(|position| self.arguments[position].clone()),
            source: self.source,
        })
    }

    /// Builds the operation that the front end sends to the store for `attempt`.
    ///
    /// Both kinds of attempt carry the call's arguments. `Attempt::Probe` sends them as a read, for which the store
    /// only checks whether data is available. `Attempt::Take` sends them as a write. A read-only command, such as
    /// `XREAD`, is always sent as a read, which already returns the data if there is any.
    pub fn plan(&self, attempt: Attempt) -> Planned {
        let Self { db, protocol, .. } = *self;
        let writes = attempt == Attempt::Take && self.command.writes();
        let mut words = self.arguments.clone();
        if self.is_refreshing() {
            words[self.wait.keys.end..].fill(ID_OF_REFRESH.into());
        }
        Planned {
            op: Op::Command { db, protocol, writes, words },
            answer_bytes_max: self.command.reply_bytes_max(&self.arguments),
        }
    }

    /// Chooses the final attempt of a call that has timed out. `finding` is the outcome of its previous attempt.
    ///
    /// A final attempt is needed because data may be available although the call was never woken. The client's node may
    /// lag behind the leader, or the data may have been offered to an older blocked call that could not take it.
    pub fn attempt_at_time_out(&mut self, finding: Finding) -> Attempt {
        self.is_last_probe = finding != Finding::Ready;
        if self.is_last_probe { Attempt::Probe } else { Attempt::Take }
    }

    /// The error to reply with at the timeout, instead of null. There is one only if the last attempt found elements,
    /// but the store had no capacity to lease them (to keep them for redelivery).
    pub fn error_at_time_out(&self) -> Option<OpError> {
        self.lacks_room.then_some(OpError::TooManyLeases)
    }

    /// Allows a new `XREADGROUP` call to send one write that only resets its consumer's idle time. The call sends that
    /// write if its first check finds no entries, and the consumer has been idle for a long time.
    #[must_use]
    pub fn with_refresh(self) -> Self {
        Self { refresh: Refresh::Allowed, ..self }
    }

    /// Whether the current attempt only resets the consumer's idle time, in which case its result is ignored.
    pub fn is_refreshing(&self) -> bool {
        self.refresh == Refresh::UnderWay
    }

    /// The time from the last result until the call must probe again, even if no write has woken it. Only
    /// `XREADGROUP … CLAIM` has such a time, because pending entries become idle without a write.
    pub fn take_probe_delay(&mut self) -> Option<Duration> {
        self.probe_delay.take()
    }

    /// Interprets the result of an attempt, and updates the call's state. Do not call this for an attempt that the
    /// store has postponed, and so has not executed yet.
    pub fn on_answer(&mut self, answer: &Answer) -> Finding {
        let probe = if self.is_refreshing() { Some(Probe::Empty) } else { Probe::of(answer) };
        self.lacks_room = probe == Some(Probe::NoRoom);
        // As in Redis, a call that is already blocked ignores a key whose type has changed.
        let is_last_probe = std::mem::take(&mut self.is_last_probe);
        let is_nothing =
            |reply: &[u8]| is_null(reply) || (is_last_probe && reply.starts_with(b"-WRONGTYPE"));

        // Only a probe reports the delay, so a write that has claimed nothing is followed by a probe at once.
        self.probe_delay = match probe {
            Some(Probe::Later { millis, .. }) => Some(Duration::from_millis(millis)),
            _ => self.wait.claims.then_some(Duration::ZERO),
        };

        let is_consumer_idle =
            matches!(probe, Some(Probe::Idle | Probe::Later { is_consumer_idle: true, .. }));
        let refreshes = self.refresh == Refresh::Allowed && is_consumer_idle;
        self.refresh = if refreshes { Refresh::UnderWay } else { Refresh::No };
        match probe {
            Some(_) if refreshes => Finding::Due,
            Some(Probe::Empty | Probe::NoRoom | Probe::Idle | Probe::Later { .. }) => {
                Finding::Nothing
            }
            Some(Probe::Pinned(arguments)) => {
                if arguments.len() == self.arguments.len() {
                    self.arguments = arguments;
                }
                Finding::Nothing
            }
            Some(Probe::Ready) => Finding::Ready,
            Some(Probe::Due) => Finding::Due,
            None if matches!(answer, Answer::Reply(reply) if is_nothing(reply)) => Finding::Nothing,
            // The client must not see this error. The command itself gets the syntax error that it has at that level.
            None if matches!(answer, Answer::Reply(reply) if reply.starts_with(REFUSED_PROBE)) => {
                Finding::Due
            }
            None => Finding::Reply,
        }
    }
}

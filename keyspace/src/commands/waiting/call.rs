//! The state of one blocking call on the client's node: which operations to send to the store, and how to interpret
//! their results.

use std::time::Duration;

use crate::bytes::Bytes;
use crate::commands::context::{DataCommand, Planned};
use crate::commands::routing::is_null;
use crate::commands::waiting::row::{AwaitedKey, Probe, Source, Wait};
use crate::operation::{Answer, Op, OpError, Protocol};
use crate::settings::Settings;

/// The id for an `XREADGROUP` that only resets its consumer's idle time. It reads the pending entries after an id at
/// the very end of the range, and so takes no new entry.
const ID_OF_REFRESH: &str = "18446744073709551615-18446744073709551614";

/// A call of a command that blocks if it finds no data.
///
/// When it times out, it replies with the null array. If it found elements but could not take them, it replies with an
/// error instead (see `error_at_time_out`).
pub struct WaitingCall {
    command: &'static DataCommand,
    source: &'static Source,
    wait: Wait,
    arguments: Vec<Bytes>,
    db: u8,
    protocol: Protocol,
    /// Whether the last attempt found elements, but the store had no capacity for another lease on them.
    lacks_room: bool,
    /// Whether the current attempt is the final probe, which is made when the call times out.
    is_last_probe: bool,
    refresh: Refresh,
}

/// The state of the write that resets a consumer's idle time. As in Redis, a call does that only when it starts.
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
    /// The call must go through the log now, without queueing behind other blocked calls.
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

    /// Whether the elements return to their key if the reply to an attempt is lost.
    #[doc(hidden)]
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

    /// The operation to send for an attempt. For a read-only command, the probe is the command itself.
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
    /// A final attempt is needed because there may be data for which the call was never woken: its node may lag, or an
    /// older call may have been unable to take that data.
    #[doc(hidden)]
    pub fn attempt_at_time_out(&mut self, finding: Finding) -> Attempt {
        self.is_last_probe = finding != Finding::Ready;
        if self.is_last_probe { Attempt::Probe } else { Attempt::Take }
    }

    /// The error to reply with at the timeout, if the last attempt found elements but had no capacity to lease them.
    #[doc(hidden)]
    pub fn error_at_time_out(&self) -> Option<OpError> {
        self.lacks_room.then_some(OpError::TooManyDeliveries)
    }

    /// Allows this new call to reset its consumer's idle time, if the consumer has long been idle and there is no
    /// entry.
    #[doc(hidden)]
    #[must_use]
    pub fn with_refresh(self) -> Self {
        Self { refresh: Refresh::Allowed, ..self }
    }

    /// Whether the current attempt only resets the consumer's idle time, in which case its result is ignored.
    #[doc(hidden)]
    pub fn is_refreshing(&self) -> bool {
        self.refresh == Refresh::UnderWay
    }

    /// Interprets the result of an attempt, and updates the call's state. The attempt must not have been postponed.
    pub fn on_answer(&mut self, answer: &Answer) -> Finding {
        let probe = if self.is_refreshing() { Some(Probe::Empty) } else { Probe::of(answer) };
        self.lacks_room = probe == Some(Probe::NoRoom);
        // As in Redis, a call that is already blocked ignores a key whose type has changed.
        let is_last_probe = std::mem::take(&mut self.is_last_probe);
        let is_nothing =
            |reply: &[u8]| is_null(reply) || (is_last_probe && reply.starts_with(b"-WRONGTYPE"));

        let refreshes = self.refresh == Refresh::Allowed && probe == Some(Probe::Idle);
        self.refresh = if refreshes { Refresh::UnderWay } else { Refresh::No };
        match probe {
            Some(Probe::Idle) if refreshes => Finding::Due,
            Some(Probe::Empty | Probe::NoRoom | Probe::Idle) => Finding::Nothing,
            Some(Probe::Pinned(arguments)) => {
                if arguments.len() == self.arguments.len() {
                    self.arguments = arguments;
                }
                Finding::Nothing
            }
            Some(Probe::Ready) => Finding::Ready,
            Some(Probe::Due) => Finding::Due,
            None if matches!(answer, Answer::Reply(reply) if is_nothing(reply)) => Finding::Nothing,
            None => Finding::Reply,
        }
    }
}

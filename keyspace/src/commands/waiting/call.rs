//! One call that may wait, as the client's node sees it: the operations to send, and the meaning of
//! their answers.

use std::time::Duration;

use crate::bytes::Bytes;
use crate::commands::context::{DataCommand, Planned};
use crate::commands::routing::is_null;
use crate::commands::waiting::row::{AwaitedKey, Probe, Source, Wait};
use crate::operation::{Answer, Op, OpError, Protocol};
use crate::settings::Settings;

/// A read of the pending entries after this id resets its consumer's idle time, and takes no new entry.
const ID_OF_REFRESH: &str = "18446744073709551615-18446744073709551614";

/// A call of a command that waits if it finds nothing. At its time-out it replies the null array, unless
/// it has found elements that it could not take.
pub struct WaitingCall {
    command: &'static DataCommand,
    source: &'static Source,
    wait: Wait,
    arguments: Vec<Bytes>,
    db: u8,
    protocol: Protocol,
    /// Whether the last attempt has found no room for its delivery.
    lacks_room: bool,
    /// Whether the attempt under way is the probe at the time-out.
    is_last_probe: bool,
    refresh: Refresh,
}

/// The write that resets a consumer's idle time. As in Redis, a call does that only as it begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    No,
    Allowed,
    UnderWay,
}

/// The two ways to ask the store for a [`WaitingCall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// A read that tells whether there is anything to take.
    Probe,
    /// The command itself, through the log.
    Take,
}

/// What the answer to an [`Attempt`] means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// There is nothing for the call.
    Nothing,
    /// There is something to take, unless other calls have waited longer for it.
    Ready,
    /// The call must go through the log now.
    Due,
    /// The answer is the call's reply.
    Reply,
}

impl WaitingCall {
    /// The call with these `arguments`, if it may wait. The command must accept that many.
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

    /// How long the call waits; `None` is for ever.
    pub fn timeout(&self) -> Option<Duration> {
        self.wait.timeout
    }

    /// How many elements the call takes away at most; 0 if it only reads.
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

    /// The operation for an attempt. The probe of a command that only reads is the command itself.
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

    /// The attempt of a call that has slept until its time-out, after one with this `finding`. There may be
    /// data that it was not woken for: its node lags, or an older call could not take that data.
    #[doc(hidden)]
    pub fn attempt_at_time_out(&mut self, finding: Finding) -> Attempt {
        self.is_last_probe = finding != Finding::Ready;
        if self.is_last_probe { Attempt::Probe } else { Attempt::Take }
    }

    /// The error with which the call times out, if its last attempt has left elements behind.
    #[doc(hidden)]
    pub fn error_at_time_out(&self) -> Option<OpError> {
        self.lacks_room.then_some(OpError::TooManyDeliveries)
    }

    /// Lets the new call reset its consumer's idle time, if that is long and there is no entry.
    #[doc(hidden)]
    #[must_use]
    pub fn with_refresh(self) -> Self {
        Self { refresh: Refresh::Allowed, ..self }
    }

    /// Whether the attempt under way only does that, so that its result does not matter.
    #[doc(hidden)]
    pub fn is_refreshing(&self) -> bool {
        self.refresh == Refresh::UnderWay
    }

    /// Takes the answer to an attempt that was not postponed.
    pub fn on_answer(&mut self, answer: &Answer) -> Finding {
        let probe = if self.is_refreshing() { Some(Probe::Empty) } else { Probe::of(answer) };
        self.lacks_room = probe == Some(Probe::NoRoom);
        // As in Redis, a call that sleeps ignores a key that has got another type.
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

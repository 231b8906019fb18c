//! The record of a round's calls and their results.

use std::time::{Duration, Instant};

use oarlock_linearizability::{Action, History, Operation};
use parking_lot::Mutex;

/// The record that all clients of a round share.
pub(crate) struct Record {
    began: Instant,
    state: Mutex<Observations>,
}

/// The contents of a [`Record`].
#[derive(Default)]
pub(crate) struct Observations {
    /// Calls on the keys that the clients share.
    pub(crate) history: History,
    /// Keys that were written once, and acknowledged, with their values.
    pub(crate) acknowledged: Vec<(String, String)>,
    /// How calls ended.
    pub(crate) counts: CallCounts,
    /// When the last call was answered.
    last_answer: Duration,
    /// The longest time in which no call was answered.
    pub(crate) longest_pause: Duration,
    /// Errors that a correct cluster never returns.
    pub(crate) unexpected: Vec<String>,
}

/// How calls ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CallCounts {
    /// Calls that succeeded.
    pub(crate) answered: u64,
    /// Calls that may or may not have taken effect.
    pub(crate) unknown: u64,
    /// Calls that were refused, and so had no effect.
    pub(crate) refused: u64,
}

/// How a call ended.
#[derive(Clone, Debug)]
pub(crate) enum CallResult<T> {
    /// The call succeeded with this result.
    Answered(T),
    /// The call may have taken effect, or may still do so.
    Unknown,
    /// The call has not taken effect, and never will.
    Refused,
    /// The call failed with an error that a correct cluster never returns.
    Unexpected(String),
}

impl<T> CallResult<T> {
    /// Converts the result, if there is one.
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> CallResult<U> {
        match self {
            Self::Answered(answer) => CallResult::Answered(convert(answer)),
            Self::Unknown => CallResult::Unknown,
            Self::Refused => CallResult::Refused,
            Self::Unexpected(text) => CallResult::Unexpected(text),
        }
    }
}

impl Record {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), state: Mutex::default() }
    }

    /// The time since the round began.
    pub(crate) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records a call on a shared key.
    pub(crate) fn shared(
        &self,
        client: usize,
        key: &str,
        called: Duration,
        action: Action,
        result: &CallResult<()>,
    ) {
        let returned = self.now();
        let mut state = self.state.lock();
        state.count(result, returned);
        let returned = match result {
            CallResult::Answered(()) => Some(returned),
            // A read without a reply reveals nothing, so only writes with an unknown outcome are
            // recorded.
            CallResult::Unknown if !matches!(action, Action::Get { .. }) => None,
            _ => return,
        };
        state.history.push(Operation { client, key: key.to_owned(), action, called, returned });
    }

    /// Records the write of a key that is never written again.
    pub(crate) fn single(&self, key: String, value: String, result: &CallResult<()>) {
        let now = self.now();
        let mut state = self.state.lock();
        state.count(result, now);
        if matches!(result, CallResult::Answered(())) {
            state.acknowledged.push((key, value));
        }
    }

    /// Takes the contents, after the last client has ended.
    pub(crate) fn take(&self) -> Observations {
        std::mem::take(&mut self.state.lock())
    }
}

impl Observations {
    fn count(&mut self, result: &CallResult<()>, now: Duration) {
        match result {
            CallResult::Answered(()) => {
                self.counts.answered += 1;
                let pause = now.saturating_sub(self.last_answer);
                self.longest_pause = self.longest_pause.max(pause);
                self.last_answer = now.max(self.last_answer);
            }
            CallResult::Unknown => self.counts.unknown += 1,
            CallResult::Refused => self.counts.refused += 1,
            CallResult::Unexpected(text) => self.unexpected.push(text.clone()),
        }
    }
}

//! Limits the requests in flight by the memory that their answers may take.
//!
//! The size of an answer is known only once it has arrived, and many requests may be answered at
//! the same moment. So each request in flight is charged the most that it can bring, and further
//! commands wait while the charges fill the room.

use std::time::{Duration, Instant};

/// A store ends a batch after 8 MiB of answers, and the last command may add a value. Once a
/// request has brought more, as at level 1, that size is expected instead.
const EXPECTED_BYTES_MIN: usize = 12 << 20;

/// The commands of a request are charged too, this many times: the log and the messages copy them.
const COMMAND_COPIES: usize = 4;

/// Commands that wait for room fail once the store has answered nothing for this long. That is as
/// long as they would wait for a leader.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The room for the answers to the requests of one kind.
#[derive(Debug)]
pub(super) struct AnswerRoom {
    pub(super) bytes_max: usize,
    /// The sum of the charges of the requests in flight.
    charged_bytes: usize,
    /// The size of the last large answers.
    expected_bytes: usize,
    /// When a request last succeeded.
    answered_at: Option<Instant>,
}

impl Default for AnswerRoom {
    fn default() -> Self {
        Self {
            bytes_max: usize::MAX,
            charged_bytes: 0,
            expected_bytes: EXPECTED_BYTES_MIN,
            answered_at: None,
        }
    }
}

impl AnswerRoom {
    /// Whether no further request may be sent. One request may always be in flight.
    pub(super) fn is_full(&self) -> bool {
        self.charged_bytes > self.bytes_max
    }

    /// When a command fails that has waited for room `since` this time.
    pub(super) fn gives_up_at(&self, since: Instant) -> Instant {
        self.answered_at.map_or(since, |at| at.max(since)) + SILENCE_MAX
    }

    /// Charges a request that is sent, and returns the charge.
    pub(super) fn charge(&mut self, command_bytes: usize, answer_bytes_max: usize) -> usize {
        let charge = COMMAND_COPIES * command_bytes + answer_bytes_max.min(self.expected_bytes);
        self.charged_bytes += charge;
        charge
    }

    /// Ends the `charge` of a request. `answer_bytes` is `None` if the request has failed.
    pub(super) fn release(&mut self, charge: usize, answer_bytes: Option<usize>, now: Instant) {
        self.charged_bytes -= charge;
        let Some(bytes) = answer_bytes else { return };
        self.answered_at = Some(now);
        if bytes >= EXPECTED_BYTES_MIN / 2 {
            self.expected_bytes = bytes.max(EXPECTED_BYTES_MIN);
        }
    }
}

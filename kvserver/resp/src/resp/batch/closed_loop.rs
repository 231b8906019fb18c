//! Predicts whether a client will send its next command right after its reply.
//!
//! A client that always does so runs in a *closed loop*. Delaying a request briefly for such a
//! client lets its next command join the batch. Waiting for any other client would only add
//! latency.

use std::time::{Duration, Instant};

/// A command is *prompt* if the client sends it soon after the reply to its previous command. The
/// limit is this duration, or the latency of the previous command if that is longer.
pub(super) const PROMPT: Duration = Duration::from_millis(1);

/// The score from which a client is predicted to send its next command right after its reply.
///
/// Each client has a score. It goes up by one for each command that the client sends promptly (see
/// `PROMPT`), and down by one for each other command.
const SCORE_EXPECTED: u8 = 2;

/// The upper limit of a client's score. It is one above `SCORE_EXPECTED`, so a client at the limit
/// is still predicted to be prompt after one late command, but not after two in a row.
const SCORE_MAX: u8 = 3;

/// The recent timing of one client.
#[derive(Debug, Default)]
pub(in crate::resp) struct ClosedLoopDetector {
    /// The next command is prompt if it arrives by this time.
    prompt_until: Option<Instant>,
    /// Each prompt command adds one, and each late command subtracts one.
    score: u8,
}

/// The prediction of a [`ClosedLoopDetector`] at the arrival of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::resp) struct Forecast {
    /// This command was expected, so other clients' commands may be waiting for it.
    pub(super) was_expected: bool,
    /// The client's next command is expected as soon as this one is answered.
    pub(super) next_is_expected: bool,
}

impl ClosedLoopDetector {
    /// Records that the client's command, which `took` this long, is answered now.
    pub(in crate::resp) fn on_answer(&mut self, now: Instant, took: Duration) {
        self.prompt_until = Some(now + took.max(PROMPT));
    }

    /// Records that a command arrives now.
    pub(in crate::resp) fn on_command(&mut self, now: Instant) -> Forecast {
        let was_expected = self.is_expected();
        if self.prompt_until.is_some_and(|until| now <= until) {
            self.score = (self.score + 1).min(SCORE_MAX);
        } else {
            self.score = self.score.saturating_sub(1);
        }
        Forecast { was_expected, next_is_expected: self.is_expected() }
    }

    /// The forecast for a request that the front end resends on the client's behalf. It leaves the
    /// score unchanged, because such a request tells nothing about the client's timing.
    pub(in crate::resp) fn forecast_for_retry(&self) -> Forecast {
        Forecast { was_expected: self.is_expected(), next_is_expected: self.is_expected() }
    }

    fn is_expected(&self) -> bool {
        self.score >= SCORE_EXPECTED
    }
}

//! Limits the requests in flight by the memory that their results may need.
//!
//! The size of a result is known only when it arrives, and many requests may complete at the same
//! moment. So each request in flight reserves its largest possible result (its *charge*), and new
//! commands wait while the charges exceed the budget.
//!
//! The reply of a script or of a command on a collection is bounded only by the limit for a whole
//! request, but is nearly always short. So a few such requests at a time are *trusted*: they do not
//! reserve the worst case, but only their usual size or the size of recent results, whichever is
//! larger.

/// The initial and smallest estimate of the worst-case size of a request's results. The store ends
/// a batch after 8 MiB of results, and the last command may add one more value.
///
/// If a request returns more, its size becomes the estimate.
const EXPECTED_BYTES_MIN: usize = 12 << 20;

/// The maximum number of *trusted* requests in flight. Their results have no size bound, but they
/// reserve only their usual size instead of the worst case.
const TRUSTED_MAX: usize = 4;

/// A request also reserves the size of its commands, multiplied by this factor, because the log and
/// the messages between nodes hold copies of them.
const COMMAND_COPIES: usize = 4;

/// What is known of the size of a request's answers.
#[derive(Clone, Copy, Debug)]
pub(super) enum AnswerSize {
    AtMost(usize),
    /// Unbounded, but usually at most this many bytes.
    OpenEnded(usize),
    /// A slow command. It reserves only the size of recent results, because the leader executes one
    /// slow command at a time, and those that are waiting must not use up the budget of short
    /// commands.
    SlowCommand,
}

/// The memory that is reserved for one request.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::resp) struct Charge {
    bytes: usize,
    is_trusted: bool,
}

/// The memory budget for the results of one kind of request.
#[derive(Debug)]
pub(super) struct ResultBudget {
    pub(super) bytes_max: usize,
    /// The sum of the charges of the requests in flight.
    charged_bytes: usize,
    /// The size of the last large answers.
    expected_bytes: usize,
    /// The size of recent answers. It halves with each shorter answer.
    recent_bytes: usize,
    trusted_count: usize,
}

impl Default for ResultBudget {
    fn default() -> Self {
        Self {
            bytes_max: usize::MAX,
            charged_bytes: 0,
            expected_bytes: EXPECTED_BYTES_MIN,
            recent_bytes: 0,
            trusted_count: 0,
        }
    }
}

impl ResultBudget {
    /// Whether the charges exceed the budget. The first request always fits, however large its charge is.
    pub(super) fn is_full(&self) -> bool {
        self.charged_bytes > self.bytes_max
    }

    /// Charges a request that is sent, and returns the charge.
    pub(super) fn charge(&mut self, command_bytes: usize, size: AnswerSize) -> Charge {
        let is_trusted =
            matches!(size, AnswerSize::OpenEnded(_)) && self.trusted_count < TRUSTED_MAX;
        let answer_bytes = match size {
            AnswerSize::AtMost(bytes) => bytes,
            AnswerSize::OpenEnded(bytes) if is_trusted => bytes.max(self.recent_bytes),
            AnswerSize::OpenEnded(_) => usize::MAX,
            AnswerSize::SlowCommand => self.recent_bytes,
        };

        let bytes = COMMAND_COPIES * command_bytes + answer_bytes.min(self.expected_bytes);
        self.charged_bytes += bytes;
        self.trusted_count += usize::from(is_trusted);
        Charge { bytes, is_trusted }
    }

    /// Ends the `charge` of a request. `answer_bytes` is `None` if the request has failed.
    pub(super) fn release(&mut self, charge: Charge, answer_bytes: Option<usize>) {
        self.charged_bytes -= charge.bytes;
        self.trusted_count -= usize::from(charge.is_trusted);
        let Some(bytes) = answer_bytes else { return };
        self.recent_bytes = bytes.max(self.recent_bytes / 2);
        if bytes >= EXPECTED_BYTES_MIN / 2 {
            self.expected_bytes = bytes.max(EXPECTED_BYTES_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELEMENTS: AnswerSize = AnswerSize::OpenEnded(16 << 10);

    /// Sends requests until the budget is used up.
    fn fill(budget: &mut ResultBudget, size: AnswerSize) -> Vec<Charge> {
        std::iter::from_fn(|| (!budget.is_full()).then(|| budget.charge(0, size)))
            .take(100)
            .collect()
    }

    #[test]
    fn few_open_ended_requests_are_in_flight_and_fewer_after_a_long_answer() {
        let mut budget = ResultBudget { bytes_max: 20 << 20, ..ResultBudget::default() };
        assert_eq!(fill(&mut budget, AnswerSize::SlowCommand).len(), 100);

        for (expected, answer_bytes) in [(TRUSTED_MAX + 2, 40 << 20), (1, 100), (2, 100)] {
            let charges = fill(&mut budget, ELEMENTS);
            assert_eq!(charges.len(), expected);
            for charge in charges {
                budget.release(charge, Some(answer_bytes));
            }
        }
    }
}

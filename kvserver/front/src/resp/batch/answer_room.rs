//! Limits the requests in flight by the memory that their answers may take.
//!
//! The size of an answer is known only once it has arrived, and many requests may be answered at
//! the same moment. So each request in flight is charged the most that it can bring, and further
//! commands wait while the charges fill the room.
//!
//! The reply of a script or of a command on a collection has no bound but that of the request, and is
//! nearly always short. So a few such requests are taken on trust while recent answers were short.

/// A store ends a batch after 8 MiB of answers, and the last command may add a value. Once a
/// request has brought more, as at level 1, that size is expected instead.
const EXPECTED_BYTES_MIN: usize = 12 << 20;

/// So many requests with open-ended answers may be in flight without the full charge.
const TRUSTED_MAX: usize = 4;

/// The commands of a request are charged too, this many times: the log and the messages copy them.
const COMMAND_COPIES: usize = 4;

/// What is known of the size of a request's answers.
#[derive(Clone, Copy, Debug)]
pub(super) enum AnswerSize {
    AtMost(usize),
    /// Mostly at most this many bytes.
    OpenEnded(usize),
    /// The leader answers one request at a time that takes a turn. Those that wait for theirs must
    /// not hold up short commands.
    OfTurn,
}

/// The room that is set aside for one request.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::resp) struct Charge {
    bytes: usize,
    is_trusted: bool,
}

/// The room for the answers to the requests of one kind.
#[derive(Debug)]
pub(super) struct AnswerRoom {
    pub(super) bytes_max: usize,
    /// The sum of the charges of the requests in flight.
    charged_bytes: usize,
    /// The size of the last large answers.
    expected_bytes: usize,
    /// The size of recent answers. It halves with each shorter answer.
    recent_bytes: usize,
    trusted_count: usize,
}

impl Default for AnswerRoom {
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

impl AnswerRoom {
    /// Whether no further request may be sent. One request may always be in flight.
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
            AnswerSize::OfTurn => self.recent_bytes,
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

    /// Sends requests until the room is full.
    fn fill(room: &mut AnswerRoom, size: AnswerSize) -> Vec<Charge> {
        std::iter::from_fn(|| (!room.is_full()).then(|| room.charge(0, size))).take(100).collect()
    }

    #[test]
    fn few_open_ended_requests_are_in_flight_and_fewer_after_a_long_answer() {
        let mut room = AnswerRoom { bytes_max: 20 << 20, ..AnswerRoom::default() };
        assert_eq!(fill(&mut room, AnswerSize::OfTurn).len(), 100);

        for (expected, answer_bytes) in [(TRUSTED_MAX + 2, 40 << 20), (1, 100), (2, 100)] {
            let charges = fill(&mut room, ELEMENTS);
            assert_eq!(charges.len(), expected);
            for charge in charges {
                room.release(charge, Some(answer_bytes));
            }
        }
    }
}

//! The state of an evicted client: one that held the most memory when the limit for all clients was
//! reached.
//!
//! Closing the connection at once would be wrong. A client that loses its connection resends its
//! whole pipeline, so some commands would be executed twice. An evicted client therefore keeps its
//! connection until each of its commands has a reply. The node keeps reading, but only counts the
//! commands, and replies to each with an error. The errors are generated as the client reads them,
//! and use no memory until then.
//!
//! The connection is closed afterwards, because the client's next commands could depend on a
//! `SELECT` or a `MULTI` that was refused.

use std::time::{Duration, Instant};

use crate::resp::parse::Parser;
use crate::resp::pipeline::Unanswered;

/// The reply to a command that was not executed. Clients do not retry after this code.
const REFUSED: &[u8] = b"-OOM not executed: this connection held the most when the node's memory \
    for clients ran out; reconnect, and send less before reading the replies\r\n";

/// The reply in place of one that was dropped. The output buffer does not record which command a reply belongs to, so
/// the text must be right for reads and writes alike.
const DROPPED: &[u8] = b"-UNKNOWNRESULT the reply was dropped when the node's memory for clients \
    ran out; reconnect, and ask for less at a time. Any read can be repeated, but a write only if \
    it is idempotent\r\n";

/// This many errors are written at a time.
const ERRORS_PER_WRITE: usize = 16;

/// The connection is closed once the client has all replies, and has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_millis(250);

/// How long an evicted client may keep its connection by reading each error and sending another
/// command.
const ANSWERING_MAX: Duration = Duration::from_secs(1);

/// An evicted client that sends this many bytes at once may be in the middle of a pipeline. Its
/// connection then stays open for longer, but at most for [`PIPELINE_MAX`] after its first error
/// reply.
const PIPELINE_BYTES_MIN: usize = 16 << 10;
const PIPELINE_MAX: Duration = Duration::from_secs(30);

/// The replies that an evicted client is still owed.
pub(super) struct Eviction {
    /// Finds the ends of the commands, and keeps none of their arguments.
    parser: Parser,
    has_protocol_error: bool,
    /// The number of replies that were dropped. Their errors come first.
    dropped: usize,
    /// The number of commands that were not executed.
    refused: usize,
    /// Whether the output buffer has no more regular replies that eviction could discard.
    pub(super) are_replies_dropped: bool,
    first_error_at: Option<Instant>,
    /// When the client last sent a large block of input, or had many errors to read.
    busy_at: Instant,
}

impl Eviction {
    /// Takes over the processor's `parser`. `refused` is the number of commands that the processor
    /// had parsed but not executed.
    pub(super) fn new(mut parser: Parser, refused: usize, now: Instant) -> Self {
        let refused = refused + usize::from(parser.skip_all());
        let mut eviction = Self {
            parser,
            has_protocol_error: false,
            dropped: 0,
            refused,
            are_replies_dropped: false,
            first_error_at: None,
            busy_at: now,
        };
        eviction.feed(&[], now);
        eviction
    }

    /// Counts the commands that begin in `bytes`.
    pub(super) fn feed(&mut self, bytes: &[u8], now: Instant) {
        if bytes.len() >= PIPELINE_BYTES_MIN {
            self.busy_at = now;
        }
        if self.has_protocol_error {
            return;
        }
        self.parser.feed(bytes);
        while !self.has_protocol_error
            && let Some(parsed) = self.parser.next().transpose()
        {
            self.refused += 1;
            self.has_protocol_error = parsed.is_err();
        }
    }

    /// Records that `count` more replies were dropped.
    pub(super) fn add_dropped(&mut self, count: usize) {
        self.dropped += count;
    }

    /// Records the commands of a request that is not sent again.
    pub(super) fn add_unanswered(&mut self, Unanswered { commands, is_any_executed }: Unanswered) {
        *(if is_any_executed { &mut self.dropped } else { &mut self.refused }) += commands;
    }

    /// Appends the next errors to `out`. Returns false if none is owed.
    pub(super) fn write_errors(&mut self, out: &mut Vec<u8>, now: Instant) -> bool {
        let (owed, error) = match self.dropped {
            0 => (&mut self.refused, REFUSED),
            _ => (&mut self.dropped, DROPPED),
        };
        let count = ERRORS_PER_WRITE.min(*owed);
        *owed -= count;
        if count == 0 {
            return false;
        }

        out.reserve_exact(count * error.len());
        (0..count).for_each(|_| out.extend_from_slice(error));
        self.are_replies_dropped = true;
        if self.first_error_at.is_none() || *owed > 0 {
            self.busy_at = now;
        }
        self.first_error_at.get_or_insert(now);
        true
    }

    /// When to close the connection, once all errors have been written. Returns `None` if the
    /// client has received no error yet, because it keeps its connection until its next command
    /// gets one.
    pub(super) fn closes_at(&self, last_input: Instant) -> Option<Instant> {
        let latest = (self.first_error_at? + PIPELINE_MAX).min(self.busy_at + ANSWERING_MAX);
        Some(latest.min(last_input + SILENCE_MAX))
    }

    /// The memory that is held, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        self.parser.kept_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::parse::ParseLimits;

    #[test]
    fn the_error_for_a_dropped_reply_does_not_say_that_a_read_has_an_effect() {
        let now = Instant::now();
        let mut eviction = Eviction::new(Parser::new(ParseLimits::NORMAL), 0, now);
        eviction.add_dropped(1);

        let mut out = Vec::new();
        assert!(eviction.write_errors(&mut out, now));
        let error = String::from_utf8(out).unwrap();
        assert!(error.starts_with("-UNKNOWNRESULT ") && !error.contains("effect"), "{error}");
    }
}

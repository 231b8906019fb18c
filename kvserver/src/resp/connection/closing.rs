//! How the node ends a connection: it cuts the input off, and lingers after the last reply.

use std::io;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use super::backlog::Backlog;
use super::{ClientSocket, InputCutoff, Phase, SILENCE_MAX, unread_bytes};
use crate::resp::conversation::Conversation;

impl ClientSocket {
    /// Limits reading to the bytes that have arrived by now. An earlier cutoff stays in force.
    pub(in crate::resp) fn cut_off_input(&mut self) {
        let unread = usize::try_from(unread_bytes(&self.stream)).unwrap_or(usize::MAX);
        let is_waiting = self.conversation().is_some_and(Conversation::is_waiting);
        let is_busy = unread > 0 || is_waiting || self.has_replies();

        let mut cutoff = InputCutoff { bytes_left: unread, was_busy: is_busy };
        if let Some(earlier) = self.input.cutoff {
            cutoff.bytes_left = cutoff.bytes_left.min(earlier.bytes_left);
            cutoff.was_busy |= earlier.was_busy;
        }
        self.input.cutoff = Some(cutoff);
        self.input.has_ended |= cutoff.bytes_left == 0;
    }

    /// Whether the cutoff has been reached on a busy connection, whose client may still be sending.
    pub(in crate::resp) fn was_cut_off_while_busy(&self) -> bool {
        matches!(self.input.cutoff, Some(InputCutoff { bytes_left: 0, was_busy: true }))
    }

    /// Closes the sending direction, and waits at most `timeout` for the client to close its own.
    pub(in crate::resp) fn linger(&mut self, now: Instant, timeout: Duration) -> io::Result<()> {
        self.phase = Phase::Lingering { until: now + timeout };
        self.input.backlog = Backlog::default();
        self.eviction = None;
        self.arrival.login_deadline = None;
        self.end_tls();
        self.stream.shutdown(Shutdown::Write)?;
        self.input.cutoff = None;
        self.input.has_ended = false;
        self.extend_linger(now);
        Ok(())
    }

    /// Postpones the closing of a lingering connection, because its client has sent more bytes.
    pub(in crate::resp) fn extend_linger(&mut self, now: Instant) {
        if let Phase::Lingering { until } = self.phase {
            self.deadline = Some(until.min(now + SILENCE_MAX));
        }
    }
}

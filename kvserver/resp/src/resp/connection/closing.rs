//! Closes a connection gracefully: it stops accepting input, sends the remaining replies, and then
//! lingers so that unread input does not cause a TCP reset.

use std::io;
use std::net::Shutdown;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::backlog::Backlog;
use super::{ClientSocket, InputCutoff, Phase, SILENCE_MAX, unread_bytes};
use crate::mistake::NodeMistake;
use crate::resp::processor::CommandProcessor;

impl ClientSocket {
    /// Limits reading to the bytes that have arrived by now. An earlier cutoff stays in force.
    pub(in crate::resp) fn cut_off_input(&mut self) {
        let unread = self.unread_in_socket();
        let is_in_flight = self.processor().is_some_and(CommandProcessor::is_in_flight);
        let is_busy = unread > 0 || is_in_flight || self.has_replies();

        let mut cutoff = InputCutoff { bytes_left: unread, was_busy: is_busy };
        if let Some(earlier) = self.input.cutoff {
            cutoff.bytes_left = cutoff.bytes_left.min(earlier.bytes_left);
            cutoff.was_busy |= earlier.was_busy;
        }
        self.input.cutoff = Some(cutoff);
        self.input.has_ended |= cutoff.bytes_left == 0;
    }

    /// Discards the commands of a killed client that have not been sent to the store. Commands
    /// already in flight still get their replies.
    pub(in crate::resp) fn drop_commands_if_killed(&mut self) {
        if !self.request.is_killed {
            return;
        }
        let Phase::Active(processor) = &mut self.phase else { return };
        if self.request.retry.take().is_some() {
            processor.abandon_request();
        }
        processor.close();
    }

    /// How many bytes have been read, and have not been parsed.
    pub(in crate::resp) fn unparsed_bytes(&self) -> usize {
        self.processor().map_or(0, |it| it.parser.unread_bytes()) + self.input.backlog.len()
    }

    /// Whether the client has sent the beginning of another command, but not its end.
    pub(in crate::resp) fn is_within_command(&self) -> bool {
        self.processor().is_some_and(|it| it.parser.is_within_command())
            || self.tls.as_ref().is_some_and(|tls| tls.is_within_record())
    }

    /// How many bytes have arrived, and have not been read.
    pub(in crate::resp) fn unread_in_socket(&self) -> usize {
        usize::try_from(unread_bytes(&self.stream)).unwrap_or(usize::MAX)
    }

    /// Whether the client has closed its side, even if earlier input is still unread.
    pub(in crate::resp) fn has_client_left(&self) -> bool {
        let mut polled = [PollFd::new(&self.stream, PollFlags::RDHUP)];
        // The call fails only for lack of memory.
        poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
            && !NodeMistake::WritesForDepartedClients.is_made()
    }

    /// Whether the connection's commands have been delayed for longer than `LATE_AFTER` (2 s), and
    /// its client has disconnected.
    pub(in crate::resp) fn is_abandoned(&self) -> bool {
        self.lateness.is_late && (self.lateness.is_gone || self.has_client_left())
    }

    /// Whether the cutoff has been reached on a busy connection, whose client may still be sending.
    pub(in crate::resp) fn was_cut_off_while_busy(&self) -> bool {
        matches!(self.input.cutoff, Some(InputCutoff { bytes_left: 0, was_busy: true }))
    }

    /// Closes the sending direction, and waits at most `timeout` for the client to close its own.
    pub(in crate::resp) fn linger(&mut self, now: Instant, timeout: Duration) -> io::Result<()> {
        self.phase = Phase::Lingering { until: now + timeout };
        self.input.backlog = Backlog::default();
        self.lateness.drain = None;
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

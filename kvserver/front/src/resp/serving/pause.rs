//! Keeps the writes of clients that have left during a pause of this process from being executed. A long
//! wait of a blocking command is such a pause too, for a connection whose socket is not read meanwhile.
//!
//! A client has left if it has closed its side. But the end of a full socket's input waits at the client, behind the
//! bytes that did not fit. So such a connection is *drained*: its first write waits while the node reads on.
//! These bytes count like any others, so the largest client is evicted if they do not fit.

use std::io;
use std::mem;
use std::time::{Duration, Instant};

use super::Driver;
use crate::pauses::BACKLOG_READ_WITHIN;
use crate::resp::connection::permit::Permit;
use crate::resp::connection::{ClientSocket, Drain};
use crate::resp::conversation::Conversation;
use crate::resp::pipeline::StoreRequest;

/// Commands that are read this soon after a pause of the process may have arrived during the pause.
const PAUSE_AFTERMATH: Duration = Duration::from_secs(2);

/// A socket with this many unread bytes may be full. Linux offers a new connection a window of about 64 KiB.
const WINDOW_BYTES_MIN: usize = 48 << 10;

/// A drain ends after this time at the latest.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// A socket of Linux keeps at most 4 MiB of unsent bytes by default. So a client that sends this many has not left.
const SENT_AFTER_PAUSE_BYTES: usize = 5 << 20;

impl Driver {
    /// Reads the clock for a round of the event loop. Returns whether the process has just woken from a pause.
    pub(in crate::resp) fn begin_round(&mut self) -> bool {
        self.now = Instant::now();
        let end = self.port.front.store.last_pause_end(self.now);
        if mem::replace(&mut self.pause.end, end) == end {
            return false;
        }
        // Another thread may have noticed the pause a moment later, or hours ago if this loop was idle.
        self.now = Instant::now();
        self.pause.woke_at =
            end.filter(|end| self.now < *end + PAUSE_AFTERMATH).and(Some(self.now));
        self.pause.woke_at.is_some()
    }

    /// Fails if the connection's client may have left during a pause, and nothing has been read since.
    pub(in crate::resp) fn check_input_of_pause(
        &self,
        socket: &mut ClientSocket,
    ) -> io::Result<()> {
        let woke_at = self.pause.woke_at.filter(|at| self.now < *at + BACKLOG_READ_WITHIN);
        let Some(woke_at) = woke_at else { return Ok(()) };
        if socket.input.silent_since.is_some_and(|read_at| read_at >= woke_at) {
            return Ok(());
        }
        let unread = socket.unread_in_socket();
        socket.input.was_full_after_pause = unread >= WINDOW_BYTES_MIN;
        if unread > 0 { check_client_waits(socket) } else { Ok(()) }
    }

    /// Notes if a blocking command has kept the socket full for as long as a pause lasts.
    pub(super) fn note_block_with_full_socket(&self, socket: &mut ClientSocket) {
        socket.input.was_full_after_pause |= !socket.registered.interest.read
            && socket.conversation().is_some_and(Conversation::is_blocked)
            && socket.input.silent_since.is_some_and(|at| at + PAUSE_AFTERMATH <= self.now)
            && socket.unread_in_socket() >= WINDOW_BYTES_MIN;
    }

    /// Fails if the client of a write has left, and its bytes may have arrived before the end of a pause. It may have
    /// written at another node since.
    pub(super) fn check_write_of_pause(&self, socket: &ClientSocket) -> io::Result<()> {
        let times = self.pause.end.zip(socket.input.silent_since);
        if times.is_some_and(|(end, read_at)| read_at < end + PAUSE_AFTERMATH) {
            check_client_waits(socket)?;
        }
        Ok(())
    }

    /// Whether `request` waits for a drain. The first write after the pause begins it, unless that is all that the
    /// client has sent.
    pub(super) fn holds_for_drain(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: &StoreRequest,
    ) -> bool {
        if socket.input.was_full_after_pause && !request.only_reads() {
            socket.input.was_full_after_pause = false;
            let bytes = socket.unparsed_bytes() + socket.unread_in_socket();
            if request.ops.len() > 1
                || bytes > 0
                || socket.is_within_command()
                || socket.has_client_left()
            {
                // A connection that waits for a permit is not read.
                if matches!(socket.permit, Permit::Awaited(_)) {
                    self.end_permit(token, socket);
                }
                let bytes_max = bytes + SENT_AFTER_PAUSE_BYTES;
                socket.input.drain = Some(Drain { until: self.now + DRAIN_TIME, bytes_max });
            }
        }
        socket.input.drain.is_some()
    }

    /// Notes that a connection needs input. If none has come by now, nothing from before the pause is left.
    pub(super) fn forget_pause_if_caught_up(&self, socket: &mut ClientSocket) {
        if socket.input.was_full_after_pause
            && self.pause.end.is_none_or(|end| end + PAUSE_AFTERMATH <= self.now)
            && socket.unread_in_socket() == 0
            && !socket.is_within_command()
        {
            socket.input.was_full_after_pause = false;
        }
    }

    /// Ends the connection's drain if it is over. Fails if its client has left, or if the node reads no further.
    pub(super) fn tend_drain(&self, socket: &mut ClientSocket) -> io::Result<()> {
        let Some(Drain { until, bytes_max }) = socket.input.drain else { return Ok(()) };
        if until <= self.now || socket.unparsed_bytes() >= bytes_max || socket.is_evicted() {
            socket.input.drain = None;
        }
        check_client_waits(socket)?;
        if socket.input.has_ended {
            return Err(io::Error::other("its client may have left during a pause"));
        }
        Ok(())
    }
}

fn check_client_waits(socket: &ClientSocket) -> io::Result<()> {
    if socket.has_client_left() {
        return Err(io::Error::other(
            "the client has left during a pause, so its commands are dropped",
        ));
    }
    Ok(())
}

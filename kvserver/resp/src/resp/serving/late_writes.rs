//! Prevents a delayed write from being executed after its client has given up. This page also lists
//! everything that a command can wait for at its socket.
//!
//! A client that gives up closes its connection and writes elsewhere. Its abandoned write must not be executed long
//! afterwards, because it would overwrite the newer one. But a closed side alone proves nothing, since a script may
//! send its commands, close its side, and read the replies. So the rule is:
//!
//! **If a connection has made no progress for [`LATE_AFTER`] (2 s), its write is sent only if its client is still
//! connected.** Otherwise it gets `TRYAGAIN`. This *lateness threshold* is not a time-out: a connected client gets no
//! error from it.
//!
//! The threshold is applied twice. This module applies it to the time before the write joins a
//! batch. The store's request sender applies it to the time since then: it does not send a late
//! write, but returns it to this module, which checks the connection. So an abandoned write may
//! wait for 2 s before it is parsed, 2 s more before it joins a batch, 2 s between batch and sender, and 1 s in the
//! leader's queue, and still be executed. Time behind earlier commands, on the network and in the log comes on top.
//!
//! Here the time is measured for the connection, not for each write: a connection becomes *late* when it makes no
//! progress for 2 s. *Progress* means that a command is parsed, or that the store executes part of a request and
//! postpones the rest. A long pipeline that makes steady progress is never late, however long its last write has been
//! in the socket. If its client has left, only a TCP reset stops it, and none comes after a half-close or with
//! `CLIENT REPLY OFF`. Time in which the node waits for the client to send input or to read replies does not count. A
//! connection is also late just after a pause of this process, because its input may have arrived at any time during
//! the pause.
//!
//! The wait for a new connection to be accepted counts too. Its exact length is unknown, so input that is already there
//! when an event loop takes the connection counts as waiting since the kernel's accept queue was last empty. The
//! estimate can be too long: after a start that took 2 s, every queued connection with input is late, even the newest.
//! A gateway that inherits its listening socket cannot know when the queue was last empty. So the connections that are
//! already queued with input count as late, however short its restart was. With TLS, that input is only the start of
//! the handshake, so the commands that follow are not late.
//!
//! If a socket's receive buffer is full, the client's close (its FIN) is queued behind the bytes
//! that did not fit, so the node cannot see it. The first write of a late connection with a full
//! buffer therefore waits for a *drain*, in which the node reads ahead in order to find out whether
//! the client has closed. If the buffer held no write, the drain begins once all its replies have been sent, because
//! the rest of the pipeline may still be crossing the network. Reads do not wait for that drain.
//!
//! # Waits
//!
//! These are all waits of a command outside the [processor](crate::resp::processor) and before a
//! [batch](crate::resp::batch). A connection that is killed or evicted during one of them loses its command. After an *orderly close* (a FIN), a complete command continues under the rule above. A reset normally drops the command, but input that arrived before it may still be read, and then continues under the same rule.
//!
//! Memory is *scarce* while more than a quarter of the clients' memory limit is used or reserved. A *memory permit*
//! reserves a part of that limit for one connection, and memory is *free* if that reservation fits into the limit. An
//! event loop grants permits in the order of their requests, except that others may overtake a large write while
//! another one waits for key eviction. [`processor`](crate::resp::processor)'s module `wait` defines when key eviction
//! is *behind*. A large write then needs one permit for all its arguments, because it stays in memory until eviction
//! catches up. If its client closes its side, it asks for an ordinary permit instead.
//!
//! | the command waits | until |
//! |---|---|
//! | for a new connection to be accepted, while the node starts | the node has recovered its log and started its replicas. It binds its port before that, so the kernel queues the connection; there is no time limit |
//! | for a new connection to be accepted, while a gateway with socket activation restarts | the next gateway has started; there is no time limit |
//! | for a new connection to be accepted, if the port requires a password and has 128 connections more than its client limit | another connection closes, which is checked every 100 ms. The node closes the oldest unauthenticated ones. Without a password, the new connection is refused instead |
//! | for a new connection to be accepted, if the process has no free file descriptor | one is free, which is checked every 100 ms |
//! | for a new connection's protocol detection and TLS handshake | they complete; an unfinished handshake closes the connection after 10 s. An event loop spends about 2 ms per round on handshakes, and commands that arrive with the client's last handshake message share that wait |
//! | for the rest of its bytes, or for the `EXEC` of its transaction | the client sends them; if it disconnects first, nothing is executed |
//! | in the socket, for a memory [permit](super::permits), if an argument has at least 64 KiB, or if memory is scarce and at least 16 KiB are unread | memory is free, or no other connection of its event loop holds a permit. If no permit is granted or released for 2.5 s, and no holder is waiting for the store, the command proceeds without a permit |
//! | for a memory permit, if it is a write of at least 64 KiB, key eviction is behind, and no other large write of its event loop waits for key eviction | memory is free, no other connection of its event loop holds a permit, no permit changes hands for 2.5 s as above, or the client closes its side |
//! | for a memory permit, if it is a write of at least 64 KiB, key eviction is behind, and another large write of its event loop already waits for key eviction | memory is free, or the client closes its side; there is no time limit. Once no large write waits for key eviction, the previous row applies |
//! | behind an earlier read whose large reply needs a permit | that read has its permit, and has been repeated |
//! | for its client to read earlier replies, once the socket's send buffer is full | the client reads, or the library option `RespOptions::write_timeout` closes the connection. By default there is no time limit, but if a reply with a leased element stalls for 5 s, the connection is closed and the element returns to its key |
//! | for the event loop, which is serving other connections or has ended this one's time slice (1 ms of work, or 1 MiB of replies) | the next round of the event loop |
//! | while this process is paused, as in a suspended virtual machine | the process resumes; there is no time limit |
//! | for a drain | 0.5 s have passed, about 5 MiB more are unparsed, the client's close is seen, or memory becomes scarce. Scarcity does not end a drain that a write has begun after a process pause or a blocking command |
//! | for its event loop to distribute earlier pub/sub messages, if it or another command of its connection's request is `PUBLISH` or `SPUBLISH` | the undistributed messages take at most 8 MiB, and at most 1/32 of the clients' memory. A subscriber that reads too slowly is disconnected, and delays no publisher |
//!
//! As in a bulk load, a connection does not wait for its client to read while the unsent replies are at most about
//! half as large as their commands, and take less than half of the clients' memory.
//!
//! A complete request is checked once more before it joins a batch. If it has at least 2 KiB, and together with other
//! requests in flight would exceed three quarters of the clients' memory, it gets `TRYAGAIN` instead of waiting. The
//! reply to a write needs no permit: it waits only for earlier replies, for the event loop, and for the client to read.
//!
//! # Names
//!
//! These three describe the input of a connection. None of them alone refuses a write:
//!
//! - `has_client_left`: the kernel reports that the client has closed its side, possibly behind unread bytes.
//! - `is_ending`: the node has noticed that close, or has decided to accept no more input, as at shutdown. Commands
//!   that have already arrived may still be unread.
//! - `has_ended`: the node has read all the input that it will ever read.
//!
//! These three describe what the node does:
//!
//! - `is_abandoned`: the connection is late, and its client has left. Its writes are refused.
//! - `is_gone`: that verdict has been recorded, and is final.
//! - `is_closing`: the node executes no more commands, and closes the connection once the replies so far are sent.

use std::mem;
use std::time::{Duration, Instant};

use super::Driver;
use crate::pauses::LATE_AFTER;
use crate::resp::connection::lateness::Drain;
use crate::resp::connection::permit::Permit;
use crate::resp::connection::{ClientSocket, Phase};
use crate::resp::pipeline::{Sharing, StoreRequest};
use crate::resp::processor::CommandProcessor;
use crate::resp::server_state::drops::DropReason;

/// A socket with this many unread bytes may be full. Linux offers a new connection a window of about 64 KiB.
const WINDOW_BYTES_MIN: usize = 48 << 10;

/// A drain ends after this time at the latest.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// A drain ends once this many additional bytes are unparsed. By default, Linux buffers at most
/// 4 MiB of a socket's unsent data, so a client that delivers more than that must still be sending.
const DRAINED_BYTES_MAX: usize = 5 << 20;

/// The same limit for a drain that begins with an empty socket, after late reads. It is lower, because no further drain
/// starts while [`DRAINED_BYTES_MAX`] bytes are unparsed, and a write among these bytes may need one.
const BYTES_AFTER_READS_MAX: usize = DRAINED_BYTES_MAX - (512 << 10);

impl Driver {
    /// Reads the clock for a round of the event loop.
    pub(in crate::resp) fn begin_round(&mut self) {
        self.now = Instant::now();
        let pause_end = self.port.front.store.last_pause_end(self.now);
        self.recent_pause_end = pause_end.filter(|end| self.now < *end + LATE_AFTER);
    }

    /// Records whether the connection is late. Call this before its socket is read or its commands
    /// continue.
    pub(super) fn note_lateness(&self, socket: &mut ClientSocket) {
        let has_waited =
            *socket.lateness.waits_since.get_or_insert(self.now) + LATE_AFTER <= self.now;
        if !has_waited && self.recent_pause_end.is_none() {
            return;
        }
        socket.lateness.is_late = true;

        // Examine each socket only once per process pause. If it fills up only later, its client is
        // still sending, and so has not disconnected.
        let is_new_pause = self.recent_pause_end > socket.lateness.examined_after;
        socket.lateness.examined_after = socket.lateness.examined_after.max(self.recent_pause_end);
        if (has_waited || is_new_pause) && socket.unread_in_socket() >= WINDOW_BYTES_MIN {
            // Normally no drain runs while memory is scarce. Scarcity itself makes many connections
            // late, and reading ahead on all of them would get clients evicted. That risk is
            // accepted only after a process pause or a blocking command, when clients have probably
            // disconnected.
            let is_blocked = socket.processor().is_some_and(CommandProcessor::is_blocked);
            let drain = socket.lateness.drain.get_or_insert_default();
            drain.ignores_scarcity |= is_new_pause || is_blocked;
            // The pause has used up the time of a running drain.
            drain.limits.take_if(|_| is_new_pause);
        }
    }

    /// Whether `request` waits for a drain. Only writes do, and the first one begins the drain that is needed.
    pub(super) fn holds_for_drain(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        request: &StoreRequest,
    ) -> bool {
        let is_due = |drain: &mut Drain| drain.limits.is_none() && !request.only_reads();
        if let Some(drain) = socket.lateness.drain.take_if(is_due) {
            let unparsed_bytes = socket.unparsed_bytes();
            let bytes = unparsed_bytes + socket.unread_in_socket();
            // One large write explains the full socket. Anything that the client had sent behind it would almost
            // certainly have arrived with its last bytes, so a client with large values is not delayed.
            let is_one_large_write = request.ops.len() == 1
                && request.bytes >= WINDOW_BYTES_MIN
                && bytes == 0
                && !socket.is_within_command();
            // Start no new drain while much input from an earlier one is still unparsed. Otherwise
            // repeated drains during a long wait would use up the memory.
            if !is_one_large_write
                && unparsed_bytes < DRAINED_BYTES_MAX
                && self.may_read_on(socket, drain)
            {
                // A connection that waits for a permit is not read.
                if matches!(socket.permit, Permit::Awaited(_)) {
                    self.end_permit(token, socket);
                }
                let limits = Some((self.now + DRAIN_TIME, bytes + DRAINED_BYTES_MAX));
                socket.lateness.drain = Some(Drain { limits, ..drain });
            }
        }
        socket.lateness.is_draining() && !request.only_reads()
    }

    /// Begins a pending drain if the connection has executed all its input. The bytes that did not fit into the socket
    /// arrive a round trip after the node has made room, so an empty socket does not prove that no delayed write
    /// remains.
    pub(super) fn begin_drain_if_caught_up(&self, socket: &mut ClientSocket) {
        if let Some(Drain { limits: None, .. }) = socket.lateness.drain
            && is_caught_up(socket)
        {
            // No write is known to follow. So scarce memory ends this drain after one read of the socket, and an
            // unauthenticated client gets none.
            let limits = Some((self.now + DRAIN_TIME, BYTES_AFTER_READS_MAX));
            let drain = Drain { limits, ignores_scarcity: false };
            socket.lateness.drain = socket.is_authenticated().then_some(drain);
        }
    }

    /// Ends the connection's drain if it is over.
    pub(super) fn advance_drain(&self, socket: &mut ClientSocket) {
        let Some(drain @ Drain { limits: Some((until, bytes_max)), .. }) = socket.lateness.drain
        else {
            return;
        };
        if until <= self.now
            || socket.unparsed_bytes() >= bytes_max
            || !self.may_read_on(socket, drain)
        {
            socket.lateness.drain = None;
            // If the node itself has stopped reading, it will never see the close.
            let holds_write = socket.request.retry.as_ref().is_some_and(|held| !held.only_reads());
            if socket.input.has_ended && holds_write {
                self.count_as_gone(socket);
            }
        }
    }

    fn may_read_on(&self, socket: &ClientSocket, drain: Drain) -> bool {
        (drain.ignores_scarcity || !self.port.front.memory.is_scarce())
            && !socket.input.has_ended
            && !socket.is_evicted()
            && !socket.has_client_left()
    }

    /// Whether `request` must be refused because it is late and its client has disconnected. Call
    /// this just before the request joins a batch.
    ///
    /// Writes are refused, and so are long-running reads. Only one long command runs at a time, so
    /// those reads would delay the long commands of connected clients.
    pub(super) fn refuses_as_late(
        &self,
        socket: &mut ClientSocket,
        request: &StoreRequest,
    ) -> bool {
        if !socket.lateness.is_late {
            return false;
        }
        if !socket.is_abandoned() {
            // The client is still connected, so its later commands are not late either. The
            // exception is a pending drain, because unread input may still hide a disconnection.
            socket.lateness.is_late = socket.lateness.drain.is_some();
            socket.lateness.waits_since = Some(self.now);
            return false;
        }

        let is_refused = !request.only_reads() || request.sharing == Sharing::SlowSlot;
        if is_refused {
            self.count_as_gone(socket);
        }
        is_refused
    }

    fn count_as_gone(&self, socket: &mut ClientSocket) {
        if let Phase::Active(processor) = &mut socket.phase {
            processor.state.socket.is_abandoned = true;
        }
        if !mem::replace(&mut socket.lateness.is_gone, true) {
            let why =
                "it disconnected while its commands were waiting, so its writes are not executed";
            self.port.front.stats.drops.record(DropReason::Lost, &socket.addr, why);
        }
    }
}

/// Records that the connection is waiting for input, which may also end its lateness.
pub(super) fn on_waiting_for_input(socket: &mut ClientSocket) {
    socket.lateness.waits_since = None;
    clear_lateness_if_caught_up(socket);
}

/// Ends the connection's lateness if no delayed command remains, and none can be hidden behind a full socket.
///
/// Call this before replies are written. A client can send its next command as soon as it has a reply, and after the
/// write that new command would be indistinguishable from input that has waited.
pub(super) fn clear_lateness_if_caught_up(socket: &mut ClientSocket) {
    if socket.lateness.is_late && socket.lateness.drain.is_none() && is_caught_up(socket) {
        socket.lateness.is_late = false;
        socket.lateness.waits_since = None;
    }
}

/// Whether the connection has no unfinished command, and no unread or partial input.
fn is_caught_up(socket: &ClientSocket) -> bool {
    socket.processor().is_none_or(CommandProcessor::has_finished_all_commands)
        && !socket.is_within_command()
        && socket.unparsed_bytes() == 0
        && socket.unread_in_socket() == 0
}

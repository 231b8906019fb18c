//! Serves a connection while client memory is scarce: the connection waits for [permits](super::permits), and its
//! client is evicted if that does not keep the limit.

use std::io;
use std::time::Duration;

use oarlock_keyspace::Answer;

use super::permits::{Claim, LARGE_BYTES_MIN};
use super::{Disposition, Driver, LINGER_MAX, READ_BYTES};
use crate::resp::connection::permit::{Permit, Purpose};
use crate::resp::connection::{ClientSocket, EvictionStep, unread_bytes};
use crate::resp::processor::{CommandProcessor, expected_write_bytes, would_await_eviction};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::drops::DropReason;

/// How often in a row errors are written to an evicted client, before it yields to others.
const ERROR_WRITES_MAX: usize = 256;

/// A deadline this far ahead is due in the event loop's next round.
const NEXT_ROUND: Duration = Duration::from_nanos(1);

/// While memory is scarce, input of at least this size needs a permit.
const LONG_INPUT_BYTES_MIN: usize = 16 << 10;

/// The factors by which a permit's reservation exceeds the size of the input, for a large argument
/// and for a pipeline. Both kinds of input are copied, and the short commands of a pipeline also
/// grow when they are parsed.
const ARGUMENT_GROWTH: usize = 4;
const PIPELINE_GROWTH: usize = 8;

impl Driver {
    /// Whether the connection may read now. Otherwise it waits for a permit.
    pub(super) fn may_read(&mut self, token: u64, socket: &mut ClientSocket) -> bool {
        let is_exempt = socket.permit != Permit::None
            || socket.has_replies()
            || socket.is_evicted()
            || socket.lateness.is_draining();
        if is_exempt || !self.port.front.memory.is_scarce() {
            return true;
        }
        let Ok(len @ LONG_INPUT_BYTES_MIN..) = usize::try_from(unread_bytes(&socket.stream)) else {
            return true;
        };

        let bytes = PIPELINE_GROWTH * len.min(READ_BYTES);
        let is_granted = self.try_permit(token, socket, Purpose::Pipeline, bytes);
        if !is_granted {
            self.await_permit(token, socket, Purpose::Pipeline, bytes);
        }
        is_granted
    }

    /// Whether the connection may keep the store's `answers`, whose size is `bytes`. Large results
    /// need a memory permit. If none is available, the results of a read are discarded, and the
    /// read is repeated once the permit is granted. The results of a write are always kept.
    pub(super) fn may_keep_answers(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        answers: &[Answer],
        bytes: usize,
    ) -> bool {
        let is_awaited = socket.permit == Permit::Granted(Purpose::Answers);
        if is_awaited && answers.first().is_some_and(Answer::is_postponed) {
            // The answers that the permit is for are still to come.
        } else if bytes < LARGE_BYTES_MIN || socket.is_evicted() {
            self.end_permit(token, socket);
        } else if is_awaited {
            socket.permit = Permit::Granted(Purpose::Replies);
        } else if !self.try_permit(token, socket, Purpose::Replies, bytes)
            && socket.request.only_reads
        {
            self.await_permit(token, socket, Purpose::Answers, bytes);
            return false;
        }
        true
    }

    /// Lets a connection go on that has waited for a permit.
    pub(in crate::resp) fn on_permit(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        let Permit::Awaited(purpose) = socket.permit else { return Ok(Disposition::Keep) };
        socket.permit = Permit::Granted(purpose);
        if purpose == Purpose::Pipeline && !socket.input.has_ended {
            self.read(token, socket)?;
        }
        self.make_progress(token, socket)
    }

    /// Frees memory of the client that holds the most.
    pub(in crate::resp) fn on_eviction(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> Disposition {
        self.end_permit(token, socket);
        let FrontEnd { stats, memory, .. } = &*self.port.front;
        if !socket.is_evicted() {
            let why = format_args!(
                "the clients' {} bytes of memory are used up, and it holds the most, {} bytes; \
                 its remaining commands get errors",
                memory.bytes_max(),
                socket.registered.memory.bytes(),
            );
            stats.drops.record(DropReason::Memory, &socket.addr, why);
        }

        // A reply can be replaced by an error, but a pushed message cannot.
        if socket.is_subscriber() || socket.takes_pushes() || socket.shared_bytes() > 0 {
            return Disposition::Close;
        }
        let step = socket.evict(self.now);
        log::debug!(target: "CLNT", "evicting the client {}: {step:?}", socket.addr);
        // Write nothing before the event loop's next round. Another eviction step may follow in
        // this round, and it can discard only replies of which no byte has been sent.
        socket.deadline = Some(self.now + NEXT_ROUND);
        if step == EvictionStep::MustClose { Disposition::Close } else { Disposition::Keep }
    }

    /// Sends an evicted client the errors that it is owed, and then closes its connection.
    pub(super) fn serve_evicted(&self, socket: &mut ClientSocket) -> io::Result<Disposition> {
        socket.end_wait_if_over(self.now);
        let has_backlog = socket.count_backlog(self.now);
        if socket.processor().is_some_and(CommandProcessor::withholds_output) {
            socket.deadline = has_backlog.then(|| self.now + NEXT_ROUND);
            return Ok(Disposition::Keep);
        }

        for _ in 0..ERROR_WRITES_MAX {
            socket.write(&self.port.front, self.now)?;
            if !socket.push_errors(self.now) {
                break;
            }
        }
        socket.start_write_timeout(&self.port.front, self.now);

        socket.deadline = has_backlog.then(|| self.now + NEXT_ROUND);
        if !has_backlog && !socket.has_replies() && !socket.is_waiting_for_store() {
            socket.deadline = socket.eviction_ends_at(self.now);
            if socket.deadline.is_some_and(|at| at <= self.now) {
                socket.linger(self.now, LINGER_MAX)?;
            }
        }
        Ok(Disposition::Keep)
    }

    /// Adjusts the memory permit of a connection that is waiting for input. If a large write or
    /// argument is arriving, the connection keeps or requests a permit for it. Otherwise it
    /// releases its permit.
    pub(super) fn await_input(&mut self, token: u64, socket: &mut ClientSocket) {
        match (socket.permit, large_input_of(socket, &self.port.front)) {
            (Permit::Awaited(_), _) => {}
            (permit, Some((purpose, len))) => {
                let bytes = ARGUMENT_GROWTH * len;
                if permit == Permit::Granted(purpose) {
                    self.permits.resize(token, bytes);
                } else if !self.try_permit(token, socket, purpose, bytes) {
                    self.await_permit(token, socket, purpose, bytes);
                }
            }
            _ => self.end_permit(token, socket),
        }
    }

    /// Adjusts the memory permit of a connection whose command is waiting. If that command is a
    /// large write that waits for key eviction, the permit is parked, so its memory stays reserved.
    /// Otherwise the permit is released.
    pub(super) fn park_or_end_permit(&mut self, token: u64, socket: &mut ClientSocket) {
        let waiting_bytes = socket.processor().and_then(CommandProcessor::bytes_awaiting_eviction);
        match (socket.permit, waiting_bytes) {
            (Permit::Parked, _) => {}
            (_, Some(len @ LARGE_BYTES_MIN..)) => {
                self.end_permit(token, socket);
                self.permits.park(token, ARGUMENT_GROWTH * len);
                socket.permit = Permit::Parked;
            }
            (Permit::Granted(_), _) => self.end_permit(token, socket),
            _ => {}
        }
    }

    /// Makes a parked permit an ordinary one, once its write waits no longer.
    pub(super) fn unpark_permit(&mut self, token: u64, socket: &mut ClientSocket) {
        if socket.permit == Permit::Parked
            && socket.processor().and_then(CommandProcessor::bytes_awaiting_eviction).is_none()
        {
            self.permits.unpark(token, self.now);
            socket.permit = Permit::Granted(Purpose::Write);
        }
    }

    /// Replaces the connection's permit. Returns false if it would have to wait for the new one.
    fn try_permit(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        purpose: Purpose,
        bytes: usize,
    ) -> bool {
        self.end_permit(token, socket);
        let is_granted = self.permits.try_grant(Claim { token, purpose, bytes }, self.now);
        if is_granted {
            socket.permit = Permit::Granted(purpose);
        }
        is_granted
    }

    fn await_permit(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
        purpose: Purpose,
        bytes: usize,
    ) {
        socket.permit = Permit::Awaited(purpose);
        self.permits.wait(Claim { token, purpose, bytes });
    }

    /// Ends the connection's permit, or its wait for one.
    pub(in crate::resp) fn end_permit(&mut self, token: u64, socket: &mut ClientSocket) {
        if std::mem::replace(&mut socket.permit, Permit::None) != Permit::None {
            self.permits.end(token, self.now);
        }
    }
}

/// The purpose of the permit that the arriving input needs, and the expected length of that input.
fn large_input_of(socket: &ClientSocket, front: &FrontEnd) -> Option<(Purpose, usize)> {
    let CommandProcessor { state, parser, .. } = socket.processor()?;
    if let Some(len) = expected_write_bytes(state, parser, LARGE_BYTES_MIN)
        && (socket.permit == Permit::Granted(Purpose::Write)
            || would_await_eviction(front, state, parser))
    {
        return Some((Purpose::Write, len));
    }
    let (at, len) = parser.awaited_argument()?;
    (len >= LARGE_BYTES_MIN).then_some((Purpose::Argument(at), len))
}

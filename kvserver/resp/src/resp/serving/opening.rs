//! Opens a connection: detects TLS, performs the handshake, detects the protocol, and applies the limit on clients.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{
    Disposition, Driver, HandshakeTime, LINGER_MAX, LOGIN_TIMEOUT, TOO_MANY_CLIENTS, late_writes,
};
use crate::resp::connection::plaintext::PlaintextRefusal;
use crate::resp::connection::{ClientSocket, Phase, SILENCE_MAX, is_transient};
use crate::resp::event_queue::ClientHandle;
use crate::resp::processor::CommandProcessor;
use crate::resp::server_state::clients::ClientTls;
use crate::resp::server_state::drops::DropReason;

/// How long a connection beyond the limit on clients may take to send its first byte.
const DETECTING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the TLS handshake may take, and how many bytes the client may send in it.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKE_BYTES_MAX: u64 = 64 << 10;

/// In one round, an event loop works on handshakes for about this long. The poller reports the others
/// again.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_millis(2);

/// The type of a handshake's record and the major version, with which every TLS client begins.
const TLS_BEGINNING: [u8; 2] = [0x16, 3];

/// A TLS library reports this as a "wrong version number", its usual error for a plaintext server.
const NO_TLS: &str = "-ERR this address does not speak TLS\r\n";

impl Driver {
    /// Sets the deadline for a connection whose protocol is not known yet.
    pub(in crate::resp) fn set_opening_deadline(&self, socket: &mut ClientSocket) {
        socket.deadline = Some(match socket.phase {
            Phase::Detecting { is_over_limit: true } => self.now + DETECTING_TIMEOUT,
            _ if socket.owes_handshake() => self.now + HANDSHAKE_TIMEOUT,
            _ => socket.arrival.at + LOGIN_TIMEOUT,
        });
    }

    /// Handles the deadline of a connection that has not told its protocol.
    pub(super) fn on_opening_deadline(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        if socket.owes_handshake() {
            let why = "it has not completed the TLS handshake in time";
            self.port.front.stats.drops.record(DropReason::Tls, &socket.addr, why);
            return Ok(Disposition::Close);
        }
        // A connection that has sent nothing is taken for a Redis client.
        self.admit_client(token, socket)?;
        self.make_progress(token, socket)
    }

    /// Looks at the connection's first bytes, and begins to serve it if it is a Redis client.
    pub(super) fn detect_protocol(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        let Phase::Detecting { is_over_limit } = socket.phase else { return Ok(Disposition::Keep) };
        if socket.tls.is_some() {
            return self.detect_within_tls(token, socket);
        }

        let mut bytes = [0; TLS_BEGINNING.len()];
        let first = match socket.stream.peek(&mut bytes) {
            Ok(len) => &bytes[..len],
            Err(error) if is_transient(&error) => return Ok(Disposition::Keep),
            Err(error) => return Err(error),
        };

        // The client has closed its side without a command. If it is over the limit, it is still
        // told so.
        if first.is_empty() && (!is_over_limit || socket.owes_handshake()) {
            return Ok(Disposition::Close);
        }
        if !first.is_empty() && TLS_BEGINNING.starts_with(first) {
            return self.begin_tls(token, socket);
        }
        if socket.owes_handshake() {
            let why = "it does not use TLS, which is required";
            self.port.front.stats.drops.record(DropReason::Tls, &socket.addr, why);
            socket.phase = Phase::Refusing(Box::new(PlaintextRefusal::new()));
            socket.deadline = Some(self.now + SILENCE_MAX);
            return self.refuse_plaintext(socket);
        }
        if self.is_other_protocol(socket, first) {
            return Ok(Disposition::OtherProtocol);
        }

        self.admit_client(token, socket)?;
        if matches!(socket.phase, Phase::Active(_)) {
            self.read(token, socket)?;
        }
        self.make_progress(token, socket)
    }

    /// Answers what a client has sent in plaintext to an address for TLS.
    pub(super) fn refuse_plaintext(
        &mut self,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        let len = socket.read(&mut self.read_buffer)?.unwrap_or(0);
        let Phase::Refusing(refusal) = &mut socket.phase else { return Ok(Disposition::Keep) };
        let mut errors = Vec::new();
        let goes_on = refusal.answer(&self.read_buffer[..len], &mut errors);

        socket.push_reply(&errors);
        socket.write(&self.port.front, self.now)?;
        if socket.input.has_ended || socket.has_replies() {
            return Ok(Disposition::Close);
        }
        if !goes_on {
            socket.linger(self.now, SILENCE_MAX)?;
        }
        Ok(Disposition::Keep)
    }

    fn is_other_protocol(&self, socket: &ClientSocket, first: &[u8]) -> bool {
        let is_offered = socket.arrival.address_kind.offers_other_protocol();
        let other = self.port.other.as_ref().filter(|_| is_offered);
        other.is_some_and(|other| first.first() == Some(&other.first_byte))
    }

    fn begin_tls(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<Disposition> {
        let Some(tls) = &self.port.tls else {
            let why = "it uses TLS, but this node has no certificate (--tls-cert)";
            return self.turn_away(socket, NO_TLS, why);
        };
        let has_deadline = socket.owes_handshake();
        socket.begin_tls(tls.acceptor.begin()?, Arc::clone(&self.port.front.memory))?;
        if !has_deadline {
            self.set_opening_deadline(socket);
        }
        self.detect_within_tls(token, socket)
    }

    /// Takes the next step of the handshake, or else looks at the first plaintext.
    fn detect_within_tls(
        &mut self,
        token: u64,
        socket: &mut ClientSocket,
    ) -> io::Result<Disposition> {
        // Commands can arrive together with the client's last handshake message, and then share its
        // wait for a round that has time for handshakes.
        self.note_lateness(socket);
        let was_handshaking = socket.owes_handshake();
        if self.handshake_time.round != self.now {
            self.handshake_time = HandshakeTime { round: self.now, spent: Duration::ZERO };
        }
        if was_handshaking && self.handshake_time.spent >= HANDSHAKE_TIME_MAX {
            return Ok(Disposition::Keep);
        }

        let began = Instant::now();
        let len = socket.read(&mut self.read_buffer)?.unwrap_or(0);
        let clear = socket.decrypt(&self.read_buffer[..len], &mut self.clear_buffer);
        self.handshake_time.spent += began.elapsed();
        let clear = match clear {
            Ok(clear) => clear.to_vec(),
            Err(why) => return self.turn_away(socket, "", why),
        };
        // The socket does not know of the input in `clear` yet, and that input may have waited.
        if clear.is_empty() {
            late_writes::clear_lateness_if_caught_up(socket);
        }
        socket.write(&self.port.front, self.now)?;

        let received = socket.tls.as_ref().map_or(0, |tls| tls.received_bytes());
        if socket.owes_handshake() && received > HANDSHAKE_BYTES_MAX {
            return self.turn_away(socket, "", "its TLS handshake is longer than 64 KiB");
        }
        if was_handshaking && !socket.owes_handshake() {
            self.set_opening_deadline(socket);
        }
        if clear.is_empty() {
            late_writes::on_waiting_for_input(socket);
            return Ok(if socket.input.has_ended { Disposition::Close } else { Disposition::Keep });
        }

        if self.is_other_protocol(socket, &clear)
            && let Some(tls) = &mut socket.tls
        {
            tls.unread = clear;
            return Ok(Disposition::OtherProtocol);
        }
        self.admit_client(token, socket)?;
        socket.feed(&clear, &self.port.front, self.now);
        self.make_progress(token, socket)
    }

    /// Ends a connection with which TLS does not come about. It gets `reply`, or the session's alert.
    fn turn_away(
        &self,
        socket: &mut ClientSocket,
        reply: &str,
        why: impl Display,
    ) -> io::Result<Disposition> {
        self.port.front.stats.drops.record(DropReason::Tls, &socket.addr, why);
        socket.push_reply(reply.as_bytes());
        socket.write(&self.port.front, self.now)?;
        socket.linger(self.now, SILENCE_MAX)?;
        Ok(Disposition::Keep)
    }

    /// Begins to serve a Redis client. If there are too many clients, sends an error and lingers instead.
    fn admit_client(&mut self, token: u64, socket: &mut ClientSocket) -> io::Result<()> {
        let front = &self.port.front;
        socket.stream.enable_nodelay()?;
        let addrs = (socket.stream.peer_addr()?, socket.stream.local_addr()?);
        let handle = ClientHandle { events: Arc::clone(&self.batches.events), token };

        let Some(client) = front.add_client(Some(addrs), Some(handle)) else {
            front.record_rejected(&socket.addr);
            socket.push_reply(TOO_MANY_CLIENTS);
            socket.write(front, self.now)?;
            return socket.linger(self.now, LINGER_MAX);
        };
        client.address_kind.get_or_init(|| socket.arrival.address_kind);
        if let Some(tls) = &socket.tls {
            client.tls.get_or_init(|| ClientTls { certificate_name: tls.certificate_name() });
        }

        front.stats.connections.fetch_add(1, Ordering::Relaxed);
        let processor = CommandProcessor::new(Arc::clone(front), client);
        let login_deadline = socket.arrival.at + LOGIN_TIMEOUT;
        socket.arrival.login_deadline =
            (!processor.state.is_authenticated()).then_some(login_deadline);
        socket.deadline = None;
        socket.phase = Phase::Active(Box::new(processor));
        Ok(())
    }
}

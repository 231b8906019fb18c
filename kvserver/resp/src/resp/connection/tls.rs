//! The TLS layer of one connection.
//!
//! Each read is decrypted completely, so that no plaintext stays buffered where the poller cannot
//! see it. Replies are encrypted one record at a time, and only after the socket has accepted the
//! previous record. This has two benefits: all later replies can still be discarded, and the end of
//! each reply can be mapped to an offset in the bytes that TCP acknowledges.

use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::sync::Arc;

use oarlock_rpc::tcp::{Stream, TlsError, TlsSession};

use super::replies::Replies;
use crate::resp::server_state::account::MemoryAccount;
use crate::resp::stream::ClientStream;

/// The memory of an idle session: its state, its keys and its smallest buffer.
pub(in crate::resp) const SESSION_BYTES: usize = 8 << 10;

/// The most plaintext in one record.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// A record begins with its type, the version, and the length of the rest in two bytes.
const HEADER_BYTES: usize = 5;

pub(in crate::resp) struct Tls {
    session: Box<dyn TlsSession>,
    records: RecordBounds,
    /// How many bytes have been received in all.
    received_bytes: u64,
    /// `received_bytes` when the processor last got plaintext.
    fed_through: u64,
    /// The received bytes before this offset belong to a rejected pipeline.
    rejected_through: u64,
    /// The plaintext length, in bytes, of the record that the socket has not yet accepted
    /// completely.
    sealed_bytes: usize,
    /// The plaintext already read from a connection that is handed over to the other protocol.
    pub(in crate::resp) unread: Vec<u8>,
    _charge: SessionCharge,
}

/// Charges [`SESSION_BYTES`] to the memory account of all clients while it exists. The charge is
/// not attributed to the connection, so that this fixed cost never causes an idle client to be
/// evicted.
struct SessionCharge(Arc<MemoryAccount>);

impl Drop for SessionCharge {
    fn drop(&mut self) {
        self.0.connections.replace(SESSION_BYTES, 0);
    }
}

/// Tracks the boundaries of received TLS records, which the session does not expose.
#[derive(Default)]
struct RecordBounds {
    header: [u8; HEADER_BYTES],
    header_len: usize,
    /// The length of the last record that has begun.
    len: usize,
    missing: usize,
}

impl RecordBounds {
    fn pass(&mut self, mut bytes: &[u8]) {
        while let [first, rest @ ..] = bytes {
            if self.missing > 0 {
                let passed = self.missing.min(bytes.len());
                self.missing -= passed;
                bytes = &bytes[passed..];
                continue;
            }

            self.header[self.header_len] = *first;
            self.header_len = (self.header_len + 1) % HEADER_BYTES;
            bytes = rest;
            if self.header_len == 0 {
                self.len = u16::from_be_bytes([self.header[3], self.header[4]]).into();
                self.missing = self.len;
            }
        }
    }

    fn is_within_record(&self) -> bool {
        self.header_len > 0 || self.missing > 0
    }
}

impl Tls {
    /// Whether a part of a record has been received, whose plaintext is still to come.
    pub(super) fn is_within_record(&self) -> bool {
        self.records.is_within_record()
    }

    pub(super) fn new(session: Box<dyn TlsSession>, account: Arc<MemoryAccount>) -> Self {
        account.connections.replace(0, SESSION_BYTES);
        Self {
            session,
            records: RecordBounds::default(),
            received_bytes: 0,
            fed_through: 0,
            rejected_through: 0,
            sealed_bytes: 0,
            unread: Vec::new(),
            _charge: SessionCharge(account),
        }
    }

    /// Appends the plaintext of `received` to `clear`. Returns whether the client sends no more.
    pub(super) fn open(&mut self, received: &[u8], clear: &mut Vec<u8>) -> Result<bool, TlsError> {
        self.received_bytes += received.len() as u64;
        self.records.pass(received);
        self.session.open(received, clear)?;
        Ok(self.session.has_ended())
    }

    /// Sends the TLS close notification, as far as `stream` accepts it without blocking. Returns
    /// the number of bytes sent.
    pub(super) fn end(mut self, mut stream: &ClientStream) -> u64 {
        self.session.end();
        let mut sent = 0;
        while self.has_unsent() {
            match self.session.send(&mut stream) {
                Ok(len @ 1..) => sent += len as u64,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                _ => break,
            }
        }
        sent
    }

    /// The connection for the other protocol.
    pub(in crate::resp) fn into_stream(self, socket: TcpStream) -> Stream {
        Stream::resume_tls(socket, self.session, self.unread)
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.session.is_handshaking()
    }

    pub(in crate::resp) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    pub(in crate::resp) fn certificate_name(&self) -> Option<String> {
        self.session.certificate_name()
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.session.has_unsent()
    }

    pub(super) fn sealed_bytes(&self) -> usize {
        self.sealed_bytes
    }

    /// The memory used in addition to [`SESSION_BYTES`]. The session keeps the buffer for a record
    /// until its next read.
    pub(super) fn kept_bytes(&self) -> usize {
        let input =
            if self.is_handshaking() { self.received_bytes as usize } else { self.records.len };
        input + self.sealed_bytes
    }

    /// Records that the pipeline that is being rejected also covers input that is not decrypted
    /// yet: the `unread` bytes in the socket, and a partly received record. The rejection is
    /// tracked in encrypted bytes here, because the plaintext length is not known yet.
    pub(super) fn reject_input(&mut self, unread: u64) {
        let pending = unread.max(self.records.is_within_record().into());
        self.rejected_through = if pending > 0 { self.received_bytes + pending } else { 0 };
    }

    /// Records that the processor receives all plaintext decrypted so far. Returns whether that
    /// plaintext belongs to a rejected pipeline.
    pub(super) fn feed(&mut self) -> bool {
        std::mem::replace(&mut self.fed_through, self.received_bytes) < self.rejected_through
    }

    /// Performs one write. Returns the number of bytes that the socket accepted, and the plaintext
    /// length of the record that this write completed, if any.
    pub(super) fn write(
        &mut self,
        stream: &mut dyn io::Write,
        out: &mut Replies,
    ) -> io::Result<(usize, usize)> {
        if !self.has_unsent() {
            let unsent = out.unsent();
            self.sealed_bytes = unsent.len().min(RECORD_BYTES_MAX);
            self.session.seal(&unsent[..self.sealed_bytes])?;
            out.consume(self.sealed_bytes);
        }

        let sent = self.session.send(stream)?;
        let replies = if self.has_unsent() { 0 } else { std::mem::take(&mut self.sealed_bytes) };
        Ok((sent, replies))
    }
}

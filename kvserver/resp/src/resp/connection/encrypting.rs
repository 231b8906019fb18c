//! Starts and ends TLS on a connection, and decrypts its input.

use std::io;
use std::sync::Arc;

use oarlock_rpc::tcp::{TlsError, TlsSession};

use super::tls::Tls;
use super::{ClientSocket, Phase};
use crate::resp::server_state::account::MemoryAccount;

impl ClientSocket {
    /// From now on the connection's bytes pass through `session`.
    pub(in crate::resp) fn begin_tls(
        &mut self,
        session: Box<dyn TlsSession>,
        account: Arc<MemoryAccount>,
    ) -> io::Result<()> {
        self.unconfirmed.is_encrypted = true;
        self.tls = Some(Box::new(Tls::new(session, account)));
        self.stream.enable_nodelay()
    }

    /// Whether the connection has begun a handshake or must make one, and has not completed it.
    pub(in crate::resp) fn owes_handshake(&self) -> bool {
        let is_required = self.arrival.address_kind.requires_tls();
        matches!(self.phase, Phase::Detecting { .. })
            && self.tls.as_ref().map_or(is_required, |tls| tls.is_handshaking())
    }

    /// Returns the plaintext of `received`. Without TLS that is `received` itself; with TLS it is
    /// decrypted into `buffer`.
    pub(in crate::resp) fn decrypt<'a>(
        &mut self,
        received: &'a [u8],
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], TlsError> {
        let Some(tls) = &mut self.tls else { return Ok(received) };
        buffer.clear();
        self.input.has_ended |= tls.open(received, buffer)?;
        Ok(buffer)
    }

    /// Ends TLS, and notifies the client if the socket accepts that without blocking.
    ///
    /// If replies are unsent, neither they nor the notification are sent, so the client sees a
    /// truncated connection.
    pub(in crate::resp) fn end_tls(&mut self) {
        let is_whole = self.out.is_empty();
        if let Some(tls) = self.tls.take().filter(|tls| is_whole && tls.sealed_bytes() == 0) {
            self.wire_bytes += tls.end(&self.stream);
        }
    }
}

//! The plaintext of an HTTPS connection. All I/O goes through the socket, and so keeps its deadline.

use std::io::{self, Read, Write};

use oarlock_rpc::tcp::TlsSession;

use super::connections::TimedSocket;

/// The most bytes that one read takes from the socket.
const READ_BYTES: usize = 4 << 10;

pub(super) struct Encrypted<'a> {
    socket: &'a mut TimedSocket,
    session: Box<dyn TlsSession>,
    /// The plaintext that has not been read yet.
    clear: Vec<u8>,
}

impl<'a> Encrypted<'a> {
    /// Completes the handshake of `session`.
    pub(super) fn accept(
        socket: &'a mut TimedSocket,
        session: Box<dyn TlsSession>,
    ) -> io::Result<Self> {
        let mut stream = Self { socket, session, clear: Vec::new() };
        while stream.session.is_handshaking() {
            if !stream.receive()? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(stream)
    }

    /// The common name in the client's certificate, if it has shown one.
    pub(super) fn certificate_name(&self) -> Option<String> {
        self.session.certificate_name()
    }

    /// Ends the TLS session, so that the client knows that the response is complete.
    pub(super) fn end(mut self) -> io::Result<()> {
        self.session.end();
        self.flush()
    }

    /// Reads from the socket once, and sends any TLS messages that result. Returns `false` if the client has closed its
    /// side.
    fn receive(&mut self) -> io::Result<bool> {
        let mut received = [0; READ_BYTES];
        let len = self.socket.read(&mut received)?;
        let opened = self.session.open(&received[..len], &mut self.clear);
        self.flush()?;
        opened?;
        Ok(len > 0)
    }
}

impl Read for Encrypted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.clear.is_empty() && !self.session.has_ended() && self.receive()? {}
        let len = self.clear.as_slice().read(buffer)?;
        self.clear.drain(..len);
        Ok(len)
    }
}

impl Write for Encrypted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.seal(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.session.has_unsent() {
            self.session.send(self.socket)?;
        }
        Ok(())
    }
}

//! A connection's bytes, plain or through TLS, for one thread at a time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use crate::tcp::encryption::Keys;
use crate::tcp::encryption::halves::{self, Opener, Sealer};
use crate::tcp::encryption::session::{SessionReader, TlsSession};

/// The most plaintext that one write encrypts.
const WRITE_LEN_MAX: usize = 64 << 10;

/// The start of the error that a node with too many connections sends. It is sent in plaintext, even to a TLS client.
const FULL: &str = "-ERR max number of clients";

/// A TCP connection, with or without TLS.
///
/// Reads and writes block if the socket is in blocking mode. If the socket is non-blocking or has a write timeout, a
/// TLS write may succeed although some encrypted bytes are still unsent. Call [`flush`](Write::flush) to send them.
pub struct Stream {
    socket: TcpStream,
    tls: Option<SessionReader>,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self { socket, tls: None }
    }
}

impl Stream {
    /// Performs the client's handshake of `session` on a blocking `socket`. An error that a retry cannot fix
    /// [wraps](super::TlsError::within) a `TlsError`.
    pub fn connect_tls(
        socket: TcpStream,
        session: Box<dyn TlsSession>,
        deadline: Instant,
    ) -> io::Result<Self> {
        let mut stream = Self::resume_tls(socket, session, Vec::new());
        stream.flush()?;
        DeadlineReader(&stream.socket, deadline).check_not_full()?;

        while let Some(tls) = &mut stream.tls
            && tls.session.lock().is_handshaking()
        {
            let received = tls.receive(&mut DeadlineReader(&stream.socket, deadline));
            // Flush even if `receive` has failed. That sends the TLS alert, so that the server can log why the
            // handshake failed.
            let flushed = stream.flush();
            if received? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            flushed?;
        }
        stream.socket.set_read_timeout(None)?;
        Ok(stream)
    }

    /// Wraps a TLS `session` whose handshake is complete. `unread` is plaintext that the session has already decrypted,
    /// and is returned by the first reads.
    pub fn resume_tls(socket: TcpStream, session: Box<dyn TlsSession>, unread: Vec<u8>) -> Self {
        Self { socket, tls: Some(SessionReader::new(session, unread)) }
    }

    /// The socket, for its options. Reading or writing it would bypass TLS.
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Whether a read would return bytes although the socket is not readable.
    pub fn has_unread(&self) -> bool {
        self.tls.as_ref().is_some_and(SessionReader::has_unread)
    }

    pub(crate) fn certificate_name(&self) -> Option<String> {
        self.tls.as_ref()?.session.lock().certificate_name()
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// A reader that fails after `deadline`. It leaves a time-out on the socket.
    pub(crate) fn until(&mut self, deadline: Instant) -> Until<'_> {
        Until { stream: self, deadline }
    }

    /// Splits the stream into its socket, an encryptor for the sending thread, and a decryptor for the receiving
    /// thread. They use the TLS session if there is one, and otherwise `keys`, which come from a handshake with the
    /// cluster's secret. With neither, the connection is unencrypted.
    pub(crate) fn split(self, keys: Option<Keys>) -> Parts {
        let halves = self.tls.map(halves::from_session).or(keys.map(Keys::split));
        let (sealer, opener) = halves.unzip();
        Parts { socket: self.socket, sealer, opener }
    }
}

/// A connection whose handshake is complete, ready for a reading and a writing thread.
pub(crate) struct Parts {
    pub(crate) socket: TcpStream,
    pub(crate) sealer: Option<Sealer>,
    pub(crate) opener: Option<Opener>,
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => tls.read(&mut self.socket, into),
            None => self.socket.read(into),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        let Some(tls) = &self.tls else { return self.socket.write(bytes) };

        let len = bytes.len().min(WRITE_LEN_MAX);
        tls.session.lock().seal(&bytes[..len])?;
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(len),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &self.tls else { return Ok(()) };
        // No other thread has the session before the stream is split.
        let mut session = tls.session.lock();
        while session.has_unsent() {
            match session.send(&mut self.socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// A stream whose reads fail after a deadline.
pub(crate) struct Until<'a> {
    pub(crate) stream: &'a mut Stream,
    deadline: Instant,
}

impl Read for Until<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut source = DeadlineReader(&self.stream.socket, self.deadline);
        match &mut self.stream.tls {
            Some(tls) => tls.read(&mut source, into),
            None => source.read(into),
        }
    }
}

/// A socket whose reads fail after a deadline.
struct DeadlineReader<'a>(&'a TcpStream, Instant);

impl DeadlineReader<'_> {
    fn wait(&self, read: impl FnOnce(&TcpStream) -> io::Result<usize>) -> io::Result<usize> {
        let left = self.1.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        self.0.set_read_timeout(Some(left))?;
        read(self.0).map_err(|e| match e.kind() {
            // Some systems report a read time-out as `WouldBlock`.
            ErrorKind::WouldBlock => ErrorKind::TimedOut.into(),
            _ => e,
        })
    }

    /// Waits for the server's first bytes, and fails if they are the error that it has too many clients. The server
    /// sends that error in plaintext. Without this check, the TLS handshake would fail with the misleading message that
    /// the server does not support TLS.
    fn check_not_full(&self) -> io::Result<()> {
        let mut first = [0; FULL.len()];
        self.wait(|socket| socket.peek(&mut first))?;
        if first == FULL.as_bytes() {
            let why = "the server has as many clients as it takes (maxclients)";
            return Err(io::Error::new(ErrorKind::ConnectionRefused, why));
        }
        Ok(())
    }
}

impl Read for DeadlineReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.wait(|mut socket| socket.read(bytes))
    }
}

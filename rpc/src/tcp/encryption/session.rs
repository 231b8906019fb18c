//! The TLS interface that connections use, and the sending and receiving halves of a session.
//!
//! Nothing here depends on a TLS library, so the code that serves connections is the same in a build without the
//! feature `tls`. Such a build simply cannot create a session.

use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;

use parking_lot::Mutex;

/// The most bytes that one read takes from a socket.
const READ_LEN: usize = 16 << 10;

/// One side of a TLS connection. It never blocks, and does no I/O except in [`send`](Self::send).
pub trait TlsSession: Send {
    /// Processes received bytes, and appends the plaintext of all complete records to `clear`. The session therefore
    /// never buffers plaintext.
    ///
    /// After an error the session is over, and may have an alert to [`send`](Self::send).
    fn open(&mut self, received: &[u8], clear: &mut Vec<u8>) -> Result<(), TlsError>;

    /// Encrypts all of `clear`, and queues the records.
    fn seal(&mut self, clear: &[u8]) -> io::Result<()>;

    /// Writes queued records to `socket` once, and returns the number of bytes.
    fn send(&mut self, socket: &mut dyn Write) -> io::Result<usize>;

    /// Whether records are queued.
    fn has_unsent(&self) -> bool;

    /// Whether the handshake is still under way.
    fn is_handshaking(&self) -> bool;

    /// Whether the other side has sent `close_notify`, so that no more data follows.
    fn has_ended(&self) -> bool;

    /// Queues `close_notify`, which tells the other side that no more data follows.
    fn end(&mut self);

    /// The common name in the other side's certificate, once that is verified.
    fn certificate_name(&self) -> Option<String>;
}

/// Begins the client's side of TLS connections.
pub trait TlsConnector: fmt::Debug + Send + Sync {
    /// A session with the server at `address`, whose certificate must name the host in it.
    fn begin(&self, address: &str) -> Result<Box<dyn TlsSession>, TlsError>;
}

/// Begins the server's side of TLS connections.
pub trait TlsAcceptor: Send + Sync {
    /// A session with a new client.
    fn begin(&self) -> Result<Box<dyn TlsSession>, TlsError>;
}

/// Why TLS cannot be set up, or why a session has failed. Its message also suggests a fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub(crate) String);

impl TlsError {
    /// The `TlsError` that `error` wraps, if any.
    pub fn within(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// A session that a reading and a writing thread share. Neither holds the lock while it waits.
pub(crate) type SharedSession = Arc<Mutex<Box<dyn TlsSession>>>;

/// Encrypts `clear`, and appends all records that the session has queued to `records`. If encryption fails, nothing is
/// appended. The code that writes to the socket then has no bytes to write, and treats the connection as broken.
pub(crate) fn seal(session: &SharedSession, clear: &[u8], records: &mut Vec<u8>) {
    let mut session = session.lock();
    let is_sealed = session.seal(clear).is_ok();
    while is_sealed && session.has_unsent() {
        session.send(records).expect("a vector takes all bytes");
    }
}

/// The receiving half of a session.
pub(crate) struct SessionReader {
    pub(crate) session: SharedSession,
    /// Plaintext, of which the first `taken` bytes have been read.
    clear: Vec<u8>,
    taken: usize,
}

impl SessionReader {
    /// The reader of a session that has already produced the plaintext `clear`.
    pub(crate) fn new(session: Box<dyn TlsSession>, clear: Vec<u8>) -> Self {
        Self { session: Arc::new(Mutex::new(session)), clear, taken: 0 }
    }

    pub(crate) fn has_unread(&self) -> bool {
        self.taken < self.clear.len()
    }

    /// Reads plaintext into `into`. Returns 0 at the end of the stream, with or without `close_notify`: the protocols
    /// above detect a truncated message themselves.
    pub(crate) fn read(&mut self, source: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
        while !self.has_unread() {
            self.clear.clear();
            self.taken = 0;
            if self.session.lock().has_ended() || self.receive(source)? == 0 {
                return Ok(0);
            }
        }

        let len = (&self.clear[self.taken..]).read(into)?;
        self.taken += len;
        Ok(len)
    }

    /// Reads from `source` once, and returns the number of bytes.
    pub(crate) fn receive(&mut self, source: &mut impl Read) -> io::Result<usize> {
        let mut received = [0; READ_LEN];
        let len = source.read(&mut received)?;
        self.session.lock().open(&received[..len], &mut self.clear)?;
        Ok(len)
    }
}

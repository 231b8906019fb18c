//! The sending and the receiving half of an encrypted connection, which is of one of two kinds: Noise
//! between peers, or TLS with a client.

use std::io::{self, Read};
use std::sync::Arc;

use super::records;
use super::session::{self, SessionReader, SharedSession};

/// Encrypts the bytes that one side sends.
pub(crate) enum Sealer {
    Noise(records::Sealer),
    Tls(SharedSession),
}

impl Sealer {
    /// Encrypts `clear`, at most [`records::CLEAR_LEN_MAX`] bytes, and appends it to `records`.
    pub(crate) fn seal(&mut self, clear: &[u8], records: &mut Vec<u8>) {
        match self {
            Self::Noise(sealer) => sealer.seal(clear, records),
            Self::Tls(shared) => session::seal(shared, clear, records),
        }
    }
}

/// Decrypts the bytes that the other side sends.
pub(crate) enum Opener {
    Noise(records::Opener),
    Tls(SessionReader),
}

impl Opener {
    /// Reads from `source` and decrypts into `into`, which has room for
    /// [`records::CLEAR_LEN_MAX`] bytes. Returns 0 at the end of the stream.
    pub(crate) fn read(&mut self, source: &mut impl Read, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Noise(opener) => opener.read(source, into),
            Self::Tls(reader) => reader.read(source, into),
        }
    }
}

/// Both halves of a TLS session.
pub(crate) fn from_session(reader: SessionReader) -> (Sealer, Opener) {
    (Sealer::Tls(Arc::clone(&reader.session)), Opener::Tls(reader))
}

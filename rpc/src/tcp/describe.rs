//! Parses the client side of a connection from any byte source, for the fuzzer.

use std::io::Read;

use crate::tcp::connection::incoming::{Incoming, ReadError};
use crate::tcp::{Identity, handshake};

/// Parses the bytes that a client sends to the listener `me` on an unencrypted connection, until they end or are
/// invalid. Returns a description of the handshake message and of each frame.
#[doc(hidden)]
pub fn describe_connection(source: &mut impl Read, me: Identity) -> Vec<Result<String, String>> {
    let magic = handshake::read(source).map_err(Into::into);
    let mut messages = match magic.and_then(|it| handshake::read_hello(it, source, me, |_| Ok(())))
    {
        Ok(hello) => vec![Ok(format!("{hello:?}"))],
        Err(error) => return vec![Err(error.to_string())],
    };

    let mut incoming = Incoming::new();
    let mut read_frames = || -> Result<(), ReadError> {
        while incoming.fill(source)? > 0 {
            while let Some(frame) = incoming.next()? {
                messages.push(Ok(format!("{frame:?}")));
            }
        }
        Ok(())
    };
    if let Err(error) = read_frames() {
        messages.push(Err(error.to_string()));
    }
    messages
}

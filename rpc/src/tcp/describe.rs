//! Parses the client side of a connection from any byte source, for the fuzzer.

use std::io::Read;

use crate::tcp::connection::incoming::{Incoming, ReadError};
use crate::tcp::{Identity, handshake};

/// Reads an unencrypted connection to the listener `me`, up to its end or an error. Returns the hello and
/// each frame as a text.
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

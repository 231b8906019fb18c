//! The secret that a cluster's nodes share, with which they authenticate each other and encrypt
//! their traffic.
//!
//! This is the [Noise protocol](https://noiseprotocol.org/noise.html) with the pattern `NNpsk0`. Both sides prove that
//! they have the secret, and agree on fresh keys for the connection. An attacker who has recorded a connection and
//! later obtains the secret can decrypt only the *hello*: the first handshake message, sent by the connecting side
//! (*initiator*).
//!
//! In this module, to *seal* is to encrypt and authenticate, and to *open* is the reverse.

pub(crate) mod halves;
pub(crate) mod records;
pub(crate) mod session;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use snow::{Builder, HandshakeState, StatelessTransportState};

use crate::tcp::encryption::records::{Opener, Sealer};

/// X25519, AES-256-GCM and BLAKE2s. With the processor's AES instructions, a short message takes a
/// fifth of the time that other ciphers need.
const PATTERN: &str = "Noise_NNpsk0_25519_AESGCM_BLAKE2s";
/// The Noise prologue, which both sides mix into the handshake's hash first. A handshake of another protocol that uses
/// the same secret can therefore not be mistaken for one of this protocol.
const PROLOGUE: &[u8] = b"oarlock peers 1";
const SECRET_LEN: usize = 32;
/// The bytes that a handshake message has besides its payload: a public key and a tag.
const OVERHEAD: usize = 32 + 16;

/// The secret of a cluster's nodes: 32 random bytes, written as 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    key: [u8; SECRET_LEN],
    /// A second key that is accepted for incoming connections during a rotation. It is never used for outgoing ones.
    other_key: Option<[u8; SECRET_LEN]>,
}

/// The text is not a valid [`Secret`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a secret has 64 hexadecimal digits, as `openssl rand -hex 32` writes them")]
pub struct NotASecret;

impl FromStr for Secret {
    type Err = NotASecret;

    fn from_str(digits: &str) -> Result<Self, NotASecret> {
        let is_digit = |byte: u8| byte.is_ascii_hexdigit();
        if digits.len() != 2 * SECRET_LEN || !digits.bytes().all(is_digit) {
            return Err(NotASecret);
        }
        let byte = |nth: usize| u8::from_str_radix(&digits[2 * nth..][..2], 16);
        let secret = std::array::from_fn(|nth| byte(nth).expect("two hexadecimal digits"));
        Ok(Self::from_key(secret))
    }
}

impl fmt::Debug for Secret {
    /// Does not show the secret, which might end up in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    fn from_key(key: [u8; SECRET_LEN]) -> Self {
        Self { key, other_key: None }
    }

    /// Returns this secret, extended to also accept incoming connections that use `other`. Use it while a cluster
    /// rotates from one secret to the other.
    #[must_use]
    pub fn also_accepting(self, other: &Self) -> Self {
        Self { other_key: Some(other.key), ..self }
    }

    fn builder(&self) -> Builder<'_> {
        let builder = Builder::new(PATTERN.parse().expect("a pattern that is known"));
        builder.psk(0, &self.key).and_then(|b| b.prologue(PROLOGUE)).expect("each is set once")
    }

    /// Starts the handshake as the initiator. Returns its state and the first message, which carries
    /// `hello`.
    pub(crate) fn initiate(&self, hello: &[u8]) -> (HandshakeState, Vec<u8>) {
        let mut state = self.builder().build_initiator().expect("the pattern needs no more");
        let message = write_message(&mut state, hello);
        (state, message)
    }

    /// Starts the handshake as the listener. Decrypts the initiator's first `message`, and returns the handshake's
    /// state and the hello in that message. Returns `None` if the initiator has a different secret.
    pub(crate) fn respond(&self, message: &[u8]) -> Option<(HandshakeState, Vec<u8>)> {
        let mut state = self.builder().build_responder().expect("the pattern needs no more");
        match read_message(&mut state, message) {
            Some(hello) => Some((state, hello)),
            None => Self::from_key(self.other_key?).respond(message),
        }
    }
}

fn write_message(state: &mut HandshakeState, payload: &[u8]) -> Vec<u8> {
    let mut message = vec![0; payload.len() + OVERHEAD];
    let len =
        state.write_message(payload, &mut message).expect("a short payload, in this side's turn");
    message.truncate(len);
    message
}

fn read_message(state: &mut HandshakeState, message: &[u8]) -> Option<Vec<u8>> {
    let mut payload = vec![0; message.len()];
    let len = state.read_message(message, &mut payload).ok()?;
    payload.truncate(len);
    Some(payload)
}

/// The keys of one side of a connection.
pub(crate) struct Keys {
    pub(crate) sealer: Sealer,
    pub(crate) opener: Opener,
}

impl Keys {
    /// Finishes the handshake as the initiator. Decrypts the listener's `message`, and returns the connection's keys
    /// and the answer in that message. Returns `None` if the listener has a different secret.
    pub(crate) fn for_initiator(
        mut initiator: HandshakeState,
        message: &[u8],
    ) -> Option<(Self, Vec<u8>)> {
        let answer = read_message(&mut initiator, message)?;
        Some((Self::from_handshake(initiator), answer))
    }

    /// Finishes the handshake as the listener. Returns the keys and the message that carries
    /// `answer`.
    pub(crate) fn for_listener(mut listener: HandshakeState, answer: &[u8]) -> (Self, Vec<u8>) {
        let message = write_message(&mut listener, answer);
        (Self::from_handshake(listener), message)
    }

    fn from_handshake(state: HandshakeState) -> Self {
        let keys: StatelessTransportState =
            state.into_stateless_transport_mode().expect("the handshake is complete");
        let keys = Arc::new(keys);
        Self { sealer: Sealer::new(Arc::clone(&keys)), opener: Opener::new(keys) }
    }

    /// The keys of both sides of a connection.
    #[cfg(test)]
    pub(crate) fn pair() -> (Self, Self) {
        let secret = Secret::from_key([7; SECRET_LEN]);
        let (asking, first) = secret.initiate(b"");
        let (answering, _) = secret.respond(&first).expect("it is the same secret");
        let (far, second) = Self::for_listener(answering, b"");
        (Self::for_initiator(asking, &second).expect("it is the same secret").0, far)
    }

    pub(crate) fn split(self) -> (halves::Sealer, halves::Opener) {
        (halves::Sealer::Noise(self.sealer), halves::Opener::Noise(self.opener))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_has_64_hexadecimal_digits_and_is_not_shown() {
        let digits = "00ff".repeat(15) + "aB7c";
        let secret: Secret = digits.parse().unwrap();
        assert_eq!((secret.key[1], secret.key[30], secret.key[31]), (0xff, 0xab, 0x7c));
        assert_eq!(format!("{secret:?}"), "Secret");
        for wrong in ["", "hunter2", &digits[1..], &format!("{digits}0"), &digits.replace('0', "ä")]
        {
            assert_eq!(wrong.parse::<Secret>(), Err(NotASecret), "{wrong}");
        }
    }

    #[test]
    fn the_handshake_succeeds_only_with_the_same_secret() {
        let secret = Secret::from_key([7; SECRET_LEN]);
        let (asking, first) = secret.initiate(b"hello");
        assert!(!first.array_windows().any(|bytes| bytes == b"hello"));
        assert!(Secret::from_key([8; SECRET_LEN]).respond(&first).is_none());
        let (answering, hello) = secret.respond(&first).unwrap();
        assert_eq!(hello, b"hello");
        let (_, second) = Keys::for_listener(answering, b"welcome");
        // A replayed answer to another hello.
        assert!(Keys::for_initiator(secret.initiate(b"hello").0, &second).is_none());
        assert_eq!(Keys::for_initiator(asking, &second).unwrap().1, b"welcome");
    }
}

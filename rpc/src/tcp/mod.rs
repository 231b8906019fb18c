//! Calls over TCP.
//!
//! [`TcpEnd`] is the client side of a connection to one peer. [`TcpServer`] is the listener, which
//! passes requests to a [`Service`](crate::Service). All fields on the wire are little-endian and
//! documented below, so a capture can be read without this code.
//!
//! # The handshake
//!
//! The connecting side (*initiator*) sends the first message, its *hello*. Magic, versions and length are at the same
//! offsets in every version. Later versions append to the body, and a reader ignores the bytes that it does not know.
//!
//! | offset | bytes | the initiator's hello |
//! |---|---|---|
//! | 0 | 4 | magic, `A7 4F 41 52` |
//! | 4 | 2 | lowest version the initiator speaks |
//! | 6 | 2 | highest version the initiator speaks |
//! | 8 | 2 | length of the body that follows, at most 1,024 |
//! | 10 | 8 | cluster id; 0 from a client that does not care |
//! | 18 | 8 | node id of the initiator; 0 from a client |
//! | 26 | 8 | node id of the intended listener; 0 from a client that does not care |
//! | 34 | 1 | lane: 0 urgent, 1 bulk |
//! | 35 | 1 | role: 0 peer, 1 client |
//! | 36 | 1 | from a client, flags: 1 always, 2 credentials follow, 4 and 8 it is a gateway, whose details follow |
//! | 37 | 1 + n | credentials: length of the user's name, and the name in UTF-8 |
//! | | 2 + n | credentials: length of the password, at most 512, and the password |
//! | | 8 | a gateway's details: a random id, which both lanes share |
//! | | 8 | a gateway's details: the longest reply that it can take, in bytes |
//!
//! | offset | bytes | the listener's answer |
//! |---|---|---|
//! | 0 | 4 | magic |
//! | 4 | 1 | 0 accepted; otherwise why not |
//! | 5 | 2 | the version chosen; 0 if refused |
//! | 7 | 1 | length of the reason |
//! | 8 | n | the reason in UTF-8, for the initiator's log |
//!
//! Bytes that do not begin with the magic get no answer. The handshake detects misconfigured nodes;
//! it authenticates a node only if both sides have a [`Secret`].
//!
//! A listener may deny a client through a [`Gate`], a hook that authorises clients. Code 10 in its answer reports that
//! denial. With TLS, the handshake and all frames travel inside the TLS connection.
//!
//! # With a secret
//!
//! Hello and answer are then the payloads of the two handshake messages of the
//! [Noise protocol](https://noiseprotocol.org/noise.html) `Noise_NNpsk0_25519_AESGCM_BLAKE2s`. Each
//! message is preceded by the magic `A7 4F 41 45` and a two-byte length.
//!
//! Encrypted records follow, each with a two-byte length; their plaintext is the stream of frames.
//! The initiator's first record is empty, and proves that its hello was not a replay. A missing or
//! wrong secret is refused with an unencrypted answer as above.
//!
//! # Frames
//!
//! | offset | bytes | a frame, in either direction, in version 1 |
//! |---|---|---|
//! | 0 | 4 | length of everything after the checksum |
//! | 4 | 4 | CRC-32 (IEEE) of everything after the checksum |
//! | 8 | 1 | kind: 1 request, 2 reply, 3 no reply, 4 denial |
//! | 9 | 8 | call id, chosen by the caller |
//! | 17 | 1 + n | requests only: length of the method's name, and the name in UTF-8 |
//! | | rest | arguments, reply, or the reason of the denial in UTF-8 |
//!
//! TCP's own checksum has only 16 bits. A corruption that passed it would be written to a
//! follower's log under a valid checksum, and never be detected. The CRC costs about 0.1 ns per
//! byte.
//!
//! # Pings
//!
//! A peer or a gateway sends a ping as soon as it has connected, and then one every second. A ping is a request for the
//! method `Link.Ping`, with the call id 0 and no arguments. The listener does not answer it.
//!
//! Once a listener has received a ping, it watches for *silences*: periods of 3 s or more in which it has read and
//! handled nothing on the connection. After a silence it sends a *challenge*. That is a reply with the call id 0, whose
//! eight bytes are the number of silences so far.
//!
//! The listener then answers every call with "no reply", until it receives a ping with those eight bytes as its
//! arguments. So a call that was delayed by a process pause or a broken link never reaches its service.
//!
//! # Receipts
//!
//! While a listener is receiving a long request from a peer or a gateway, it reports progress with *receipts*: empty
//! replies with the call id 0. A healthy listener therefore keeps sending bytes even on a slow link. If a reply is due
//! and the listener sends no byte for a second, the initiator can conclude that it hangs or is unreachable.
//!
//! # Threads
//!
//! An accepted connection has a reader thread, which runs the request handlers. A [`TcpEnd`] has one timer thread,
//! which expires calls and sends the pings. It also has two connections, one for each `Lane`. Each of them has a thread
//! that connects, reads replies and runs the completions. The bulk lane's thread starts at the first call on that lane.
//!
//! On both sides, the thread that sends a frame normally writes it to the socket itself, without blocking. A connection
//! starts a writer thread only when that is not enough, for example for a long frame or when the socket's buffer is
//! full. The writer thread exits after a second without work.
//!
//! Each lock guards a few fields, and is never held during a blocking call, a handler or a
//! completion.

mod address;
mod client;
mod connection;
mod credentials;
mod describe;
mod encryption;
mod frame;
mod handshake;
mod names;
mod server;
mod silence;
mod socket;
mod stream;
#[cfg(feature = "tls")]
mod tls;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use address::parse_lone_host;
pub use address::{Address, NotAnAddress};
#[doc(hidden)]
pub use client::try_connect;
pub use client::{DialError, EndOptions, TcpEnd};
#[doc(hidden)]
pub use connection::meter::MemoryMeter;
pub use credentials::Credentials;
#[doc(hidden)]
pub use describe::describe_connection;
pub use encryption::session::{TlsAcceptor, TlsConnector, TlsError, TlsSession};
pub use encryption::{NotASecret, Secret};
pub use handshake::{FIRST_BYTE, MAGIC, VERSION_MAX, VERSION_MIN};
#[doc(hidden)]
pub use handshake::{GatewayDetails, TLS_REQUIRED};
#[cfg(feature = "tls")]
pub use rustls;
#[doc(hidden)]
pub use server::ForeignPeers;
pub use server::{Accepting, Admission, Caller, Gate, Listener, ServerOptions, TcpServer};
pub use stream::Stream;
#[cfg(feature = "tls")]
pub use tls::{ClientCertificates, TlsClient, TlsFiles, TlsServer};
#[cfg(feature = "tls")]
#[doc(hidden)]
pub use tls::{certificate_end, normalized_pem};

/// The id of a node and of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster's id, which never changes. Only a client that accepts any cluster uses 0.
    pub cluster_id: u64,
    /// The node's id within its cluster.
    pub node_id: u64,
}

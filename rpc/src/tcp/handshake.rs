//! The handshake, in which the connecting side (*initiator*) identifies itself and the node that it wants, and the
//! listener chooses a protocol version or refuses.
//!
//! The layout is in the [module's documentation](super). The messages have no checksum, because the
//! receiver compares every field that matters with the value it expects.

use std::io::{self, Read, Write};
use std::time::Instant;

use crate::tcp::Identity;
use crate::tcp::credentials::Credentials;
use crate::tcp::encryption::session::TlsError;
use crate::tcp::encryption::{Keys, Secret};
use crate::tcp::stream::Stream;
use crate::{Lane, Reception};

/// The first byte of every RPC connection. No text protocol begins with this byte. A server can therefore offer RPC and
/// the Redis protocol on one port, and tell them apart by peeking at the first byte.
pub const FIRST_BYTE: u8 = MAGIC[0];
/// The first bytes of both sides of every handshake.
pub const MAGIC: [u8; 4] = [0xA7, b'O', b'A', b'R'];
/// The magic of an encrypted handshake, used when there is a secret.
const MAGIC_SEALED: [u8; 4] = [FIRST_BYTE, b'O', b'A', b'E'];
/// The lowest version of the protocol that this build speaks.
pub const VERSION_MIN: u16 = 1;
/// The highest version of the protocol that this build speaks.
pub const VERSION_MAX: u16 = 1;

/// The reply of a TLS-only port to a plaintext connection. It is a valid Redis protocol error, and an RPC client
/// recognises it by its first four bytes.
pub const TLS_REQUIRED: &str = "-TLSREQUIRED this address takes only TLS connections; turn TLS on in \
    the client, as with --tls or rediss://\r\n";

/// The flags of a client's hello.
const KNOWS_DENIALS: u8 = 1;
const HAS_CREDENTIALS: u8 = 2;
/// Two bits: the client is a gateway, and its details follow.
const IS_GATEWAY: u8 = 4 | 8;
/// The refusal codes that an initiator distinguishes.
const OTHER_VERSION: u8 = 2;
const OTHER_CLUSTER: u8 = 3;
const OTHER_NODE: u8 = 4;
const NO_SECRET: u8 = 7;
const SECRET: u8 = 8;
const OTHER_SECRET: u8 = 9;
const DENIED: u8 = 10;

/// Magic, two versions, and the length of the body.
const HELLO_PREFIX_LEN: usize = 10;
const HELLO_BODY_LEN: usize = 26;
/// The longest hello that a later version may send, in bytes.
const HELLO_BODY_LEN_MAX: u16 = 1024;
const ANSWER_PREFIX_LEN: usize = 8;
/// The longest encrypted handshake message, in bytes; enough for any hello.
const SEALED_LEN_MAX: u16 = 2048;
/// The longest reason a refusal gives, in bytes: its length travels in one byte.
const REASON_LEN_MAX: usize = u8::MAX as usize;

/// The role of an initiator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// A node of the same cluster.
    Peer,
    /// A user of the cluster's services.
    Client,
}

/// The first message of an initiator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The connecting node. A client sends node id 0, and the cluster that it wants or 0.
    pub(crate) initiator: Identity,
    /// The intended listener. A client may send 0 for any.
    pub(crate) listener_id: u64,
    pub(crate) lane: Lane,
    pub(crate) role: Role,
    pub(crate) credentials: Option<Credentials>,
    /// Set if the initiator is a gateway: a client that sends pings and forwards the commands of Redis clients.
    pub(crate) gateway_details: Option<GatewayDetails>,
}

/// The additional fields in a gateway's hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayDetails {
    /// A random id for the gateway. A gateway opens two connections to a node, for urgent and for bulk calls, and sends
    /// the same id on both.
    pub id: u64,
    /// The longest reply that the gateway's memory allows.
    pub reply_bytes_max: u64,
}

impl GatewayDetails {
    /// Decodes the gateway's fields from `bytes`. If the hello has `credentials`, `bytes` begins with their encoding,
    /// which is skipped.
    fn decode(bytes: &[u8], credentials: Option<&Credentials>) -> Option<Self> {
        let mut skipped = Vec::new();
        if let Some(credentials) = credentials {
            credentials.encode(&mut skipped);
        }
        let (id, rest) = bytes.get(skipped.len()..)?.split_first_chunk()?;
        let reply_bytes_max = u64::from_le_bytes(*rest.first_chunk()?);
        Some(Self { id: u64::from_le_bytes(*id), reply_bytes_max })
    }
}

/// Why one side refuses a connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("expected the magic {MAGIC:02x?}, found {0:02x?}")]
    Magic([u8; 4]),
    #[error(
        "expected a version from {VERSION_MIN} to {VERSION_MAX}, found one from {min} to {max}"
    )]
    Version { min: u16, max: u16 },
    #[error(
        "expected cluster {expected}, found cluster {found}; nodes that were first started with other lists of members \
         have bootstrapped other clusters"
    )]
    Cluster {
        expected: u64,
        found: u64,
        /// The initiator's node id, if the initiator is a peer and asked for a listener with this node's id. Such an
        /// initiator takes this node for a member of its own cluster.
        foreign_peer: Option<u64>,
    },
    #[error(
        "this is cluster {expected}, and the gateway has served cluster {found}; if this one was restored to \
         replace that, restart the gateway, and otherwise see `oarlock health`"
    )]
    GatewayOfOtherCluster { expected: u64, found: u64 },
    #[error("the node here is empty, and has no number yet")]
    Empty,
    #[error("expected a connection for node {expected}, found one for node {found}")]
    Node { expected: u64, found: u64 },
    #[error("expected another role, found a {0:?}: none are served here")]
    Role(Role),
    #[error("a hello that makes no sense: {0}")]
    Malformed(&'static str),
    #[error("expected a secret, found none: give every node the same")]
    NoSecret,
    #[error(
        "expected no secret, found one: give every node the same, or none to any, and connect to the other nodes' peer addresses"
    )]
    Secret,
    #[error("expected another secret: give every node the same")]
    OtherSecret,
    #[error("{0}")]
    Denied(String),
}

impl Refusal {
    /// The number that stands for the reason on the wire.
    pub(crate) fn code(&self) -> u8 {
        match self {
            Self::Magic(_) => 1,
            Self::Version { .. } => OTHER_VERSION,
            Self::Cluster { .. } | Self::GatewayOfOtherCluster { .. } => OTHER_CLUSTER,
            Self::Node { .. } => OTHER_NODE,
            Self::Role(_) => 5,
            Self::Malformed(_) => 6,
            Self::NoSecret => NO_SECRET,
            Self::Secret => SECRET,
            Self::OtherSecret => OTHER_SECRET,
            Self::Denied(_) => DENIED,
            Self::Empty => 11,
        }
    }
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// This side refuses the other.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The other side refuses this one.
    #[error("refused by the remote (code {code}): {reason}")]
    RefusedByRemote { code: u8, reason: String },
    /// The listener's authorisation hook (`Gate`) denied this client, or TLS could not be established.
    #[error("{0}")]
    Denied(String),
    #[error("the handshake failed: {0}")]
    Io(io::Error),
}

impl HandshakeError {
    /// What this failed connection attempt reveals about the listener.
    pub(crate) fn reception(&self) -> Reception {
        match self {
            Self::RefusedByRemote { code: OTHER_CLUSTER, .. } => Reception::OtherCluster,
            Self::RefusedByRemote { code: NO_SECRET | SECRET | OTHER_SECRET, .. } => {
                Reception::OtherSecret
            }
            Self::RefusedByRemote { code: OTHER_NODE | OTHER_VERSION, .. } => Reception::OtherNode,
            Self::Io(error) if error.kind() == io::ErrorKind::TimedOut => Reception::Pending,
            _ => Reception::Absent,
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match TlsError::within(&error) {
            Some(why) => Self::Denied(why.to_string()),
            None => Self::Io(error),
        }
    }
}

impl Hello {
    fn encode(&self, min: u16, max: u16) -> Vec<u8> {
        let words = [self.initiator.cluster_id, self.initiator.node_id, self.listener_id];
        let mut body = words.map(u64::to_le_bytes).concat();
        body.extend([self.lane as u8, self.role as u8]);
        if self.role == Role::Client {
            let has_credentials = self.credentials.as_ref().map_or(0, |_| HAS_CREDENTIALS);
            let is_gateway = self.gateway_details.map_or(0, |_| IS_GATEWAY);
            body.push(KNOWS_DENIALS | has_credentials | is_gateway);
            if let Some(credentials) = &self.credentials {
                credentials.encode(&mut body);
            }
            if let Some(GatewayDetails { id, reply_bytes_max }) = self.gateway_details {
                body.extend([id, reply_bytes_max].map(u64::to_le_bytes).concat());
            }
        }

        let prefix = [min, max, body.len() as u16].map(u16::to_le_bytes).concat();
        [&MAGIC[..], &prefix, &body].concat()
    }

    fn decode(body: &[u8]) -> Result<Self, Refusal> {
        let Some((body, rest)) = body.split_first_chunk::<HELLO_BODY_LEN>() else {
            return Err(Refusal::Malformed("it is too short"));
        };

        let word = |at: usize| {
            u64::from_le_bytes(body[at..at + 8].try_into().expect("a slice of eight bytes"))
        };
        let lane = [Lane::Urgent, Lane::Bulk].get(usize::from(body[24]));
        let role = [Role::Peer, Role::Client].get(usize::from(body[25]));
        let role = *role.ok_or(Refusal::Malformed("an unknown role"))?;

        let flags = rest.first().filter(|_| role == Role::Client).map_or(0, |flags| *flags);
        let damaged = Refusal::Malformed("its credentials are damaged");
        let decode = || Credentials::decode(&rest[1..]).ok_or(damaged);
        let credentials = (flags & HAS_CREDENTIALS != 0).then(decode).transpose()?;
        let decode = || {
            let too_old = || {
                Refusal::Denied("this node serves only gateways of release 0.5.0 or later".into())
            };
            GatewayDetails::decode(&rest[1..], credentials.as_ref()).ok_or_else(too_old)
        };
        let gateway_details = (flags & IS_GATEWAY != 0).then(decode).transpose()?;

        let initiator = Identity { cluster_id: word(0), node_id: word(8) };
        Ok(Self {
            initiator,
            listener_id: word(16),
            lane: *lane.ok_or(Refusal::Malformed("an unknown lane"))?,
            role,
            gateway_details,
            credentials,
        })
    }

    /// Checks that the initiator intends to reach the listener `me`.
    fn check(&self, me: Identity) -> Result<(), Refusal> {
        let is_client = self.role == Role::Client;
        let expected = me.cluster_id;
        let found = self.initiator.cluster_id;
        if found != expected && !(is_client && found == 0) {
            let is_empty = expected == 0 && me.node_id == 0;
            let names_me = !is_client && self.listener_id == me.node_id;
            let foreign_peer = names_me.then_some(self.initiator.node_id);
            return Err(if is_empty {
                Refusal::Empty
            } else if self.gateway_details.is_some() {
                Refusal::GatewayOfOtherCluster { expected, found }
            } else {
                Refusal::Cluster { expected, found, foreign_peer }
            });
        }

        let expected = me.node_id;
        let found = self.listener_id;
        if found != expected && !(is_client && found == 0) {
            return Err(Refusal::Node { expected, found });
        }
        Ok(())
    }
}

/// The highest version that both sides speak.
fn choose_version(min: u16, max: u16) -> Result<u16, Refusal> {
    let version = max.min(VERSION_MAX);
    if version < min.max(VERSION_MIN) {
        return Err(Refusal::Version { min, max });
    }
    Ok(version)
}

/// The initiator's side: sends `hello`, and returns once the listener has accepted.
///
/// With a `secret`, only a listener that has the same one can read the hello, and the returned keys
/// encrypt everything that follows.
pub(crate) fn initiate(
    stream: &mut Stream,
    hello: &Hello,
    secret: Option<&Secret>,
    deadline: Instant,
) -> Result<Option<Keys>, HandshakeError> {
    let hello = hello.encode(VERSION_MIN, VERSION_MAX);
    let mut source = stream.until(deadline);
    let keys = if let Some(secret) = secret {
        let (initiator, first) = secret.initiate(&hello);
        source.stream.write_all(&sealed(&first))?;
        let magic = read(&mut source)?;
        if magic != MAGIC_SEALED {
            read_answer(magic, &mut source)?;
            return Err(Refusal::NoSecret.into());
        }
        let answer = Keys::for_initiator(initiator, &read_sealed(&mut source)?);
        let (mut keys, answer) = answer.ok_or(Refusal::OtherSecret)?;
        let answer = &mut &*answer;
        read_answer(read(answer)?, answer)?;
        // Prove possession of the keys, which a replay of a recorded hello cannot do.
        let mut proof = Vec::new();
        keys.sealer.seal(&[], &mut proof);
        source.stream.write_all(&proof)?;
        Some(keys)
    } else {
        source.stream.write_all(&hello)?;
        read_answer(read(&mut source)?, &mut source)?;
        None
    };
    stream.socket().set_read_timeout(None)?;
    Ok(keys)
}

/// Performs the listener's side of the handshake: reads the initiator's first message (`Hello`) and answers it. If the
/// hello names this cluster and node, the callback `admit` decides whether to accept it.
///
/// With a `secret`, the initiator must have the same one. `on_secret` is called once the hello has been decrypted and
/// accepted. At that point the initiator has not yet proved that the hello was not a replay.
pub(crate) fn accept(
    stream: &mut Stream,
    me: Identity,
    secret: Option<&Secret>,
    admit: impl FnOnce(&Hello) -> Result<(), Refusal>,
    on_secret: impl FnOnce(),
    deadline: Instant,
) -> Result<(Hello, Option<Keys>), HandshakeError> {
    let mut source = stream.until(deadline);
    let magic = read(&mut source)?;
    let (received, responder) = if magic == MAGIC_SEALED {
        let message = read_sealed(&mut source)?;
        let opened = secret
            .ok_or(Refusal::Secret)
            .and_then(|secret| secret.respond(&message).ok_or(Refusal::OtherSecret));
        match opened {
            Ok((responder, hello)) => {
                let hello = &mut &*hello;
                (read_hello(read(hello)?, hello, me, admit), Some(responder))
            }
            Err(refusal) => (Err(refusal.into()), None),
        }
    } else {
        let received = read_hello(magic, &mut source, me, admit);
        (if secret.is_some() { refuse_without_secret(received) } else { received }, None)
    };

    let answer = match &received {
        Ok((_, version)) => encode_answer(0, *version, ""),
        Err(HandshakeError::Refused(refusal)) if !matches!(refusal, Refusal::Magic(_)) => {
            encode_answer(refusal.code(), 0, &refusal.to_string())
        }
        // A remote that speaks another protocol would not understand an answer.
        Err(_) => Vec::new(),
    };
    let (mut keys, answer) = match responder {
        Some(responder) => {
            let (keys, message) = Keys::for_listener(responder, &answer);
            (Some(keys), sealed(&message))
        }
        None => (None, answer),
    };
    // Call `on_secret` before sending the answer. Until that call, the server counts this connection among those that
    // have sent no hello, and may close it to make room for a newer one. That must not happen once the initiator has
    // its answer and proceeds.
    if keys.is_some() && received.is_ok() {
        on_secret();
    }
    let written = source.stream.write_all(&answer);

    // A refusal is returned even if the initiator is gone and cannot read it.
    let (hello, _) = received?;
    written?;
    if let Some(keys) = &mut keys {
        keys.opener.read_proof(&mut source)?;
    }
    stream.socket().set_read_timeout(None)?;
    Ok((hello, keys))
}

/// Turns the result of reading an unencrypted hello into a refusal, for a listener that has a secret.
///
/// The initiator has not authenticated, so it is told only that it needs a secret, whatever else is wrong with its
/// hello. Two refusals are kept: that of a hello with the wrong magic bytes, and that of a client which has connected
/// to an address for peers only.
fn refuse_without_secret(
    received: Result<(Hello, u16), HandshakeError>,
) -> Result<(Hello, u16), HandshakeError> {
    match received {
        Err(HandshakeError::Refused(Refusal::Magic(_) | Refusal::Role(Role::Client))) => received,
        Ok(_) | Err(HandshakeError::Refused(_)) => Err(Refusal::NoSecret.into()),
        Err(_) => received,
    }
}

pub(super) fn read<const LEN: usize>(source: &mut impl Read) -> io::Result<[u8; LEN]> {
    let mut bytes = [0; LEN];
    source.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_vec(source: &mut impl Read, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len];
    source.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// An encrypted handshake message with its magic and length.
fn sealed(message: &[u8]) -> Vec<u8> {
    let len = u16::try_from(message.len()).expect("a handshake's messages are short");
    [&MAGIC_SEALED[..], &len.to_le_bytes(), message].concat()
}

/// Reads an encrypted handshake message, after its magic.
fn read_sealed(source: &mut impl Read) -> Result<Vec<u8>, HandshakeError> {
    let len = u16::from_le_bytes(read(source)?);
    if len > SEALED_LEN_MAX {
        return Err(Refusal::Malformed("it is too long").into());
    }
    Ok(read_vec(source, len.into())?)
}

/// Reads the listener's answer, after its `magic`. Fails unless the listener has accepted.
fn read_answer(magic: [u8; 4], source: &mut impl Read) -> Result<(), HandshakeError> {
    if TLS_REQUIRED.as_bytes().starts_with(&magic) {
        let why = "this address takes only TLS connections; give --tls, or --tls-ca with the \
                   certificate of the authority";
        return Err(HandshakeError::Denied(why.to_owned()));
    }
    if magic != MAGIC {
        return Err(Refusal::Magic(magic).into());
    }

    let [code, v0, v1, reason_len] = read::<{ ANSWER_PREFIX_LEN - MAGIC.len() }>(source)?;
    let reason = read_vec(source, reason_len.into())?;
    if code == DENIED {
        return Err(HandshakeError::Denied(String::from_utf8_lossy(&reason).into_owned()));
    }
    if code != 0 {
        // Escape the text, because it comes from the remote and goes into the log.
        let reason = String::from_utf8_lossy(&reason).escape_debug().to_string();
        return Err(HandshakeError::RefusedByRemote { code, reason });
    }

    let version = u16::from_le_bytes([v0, v1]);
    choose_version(version, version)?;
    Ok(())
}

/// Reads and checks a hello, after its `magic`. Returns it with the protocol version to use.
pub(super) fn read_hello(
    magic: [u8; 4],
    source: &mut impl Read,
    me: Identity,
    admit: impl FnOnce(&Hello) -> Result<(), Refusal>,
) -> Result<(Hello, u16), HandshakeError> {
    if magic != MAGIC {
        return Err(Refusal::Magic(magic).into());
    }

    let rest: [u8; HELLO_PREFIX_LEN - MAGIC.len()] = read(source)?;
    let half = |at: usize| u16::from_le_bytes([rest[at], rest[at + 1]]);
    let min = half(0);
    let max = half(2);
    let body_len = half(4);
    if body_len > HELLO_BODY_LEN_MAX {
        return Err(Refusal::Malformed("it is too long").into());
    }

    let body = read_vec(source, body_len.into())?;
    let version = choose_version(min, max)?;
    let hello = Hello::decode(&body)?;
    hello.check(me)?;
    admit(&hello)?;
    Ok((hello, version))
}

fn encode_answer(code: u8, version: u16, reason: &str) -> Vec<u8> {
    let reason = &reason.as_bytes()[..reason.len().min(REASON_LEN_MAX)];
    let mut bytes = MAGIC.to_vec();
    bytes.push(code);
    bytes.extend(version.to_le_bytes());
    bytes.push(reason.len() as u8);
    bytes.extend(reason);
    bytes
}

#[cfg(test)]
mod tests;

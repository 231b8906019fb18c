//! Serves one accepted connection: performs the handshake, and then passes each request to the
//! service.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Weak};
use std::time::Instant;

use crate::tcp::connection::incoming::{ReadError, read_frames};
use crate::tcp::connection::outgoing::{Outgoing, Writer};
use crate::tcp::encryption::Keys;
use crate::tcp::frame::{self, Frame};
use crate::tcp::handshake::{self, HandshakeError, Hello, Role};
use crate::tcp::server::options::ServerOptions;
use crate::tcp::server::refusals::RefusalLog;
use crate::tcp::server::registry::Registry;
use crate::tcp::socket;
use crate::{Completion, Lane, Service};

/// The cause code for logging aborted handshakes. Refusals have their own codes.
const ABORTED: u8 = 0;

/// The state that the threads of a server share.
pub(crate) struct Shared {
    pub(crate) options: ServerOptions,
    pub(crate) registry: Registry,
    pub(crate) refusals: RefusalLog,
}

impl Shared {
    /// The service for dialers of this role.
    pub(crate) fn service(&self, role: Role) -> Option<&Arc<dyn Service>> {
        match role {
            Role::Peer => self.options.peer_service.as_ref(),
            Role::Client => self.options.client_service.as_ref(),
        }
    }

    /// The name of a thread of this server.
    pub(crate) fn thread_name(&self, duty: &str) -> String {
        format!("rpc{}-{duty}", self.options.identity.node_id)
    }
}

/// The body of a connection's reader thread, from the handshake until the connection ends.
pub(crate) fn serve(shared: &Shared, id: u64, stream: TcpStream, remote: SocketAddr) {
    let deadline = Instant::now() + shared.options.handshake_timeout;
    let serves = |role| shared.service(role).is_some();
    let ServerOptions { identity, secret, .. } = &shared.options;
    let handshake_result = socket::tune(&stream).map_err(HandshakeError::from).and_then(|()| {
        let on_secret = || shared.registry.note_secret(id);
        handshake::accept(&stream, *identity, secret.as_ref(), serves, on_secret, deadline)
    });
    let (hello, keys) = match handshake_result {
        Ok(accepted) => accepted,
        Err(HandshakeError::Refused(refusal)) => {
            shared.refusals.log(remote, refusal.code(), refusal);
            return;
        }
        // A stopping server aborts handshakes itself, which is not worth logging.
        Err(_) if shared.registry.is_stopped() => return,
        Err(e) => {
            shared.refusals.log(remote, ABORTED, e);
            return;
        }
    };

    if !shared.registry.complete_handshake(id) {
        return;
    }

    let Some(service) = shared.service(hello.role) else { return };
    log::debug!(target: "NETW", "{} connected", Dialer(remote, hello));
    let end = serve_requests(shared, (stream, keys), service.as_ref(), remote, hello);
    let end = end.unwrap_or_else(ReadError::Io);

    let by_remote = matches!(end, ReadError::Closed | ReadError::Io(_));
    if by_remote
        && !shared.registry.is_stopped()
        && hello.role == Role::Peer
        && hello.lane == Lane::Urgent
    {
        service.hung_up(hello.dialer.node_id);
    }

    match end {
        ReadError::Frame(_) | ReadError::Direction | ReadError::Changed => {
            log::warn!(target: "NETW", "closed the connection of {}: {end}", Dialer(remote, hello));
        }
        _ => log::debug!(target: "NETW", "{} is gone: {end}", Dialer(remote, hello)),
    }
}

fn serve_requests(
    shared: &Shared,
    (stream, keys): (TcpStream, Option<Keys>),
    service: &dyn Service,
    remote: SocketAddr,
    hello: Hello,
) -> io::Result<ReadError> {
    let (sealer, opener) = keys.map(Keys::split).unzip();
    let out = Arc::new(Outgoing::new(stream, sealer, shared.options.unsent_bytes_max));
    let _writer = Writer::spawn(&out, shared.thread_name("out"))?;
    let mut unknown_logged = false;
    Ok(read_frames(&out, opener, true, |frame| {
        let Frame::Request { call_id, method, args } = frame else {
            return Err(ReadError::Direction);
        };
        let outcome = service.handle(method, args, reply_slot(&out, call_id));
        if let Err(unknown) = outcome
            && !std::mem::replace(&mut unknown_logged, true)
        {
            log::warn!(target: "NETW", "{} may be of a newer version: {unknown}", Dialer(remote, hello));
        }
        Ok(())
    }))
}

/// The slot for the reply to one call. It does not keep the connection open.
fn reply_slot(out: &Arc<Outgoing>, call_id: u64) -> Completion {
    let out = Arc::downgrade(out);
    Completion::new(move |outcome| reply(&out, call_id, outcome))
}

fn reply(out: &Weak<Outgoing>, call_id: u64, outcome: Option<Vec<u8>>) {
    let Some(out) = out.upgrade() else { return };
    let frame = outcome.map(|payload| frame::reply(call_id, &payload));
    if let Some(Err(e)) = &frame {
        log::error!(target: "NETW", "a reply could not be sent: {e}");
    }
    // If the reply cannot be queued, because the remote is not reading, send "no reply" instead.
    // That frame ignores the limit, but is smaller than the request was.
    if !frame.and_then(Result::ok).is_some_and(|frame| out.send(frame)) {
        out.send_always(frame::no_reply(call_id));
    }
}

/// Formats the remote side for log lines.
struct Dialer(SocketAddr, Hello);

impl std::fmt::Display for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(remote, hello) = self;
        match hello.role {
            Role::Peer => write!(f, "peer {} ({remote}, {:?})", hello.dialer.node_id, hello.lane),
            Role::Client => write!(f, "a client ({remote}, {:?})", hello.lane),
        }
    }
}

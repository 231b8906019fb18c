//! Serves one accepted connection: performs the handshake, and then passes each request to the
//! service.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::tcp::connection::incoming::{Observers, ReadError, Remote, read_frames};
use crate::tcp::connection::outgoing::Outgoing;
use crate::tcp::frame::{self, Frame};
use crate::tcp::handshake::{self, HandshakeError, Hello, Refusal, Role};
use crate::tcp::server::foreign_peers::ForeignPeers;
use crate::tcp::server::gate::{Admission, Caller, Gate};
use crate::tcp::server::options::ServerOptions;
use crate::tcp::server::refusals::RefusalLog;
use crate::tcp::server::registry::Registry;
use crate::tcp::silence::{self, SilenceWatch};
use crate::tcp::socket;
use crate::tcp::stream::{Parts, Stream};
use crate::{Completion, Denial, Lane};

/// The code under which `RefusalLog` rate-limits log lines about aborted handshakes. Refused handshakes use the codes
/// from `Refusal::code`.
const ABORTED: u8 = 0;

/// The state that the threads of a server share.
pub(crate) struct Shared {
    pub(crate) options: ServerOptions,
    pub(crate) gate: Option<Gate>,
    pub(crate) registry: Registry,
    pub(crate) refusals: RefusalLog,
    pub(crate) foreign_peers: ForeignPeers,
    pub(crate) silence_max: Duration,
}

impl Shared {
    /// Decides which service `caller` gets for its `hello`.
    fn admit(&self, hello: &Hello, caller: Caller) -> Result<Admission, Refusal> {
        let service = match (hello.role, &self.gate) {
            (Role::Client, Some(gate)) => {
                let credentials = hello.credentials.clone();
                let caller =
                    Caller { credentials, gateway_details: hello.gateway_details, ..caller };
                return gate(&caller).map_err(|denial| Refusal::Denied(denial.to_string()));
            }
            (Role::Client, None) => &self.options.client_service,
            (Role::Peer, _) => &self.options.peer_service,
        };
        service.clone().map(Admission::to).ok_or(Refusal::Role(hello.role))
    }

    /// The name of a thread of this server.
    pub(crate) fn thread_name(&self, duty: &str) -> String {
        format!("rpc{}-{duty}", self.options.identity.node_id)
    }
}

/// The body of a connection's reader thread, from the handshake until the connection ends.
pub(crate) fn serve(shared: &Shared, id: u64, stream: Stream, remote: SocketAddr) {
    let watch = SilenceWatch::new(shared.silence_max, Instant::now());
    let (hello, admission, parts) = match shake_hands(shared, id, stream, remote) {
        Ok(accepted) => accepted,
        Err(HandshakeError::Refused(refusal)) => {
            if let Refusal::Cluster { foreign_peer: Some(node_id), .. } = refusal {
                shared.foreign_peers.record_attempt(node_id, Instant::now());
            }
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

    if !shared.registry.complete_handshake(id, admission.is_guest, admission.gateway_id) {
        return;
    }

    let hello = &hello;
    log::debug!(target: "NETW", "{} connected", Initiator(remote, hello));
    let watch = (hello.role == Role::Peer || hello.gateway_details.is_some()).then_some(&watch);
    let end = serve_requests(shared, parts, &admission, remote, hello, watch);

    let by_remote = matches!(end, ReadError::Closed | ReadError::Io(_));
    if by_remote
        && !shared.registry.is_stopped()
        && hello.role == Role::Peer
        && hello.lane == Lane::Urgent
    {
        admission.service.hung_up(hello.initiator.node_id);
    }

    match end {
        ReadError::Frame(_)
        | ReadError::ClientLimit
        | ReadError::Direction
        | ReadError::Changed => {
            log::warn!(target: "NETW", "closed the connection of {}: {end}", Initiator(remote, hello));
        }
        _ => log::debug!(target: "NETW", "{} is gone: {end}", Initiator(remote, hello)),
    }
}

fn shake_hands(
    shared: &Shared,
    id: u64,
    mut stream: Stream,
    remote: SocketAddr,
) -> Result<(Hello, Admission, Parts), HandshakeError> {
    let ServerOptions { identity, secret, handshake_timeout, .. } = &shared.options;
    let deadline = Instant::now() + *handshake_timeout;
    socket::tune(stream.socket())?;
    if stream.is_tls() && secret.is_some() {
        return Err(Refusal::Malformed("it uses TLS, which excludes a secret").into());
    }

    let caller = Caller::new(&stream, remote);
    let mut admission = None;
    let admit = |hello: &Hello| shared.admit(hello, caller).map(|it| admission = Some(it));
    let on_secret = || shared.registry.note_secret(id);
    let (hello, keys) =
        handshake::accept(&mut stream, *identity, secret.as_ref(), admit, on_secret, deadline)?;
    Ok((hello, admission.expect("an accepted hello was admitted"), stream.split(keys)))
}

fn serve_requests(
    shared: &Shared,
    Parts { socket, sealer, opener }: Parts,
    Admission { service, is_guest, call_bytes_max, meter, .. }: &Admission,
    remote: SocketAddr,
    hello: &Hello,
    watch: Option<&SilenceWatch>,
) -> ReadError {
    let out =
        Outgoing::open(socket, sealer, shared.options.unsent_bytes_max, shared.thread_name("out"));
    // A peer's incoming calls are not metered. Most of their bytes are Raft's, which has its own limits.
    let peer = (hello.role == Role::Peer).then_some(hello.initiator.node_id);
    out.set_meter(if peer.is_some() { service.peer_reply_meter() } else { meter.clone() });

    // A peer's urgent connection carries the heartbeats of the Raft groups that the peer leads. If reading paused for
    // one long reply on a slow link, this node would lose those leaders. The replies to the heartbeats do wait behind
    // the long reply, but the peer sees its bytes arrive, and so counts this node as responsive.
    let carries_heartbeats = hello.role == Role::Peer && hello.lane == Lane::Urgent;
    if carries_heartbeats {
        out.allow_full_backlog();
    }

    let mut unknown_logged = false;
    let caller = match hello.role {
        _ if *is_guest => Remote::Guest,
        Role::Peer => Remote::Peer,
        Role::Client => Remote::Caller { frame_len_max: frame::request_len_max(*call_bytes_max) },
    };

    let on_bytes = || watch.iter().for_each(|watch| watch.on_progress(Instant::now()));
    let on_transfer = || {
        if watch.is_some() {
            // Tell the caller that its long request is still arriving, so that it knows that this side is alive. If the
            // send queue is full, this frame can be dropped, because the queued bytes show the same.
            out.send(silence::receipt());
        }
        if let Some(watch) = watch
            && carries_heartbeats
        {
            service.on_transfer_from(hello.initiator.node_id, watch.initiator_time());
        }
    };
    let observers =
        Observers { on_bytes: &on_bytes, on_transfer: &on_transfer, meter: meter.clone() };

    read_frames(&out, opener, caller, &observers, |frame| {
        let Frame::Request { call_id, method, args } = frame else {
            return Err(ReadError::Direction);
        };

        if let Some(watch) = watch {
            // Check for a gap in activity before each frame, and not only at each read. The process may have been
            // paused since this frame was read into the buffer, which would make the call stale.
            watch.on_progress(Instant::now());
            let is_ping = silence::is_ping(call_id, method);
            if is_ping {
                watch.on_ping(args);
            }

            if let Some(challenge) = watch.take_challenge() {
                log_silence(&Initiator(remote, hello), shared.silence_max);
                out.send_always(challenge);
            }

            if is_ping {
                return Ok(());
            }
            if watch.suspects_calls() {
                out.send_always(frame::no_reply(call_id));
                return Ok(());
            }
        }

        let slot = reply_slot(&out, call_id, hello.role).with_peer(peer);
        if let Err(unknown) = service.handle(method, args, slot)
            && !std::mem::replace(&mut unknown_logged, true)
        {
            log::warn!(target: "NETW", "{} may be of a newer version: {unknown}", Initiator(remote, hello));
        }
        Ok(())
    })
}

fn log_silence(initiator: &Initiator<'_>, silence_max: Duration) {
    log::info!(
        target: "NETW",
        "read nothing from {initiator} for {silence_max:?} or more; dropping the calls that it sent meanwhile, \
         because they may be stale"
    );
}

/// The slot for the reply to one call. It does not keep the connection open.
fn reply_slot(out: &Arc<Outgoing>, call_id: u64, role: Role) -> Completion {
    let out = Arc::downgrade(out);
    Completion::with_denial(move |verdict| match verdict {
        Err(denial) if role == Role::Client => deny(&out, call_id, &denial),
        verdict => reply(&out, call_id, verdict.unwrap_or_default()),
    })
}

fn deny(out: &Weak<Outgoing>, call_id: u64, denial: &Denial) {
    let Some(out) = out.upgrade() else { return };
    if !out.send(frame::denial(call_id, &denial.to_string())) {
        out.send_always(frame::no_reply(call_id));
    }
}

fn reply(out: &Weak<Outgoing>, call_id: u64, outcome: Option<Vec<u8>>) {
    let Some(out) = out.upgrade() else { return };
    let frame = outcome.map(|payload| frame::reply(call_id, &payload));
    if let Some(Err(e)) = &frame {
        log::error!(target: "NETW", "a reply could not be sent: {e}");
    }
    // If the reply cannot be queued, because the remote is not reading, send a "no reply" frame instead. That frame is
    // exempt from the limit on unsent bytes, which is safe because it is smaller than the request that caused it.
    if !frame.and_then(Result::ok).is_some_and(|frame| out.send(frame)) {
        out.send_always(frame::no_reply(call_id));
    }
}

/// Formats the remote side for log lines.
struct Initiator<'a>(SocketAddr, &'a Hello);

impl std::fmt::Display for Initiator<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(remote, hello) = self;
        match hello.role {
            Role::Peer => {
                write!(f, "peer {} ({remote}, {:?})", hello.initiator.node_id, hello.lane)
            }
            Role::Client => write!(f, "a client ({remote}, {:?})", hello.lane),
        }
    }
}

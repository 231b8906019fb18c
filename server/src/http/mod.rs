//! A node's HTTP server, which serves `/livez`, `/readyz`, `/metrics`, and the web console at `/`.
//!
//! The server is read-only, with one exception: a client on the loopback interface may ask for permission to stop the
//! node (its *stop turn*).
//!
//! The console deliberately has no actions, because a read-only page cannot be tricked into making a change. Instead,
//! it shows the command that the operator should run.
//!
//! | file | job |
//! |---|---|
//! | `connections`, `encrypted`, `message` | a minimal HTTP server: connection limits, TLS, requests and responses |
//! | `routes`, `access` | maps paths to responses, and decides who may see the console |
//! | `gateway` | a gateway's HTTP server, which has only `/livez`, `/readyz` and `/metrics` |
//! | `standby` | a standby's HTTP server, which has the same three paths |
//! | `startup` | records what a starting node is waiting for |
//! | `metrics` | the Prometheus metrics |
//! | `console`, `page` | the console's JSON API and its static files |
//! | `history` | samples rates and latencies for the console's charts |
//! | `events` | records recent changes in the cluster's health |
//! | `queues` | scans the keyspace for the longest queues |

mod access;
mod connections;
mod console;
mod encrypted;
mod events;
pub(crate) mod gateway;
mod history;
mod message;
mod metrics;
mod queues;
mod routes;
pub(crate) mod standby;
mod startup;

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crossbeam_channel::bounded;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_rpc::tcp::{Accepting, Listener, TlsAcceptor as _, TlsServer};
use oarlock_sync::threads::Thread;

use self::connections::TimedSocket;
use self::encrypted::Encrypted;
use self::history::History;
use self::message::exchange;
use self::queues::QueueFinder;
use self::routes::{Routes, RunningNode};
pub(crate) use self::startup::Startup;
use crate::error::Error;
use crate::health::monitor::Monitor;

/// A running HTTP server. Dropping this value closes its address.
pub(crate) struct HttpServer {
    routes: Arc<Routes>,
    _accepting: Accepting,
    history_thread: Option<Thread>,
}

/// Binds `address`. Returns the listener and the address that was actually bound.
pub(crate) fn listen(address: &str) -> Result<(Listener, SocketAddr), Error> {
    let listener = Listener::bind(address).map_err(|error| {
        Error::Config(format!(
            "cannot listen on {address}: {error}; give --http-addr a free port, and an address \
             of this machine or 0.0.0.0"
        ))
    })?;
    let bound = listener.local_addr();
    Ok((
        listener,
        bound.map_err(|reason| Error::io(format!("cannot listen on {address}"), reason))?,
    ))
}

/// Serves the single request of a connection. A node with a certificate also accepts plaintext, so that health probes
/// and Prometheus do not need TLS.
fn serve(socket: &mut TimedSocket, routes: &Routes, tls: Option<&TlsServer>) -> io::Result<()> {
    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 0x16;

    let client = socket.client_addr()?;
    let Some(tls) = tls else {
        return exchange(socket, |request| routes.respond_in_plaintext(request, client));
    };
    if socket.peek_byte()? != HANDSHAKE {
        return exchange(socket, |request| routes.respond_without_console(request, client));
    }

    let mut stream = Encrypted::accept(socket, tls.begin()?)?;
    let name = stream.certificate_name();
    exchange(&mut stream, |request| routes.respond(request, client, name.as_deref()))?;
    stream.end()
}

/// An entry point for the fuzzer: handles the request in `stream` like a node that is still starting. Returns whether
/// the ACL of `front` would let that request see the console.
pub fn answer_http_while_starting(
    stream: &mut (impl Read + Write),
    front: &Arc<FrontEnd>,
) -> io::Result<bool> {
    let client = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut is_admitted = false;
    exchange(stream, |request| {
        is_admitted = access::check(front, request.authorization.as_deref(), None, client).is_ok();
        Routes::default().respond(request, client, None)
    })?;
    Ok(is_admitted)
}

impl HttpServer {
    /// Starts serving at `address`. With `tls`, the console is available only over HTTPS.
    pub(crate) fn open(
        address: &str,
        tls: Option<Arc<TlsServer>>,
        startup: &Arc<Startup>,
    ) -> Result<Self, Error> {
        let (listener, bound) = listen(address)?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        log::info!("the console and the metrics are at {scheme}://{bound}/");

        let routes = Arc::new(Routes {
            startup: Arc::clone(startup),
            address: address.to_owned(),
            ..Routes::default()
        });
        let served = Arc::clone(&routes);
        let accepting =
            connections::accept(listener, move |socket| serve(socket, &served, tls.as_deref()));
        let accepting =
            accepting.map_err(|reason| Error::io("cannot start the thread for HTTP", reason))?;
        Ok(Self { routes, _accepting: accepting, history_thread: None })
    }

    /// Attaches the node once it has started, and starts sampling for the charts. Until then, the server reports that
    /// the node is starting.
    pub(crate) fn show(
        &mut self,
        monitor: &Arc<Monitor>,
        front: &Arc<FrontEnd>,
    ) -> Result<(), Error> {
        let node = Arc::clone(self.routes.node.get_or_init(|| {
            Arc::new(RunningNode {
                monitor: Arc::clone(monitor),
                front: Arc::clone(front),
                history: History::default(),
                queues: QueueFinder::default(),
            })
        }));

        let (stop, stopped) = bounded(0);
        let sample = move || node.history.run(&node.front, &node.monitor, &stopped);
        let thread = Thread::needed("http-history").spawn(sample).map_err(|reason| {
            Error::io("cannot start the thread for the console's charts", reason)
        })?;
        self.history_thread = Some(thread.stopped_by(move || drop(stop)));
        Ok(())
    }
}

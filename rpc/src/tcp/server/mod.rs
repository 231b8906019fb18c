//! The server side: accepts connections, and passes their requests to services.

mod connection;
mod foreign_peers;
mod gate;
mod listener;
mod options;
mod refusals;
mod registry;

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use foreign_peers::ForeignPeers;
pub use gate::{Admission, Caller, Gate};
pub use listener::{Accepting, Listener};
pub use options::ServerOptions;

use crate::tcp::silence::SILENCE_MAX;
use crate::tcp::stream::Stream;
use connection::Shared;
use refusals::RefusalLog;
use registry::{NotAdmitted, Registry};

/// The code under which `RefusalLog` rate-limits log lines about connections that exceed the
/// server's limits.
const NO_ROOM: u8 = u8::MAX;

/// A TCP server. Dropping it calls [`TcpServer::shutdown`].
pub struct TcpServer {
    shared: Arc<Shared>,
    local_addr: Option<SocketAddr>,
    accepting: Mutex<Option<Accepting>>,
}

impl TcpServer {
    /// Listens on `address` (port 0: any free port, see [`TcpServer::local_addr`]).
    pub fn bind(address: impl ToSocketAddrs, options: ServerOptions) -> io::Result<Self> {
        Self::listen(Listener::bind(address)?, options)
    }

    /// Starts a server on a `listener` that is already bound. This is for programs that must know
    /// the port before they can create their services.
    pub fn listen(listener: impl Into<Listener>, options: ServerOptions) -> io::Result<Self> {
        let listener = listener.into();
        let mut server = Self::unbound(options);
        server.local_addr = Some(listener.local_addr()?);
        let shared = Arc::clone(&server.shared);
        let name = shared.thread_name("accept");
        let accepting =
            listener.accept(&name, move |stream| serve_stream(&shared, stream.into()))?;
        *server.accepting.get_mut() = Some(accepting);
        Ok(server)
    }

    /// A server without a listener, for the streams that [`TcpServer::serve_stream`] gets.
    pub fn unbound(options: ServerOptions) -> Self {
        Self::new(options, None, SILENCE_MAX)
    }

    /// Like [`unbound`](Self::unbound), but `gate` chooses the service for each client, in place of
    /// [`ServerOptions::client_service`].
    pub fn with_gate(options: ServerOptions, gate: Gate) -> Self {
        Self::new(options, Some(gate), SILENCE_MAX)
    }

    pub(super) fn new(options: ServerOptions, gate: Option<Gate>, silence_max: Duration) -> Self {
        let registry = Registry::new(options.connections_max, options.handshaking_max);
        let refusals = RefusalLog::default();
        let foreign_peers = ForeignPeers::default();
        let shared =
            Arc::new(Shared { options, gate, registry, refusals, foreign_peers, silence_max });
        Self { shared, local_addr: None, accepting: Mutex::new(None) }
    }

    /// Changes [`ServerOptions::connections_max`]. Lowering it does not close existing connections.
    #[doc(hidden)]
    pub fn set_connections_max(&self, connections_max: usize) {
        self.shared.registry.set_connections_max(connections_max);
    }

    /// The nodes of other clusters that try to connect to this server as one of their members.
    #[doc(hidden)]
    pub fn foreign_peers(&self) -> &ForeignPeers {
        &self.shared.foreign_peers
    }

    /// The address this server listens on, or listened on; `None` without a listener.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addr
    }

    /// Serves a connection that the caller has accepted, and from which nothing has been read. If
    /// the port also serves another protocol, the caller can peek at the first byte: an RPC
    /// connection begins with [`FIRST_BYTE`](super::FIRST_BYTE).
    ///
    /// Returns at once. The connection is closed if the server has too many.
    pub fn serve_stream(&self, stream: TcpStream) {
        self.serve(stream.into());
    }

    /// Like [`serve_stream`](Self::serve_stream), for a connection that may use TLS.
    pub fn serve(&self, stream: Stream) {
        serve_stream(&self.shared, stream);
    }

    /// Closes the listener and all connections, and joins all threads. Idempotent.
    ///
    /// The caller must hold no lock that a handler takes. A handler may call this.
    pub fn shutdown(&self) {
        self.shared.registry.refuse_all();
        let accepting = self.accepting.lock().take();
        drop(accepting);
        self.shared.registry.close_all();
    }
}

impl Drop for TcpServer {
    fn drop(&mut self) {
        self.shutdown();
    }
}

fn serve_stream(shared: &Arc<Shared>, stream: Stream) {
    let socket = stream.socket();
    let (remote, shutdown_handle) = match (socket.peer_addr(), socket.try_clone()) {
        (Ok(remote), Ok(shutdown_handle)) => (remote, shutdown_handle),
        (Err(e), _) | (_, Err(e)) => {
            log::debug!(target: "NETW", "a connection was gone before it was served: {e}");
            return;
        }
    };
    let reader_shared = Arc::clone(shared);
    let admitted = shared.registry.admit(shutdown_handle, shared.thread_name("in"), move |id| {
        // Deregisters the connection even if a handler panics.
        let _deregister = Deregister { shared: &reader_shared, id };
        connection::serve(&reader_shared, id, stream, remote);
    });
    match admitted {
        Ok(()) | Err(NotAdmitted::Stopped) => {}
        Err(e) => shared.refusals.log(remote, NO_ROOM, e),
    }
}

/// Takes a connection out of the registry when its reader ends.
struct Deregister<'a> {
    shared: &'a Shared,
    id: u64,
}

impl Drop for Deregister<'_> {
    fn drop(&mut self) {
        self.shared.registry.leave(self.id);
    }
}

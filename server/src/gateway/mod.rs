//! [`Gateway`]: runs next to an application, gives it a single plain Redis address, and hides node failures from it.

mod config;
mod handover;
mod password_file;
mod sockets;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::resp::{RespListener, RespOptions};
use oarlock_node::StartError;
use oarlock_raft::memory::{self, Watch};
use oarlock_rpc::tcp::{Accepting, TlsClient};
use oarlock_shards::node::gateway::{GatewayOptions, NodeAccess, RunningGateway};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

pub use self::config::GatewayConfig;
use self::handover::{HandoverServer, Predecessor};
use self::password_file::PasswordFile;
use self::sockets::{Inherited, Listeners};
use crate::error::Error;
use crate::handle::{Handle, Stage};
use crate::http;
use crate::lifecycle::open_files;
use crate::unix_socket::set_mode;

/// The clients' buffers may use the memory limit divided by this number. The rest is left free because requests and
/// replies are also copied as they pass through the gateway.
const CLIENTS_FRACTION: u64 = 4;

/// The interval of the checks in [`Parts::run`]. They do not run on the heartbeat thread, because reading a file may
/// block.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// After a handover, a gateway keeps serving until none of its connections is younger than this. The successor serves
/// new connections meanwhile, so no client waits.
const RECENT_AFTER_HANDOVER: Duration = Duration::from_secs(10);

/// The same for a gateway with the service manager's sockets. The time is shorter, because the next gateway starts only
/// after this one has exited, and new connections wait until then.
const RECENT_WITH_ACTIVATION: Duration = Duration::from_secs(2);

/// One running gateway. Dropping it is a [`shutdown`](Self::shutdown) whose error is only logged.
///
/// A gateway serves Redis clients like a node, but stores no data and does not vote. After a failover it retries a
/// command at the new leader, and deduplication ensures that the command takes effect only once. Its clients therefore
/// notice a node failure only as a short pause.
///
/// ```
/// use oarlock_server::{Config, FixedMembers, Gateway, GatewayConfig, Server};
///
/// # let dir = tempfile::tempdir()?;
/// # let node = Server::start(Config::new(dir.path(), FixedMembers::new(1, "127.0.0.1:0", "127.0.0.1:0")))?;
/// # let nodes = [node.serving().expect("the node waits for no other").client_addrs[0].to_string()];
/// let gateway = Gateway::start(GatewayConfig::new(nodes, "127.0.0.1:0"))?;
///
/// let client = redis::Client::open(format!("redis://{}", gateway.client_addrs()[0]))?;
/// let count: u64 = redis::cmd("INCR").arg("visits").query(&mut client.get_connection()?)?;
/// assert_eq!(count, 1);
///
/// gateway.shutdown()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "dropping a gateway stops it"]
pub struct Gateway {
    handle: Handle,
    client_addrs: Vec<SocketAddr>,
    thread: Option<Thread>,
    /// Why the gateway has stopped by itself. Its thread sets this before it exits.
    failure: Arc<Mutex<Option<Error>>>,
}

/// The components of a gateway, in the order in which they are dropped.
///
/// The client listener (`port`) must be dropped before `running`, which owns the connections to the nodes. While the
/// listener closes, it still needs those connections: for each queue element that a client has popped, it tells the
/// cluster whether the element was delivered (ack) or must be put back (nack).
struct Parts {
    handover: Option<HandoverServer>,
    http: Option<Accepting>,
    port: RespListener,
    _following: Watch,
    running: RunningGateway,
    password_file: Option<PasswordFile>,
    /// Whether the service manager keeps the listening sockets open after this gateway has exited.
    is_activated: bool,
}

impl Gateway {
    /// Starts a gateway, and returns once it is listening. It does not wait for the nodes, and serves commands as soon
    /// as one of them responds.
    pub fn start(config: GatewayConfig) -> Result<Self, Error> {
        Self::start_with(config, Handle::default())
    }

    /// Like [`start`](Self::start), with a new `handle` by which another thread can stop the gateway.
    pub fn start_with(config: GatewayConfig, handle: Handle) -> Result<Self, Error> {
        Self::start_activated(config, handle, Vec::new())
    }

    /// Like [`start_with`](Self::start_with), with the listening `sockets` that a service manager has passed. `config`
    /// must name the address of each of them.
    #[doc(hidden)]
    pub fn start_activated(
        config: GatewayConfig,
        handle: Handle,
        sockets: Vec<OwnedFd>,
    ) -> Result<Self, Error> {
        let config = config.checked()?;
        if !handle.take() {
            return Err(Error::Config(
                "this handle has already been used to start something; create a new one".to_owned(),
            ));
        }

        let _entered = handle.thread_supervisor().enter();
        handle.enter(Stage::Starting);
        let (parts, client_addrs, predecessor) = Parts::start(&config, &handle, sockets)?;
        let stopped = handle.clone();
        let failure = Arc::new(Mutex::new(None));
        let reported = Arc::clone(&failure);
        let thread = Thread::needed("gateway").spawn(move || {
            let result = parts.run(&stopped);
            *reported.lock() = result.err();
            log::info!("stopped");
        });
        let thread = thread.map_err(StartError::Thread)?;

        // This must be the last step, so that a failed start leaves the predecessor running.
        if let Some(predecessor) = predecessor {
            predecessor.release();
        }
        Ok(Self { handle, client_addrs, thread: Some(thread), failure })
    }

    /// The bound TCP addresses for Redis clients. A host name may resolve to several.
    pub fn client_addrs(&self) -> &[SocketAddr] {
        &self.client_addrs
    }

    /// A handle by which other threads can stop the gateway.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Waits until the gateway has stopped. Returns `Ok` if it was stopped through a [`Handle`] or by a handover, and
    /// [`Error::ClusterReplaced`] if it has stopped by itself after a restore.
    pub fn wait(mut self) -> Result<(), Error> {
        self.join()
    }

    /// Stops the gateway gracefully. It replies to the commands that have already arrived. For each queue element that
    /// a client has popped, it tells the cluster whether the element was delivered (ack) or must be put back (nack). It
    /// then closes all connections.
    pub fn shutdown(self) -> Result<(), Error> {
        self.handle.stop();
        self.wait()
    }

    fn join(&mut self) -> Result<(), Error> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        // A panic is reported through the supervisor, below.
        drop(thread.finish());
        let lost = self.handle.thread_supervisor().lost().map(Error::ThreadLost);
        lost.or(self.failure.lock().take()).map_or(Ok(()), Err)
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if self.thread.is_some() {
            self.handle.stop();
            self.join().unwrap_or_else(|error| log::error!("{error}"));
        }
    }
}

impl Parts {
    /// Also returns the TCP addresses for clients, and the gateway that this one replaces.
    fn start(
        config: &GatewayConfig,
        handle: &Handle,
        activated: Vec<OwnedFd>,
    ) -> Result<(Self, Vec<SocketAddr>, Option<Predecessor>), Error> {
        let GatewayConfig {
            join,
            credentials,
            password_file,
            tls,
            client_password,
            name,
            wait,
            split_writes,
            ..
        } = config.clone();
        let mut access = NodeAccess::default();
        let tls =
            tls.map(TlsClient::load).transpose().map_err(|it| Error::Config(it.to_string()))?;
        access.tls = tls.map(|tls| Arc::new(tls) as _);
        let mut password_file =
            password_file.and_then(|path| PasswordFile::new(path, credentials.clone()));
        access.credentials = password_file.as_mut().and_then(PasswordFile::reload).or(credentials);

        let clients_max = open_files::connection_limits(RespOptions::default().clients_max).clients;
        let no_threads = |reason| Error::io("cannot start the gateway's threads", reason);
        let options = GatewayOptions {
            name,
            join,
            access,
            request_timeout: wait,
            splits_writes: split_writes,
        };
        let front_options = RespOptions { password: client_password, ..limits(clients_max) };
        let running = RunningGateway::start(options, front_options).map_err(no_threads)?;

        let front = Arc::clone(running.front());
        let following = memory::watch(move || front.resize(&limits(clients_max)));

        let is_activated = !activated.is_empty();
        let (predecessor, inherited) = inherit(config, &running, handle, activated)?;
        let lacks_predecessor = config.takes_over && !is_activated && predecessor.is_none();
        let mut listeners = Listeners::open(config, inherited).map_err(|error| {
            if lacks_predecessor { note_missing_predecessor(error, config) } else { error }
        })?;
        log_start(config);
        let shared = if listeners.handover.is_some() { listeners.share() } else { Ok(Vec::new()) };
        let shared =
            shared.map_err(|reason| Error::io("cannot duplicate a listening socket", reason))?;

        let http = listeners.http.map(|it| http::gateway::open(it, &running)).transpose()?;
        let first = listeners.tcp.or_else(|| listeners.unix.take());
        let first = first.expect("a checked configuration has an address for clients");
        let port =
            RespListener::start(first, Arc::clone(running.front()), None).map_err(no_threads)?;
        listeners.unix.map_or(Ok(()), |it| port.serve_unix_socket(it)).map_err(no_threads)?;
        let handover = listeners.handover.zip(config.handover_socket.clone());
        let handover = handover
            .map(|(listener, path)| HandoverServer::start(listener, path, shared, handle.clone()));
        let handover = handover.transpose().map_err(no_threads)?;

        // The predecessor shares this file, so its mode changes last: a failed start must leave the old mode. The
        // service manager's file keeps the mode from its socket unit.
        if let Some(socket) = config.unix_socket.as_ref().filter(|_| predecessor.is_some()) {
            set_mode(&socket.path, socket.mode).map_err(|reason| {
                Error::io(format!("cannot set the mode of {}", socket.path.display()), reason)
            })?;
        }

        let parts = Self {
            handover,
            http,
            port,
            _following: following,
            running,
            password_file,
            is_activated,
        };
        Ok((parts, listeners.client_addrs, predecessor))
    }

    /// Passes changes of the password on until `handle` is asked to stop or the cluster is replaced, and then stops the
    /// gateway.
    fn run(mut self, handle: &Handle) -> Result<(), Error> {
        while handle.stop_requests().recv_timeout(CHECK_INTERVAL).is_err() {
            if self.running.is_cluster_replaced() {
                return Err(Error::ClusterReplaced);
            }
            if let Some(credentials) = self.password_file.as_mut().and_then(PasswordFile::reload) {
                self.running.set_credentials(credentials);
            }
        }

        let has_handed_over = self.handover.take().is_some_and(HandoverServer::close);
        drop(self.http.take());
        if has_handed_over {
            self.port.shutdown_after_recent_connections(RECENT_AFTER_HANDOVER);
        } else if self.is_activated {
            self.port.shutdown_after_recent_connections(RECENT_WITH_ACTIVATION);
        }
        Ok(())
    }
}

/// Returns the sockets of the service manager, or else those of the gateway that `running` is to replace.
fn inherit(
    config: &GatewayConfig,
    running: &RunningGateway,
    handle: &Handle,
    activated: Vec<OwnedFd>,
) -> Result<(Option<Predecessor>, Inherited), Error> {
    if let Some(path) = &config.handover_socket
        && config.takes_over
        && activated.is_empty()
    {
        let connected = Predecessor::connect(path, running, handle).map_err(|reason| {
            Error::io(format!("cannot take over from the gateway at {}", path.display()), reason)
        })?;
        if let Some((predecessor, sockets)) = connected {
            return Ok((Some(predecessor), Inherited::from_predecessor(sockets)));
        }
    }
    Ok((None, Inherited::from_service_manager(activated)))
}

/// If `error` says that an address is in use, adds the likely cause: the gateway that this one was to replace has a
/// different handover socket.
fn note_missing_predecessor(error: Error, config: &GatewayConfig) -> Error {
    let is_in_use = matches!(
        &error,
        Error::Start(StartError::Listen { reason, .. }) | Error::Io { reason, .. }
            if reason.kind() == ErrorKind::AddrInUse
    );
    let Some(path) = config.handover_socket.as_ref().filter(|_| is_in_use) else { return error };
    Error::io(
        format!("no gateway was found at {} (check --handover-socket)", path.display()),
        io::Error::new(ErrorKind::AddrInUse, error.to_string()),
    )
}

fn log_start(GatewayConfig { name, client_addr, unix_socket, join, .. }: &GatewayConfig) {
    let tcp = Some(client_addr.clone()).filter(|it| !it.is_empty());
    let unix = unix_socket.as_ref().map(|it| it.path.display().to_string());
    let addresses: Vec<_> = tcp.into_iter().chain(unix).collect();
    log::info!(
        "the gateway {name} serves clients on {}, and joins {}",
        addresses.join(" and "),
        join.join(", ")
    );
}

/// Computes the options of the Redis front end from the current memory limit. A gateway uses a single event loop,
/// because that combines its clients' commands into the largest batches.
fn limits(clients_max: usize) -> RespOptions {
    let defaults = RespOptions::default();
    let share = usize::try_from(memory::limit().bytes / CLIENTS_FRACTION).unwrap_or(usize::MAX);
    let clients_bytes_max = defaults.clients_bytes_max.min(share);
    RespOptions { clients_max, clients_bytes_max, threads: 1, ..defaults }
}

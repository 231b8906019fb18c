//! What all connections share: the store, the options, the list of clients, and the counters for `INFO`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_keyspace::Protocol;
use parking_lot::Mutex;

use super::Store;
use super::event_queue::ClientHandle;
use crate::error::ExecuteError;

/// How a front end runs.
#[derive(Clone, Debug)]
pub struct RespOptions {
    /// What `AUTH` must say; `None` lets all clients in.
    pub password: Option<String>,
    /// The most clients at a time. Default: 10,000.
    pub clients_max: usize,
    /// What all clients together may keep in memory, in bytes: replies that they have yet to take, commands of which some
    /// is still to come, and transactions. Beyond it, the client that keeps most is disconnected. Default: 1 GiB.
    pub clients_bytes_max: usize,
    /// A client that takes nothing of a reply for this long is disconnected. Default: 10 s.
    pub write_timeout: Duration,
    /// How long a shutdown waits for commands in flight to be answered. Default: 3 s.
    pub shutdown_grace: Duration,
    /// How many threads share the connections; at least one. Default: half as many as there are
    /// processors, and at most four: what one thread takes at a time is executed as one request.
    pub threads: usize,
}

impl Default for RespOptions {
    fn default() -> Self {
        Self {
            password: None,
            clients_max: 10_000,
            clients_bytes_max: 1 << 30,
            write_timeout: Duration::from_secs(10),
            shutdown_grace: Duration::from_secs(3),
            threads: thread::available_parallelism().map_or(1, |n| (n.get() / 2).clamp(1, 4)),
        }
    }
}

/// The part of the front end that is not a connection.
pub struct FrontEnd {
    pub(super) store: Arc<dyn Store>,
    pub(super) options: RespOptions,
    pub(super) clients: Clients,
    pub(super) stats: Stats,
    /// What the clients of all threads keep in memory, as far as it is much.
    pub(super) kept_bytes: Arc<AtomicUsize>,
    pub(super) started: Instant,
}

impl FrontEnd {
    /// A front end of `store` without clients.
    pub fn new(store: Arc<dyn Store>, options: RespOptions) -> Arc<Self> {
        Arc::new(Self {
            store,
            options,
            clients: Clients::default(),
            stats: Stats::default(),
            kept_bytes: Arc::default(),
            started: Instant::now(),
        })
    }

    /// One more client, if there may be one more.
    pub(super) fn add_client(
        &self,
        addrs: Option<(SocketAddr, SocketAddr)>,
        handle: Option<ClientHandle>,
    ) -> Option<Arc<Client>> {
        self.clients.add(&self.options, addrs, handle)
    }

    /// Whether `given` is the password. Takes the same time wherever they differ.
    pub(super) fn is_password(&self, given: &[u8]) -> bool {
        let Some(password) = &self.options.password else { return false };
        let differing = password.bytes().zip(given).fold(0, |acc, (a, b)| acc | (a ^ b));
        differing == 0 && password.len() == given.len()
    }
}

/// There are counters for so many commands.
pub(super) const COMMANDS_MAX: usize = 255;

/// Errors of further codes are not counted.
const ERROR_CODES_MAX: usize = 128;

/// Counts since the start or the last `CONFIG RESETSTAT`, for `INFO`.
#[derive(Debug)]
pub(super) struct Stats {
    /// By [`Spec::id`](super::commands::Spec::id).
    pub(super) commands: Box<[CommandStats]>,
    /// Error replies, by their first word.
    errors: Mutex<BTreeMap<String, u64>>,
    pub(super) connections: AtomicU64,
    pub(super) rejected_connections: AtomicU64,
    pub(super) evicted_clients: AtomicU64,
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
}

/// The counters of one command.
#[derive(Debug, Default)]
pub(super) struct CommandStats {
    pub(super) calls: AtomicU64,
    /// How long all calls took together, in microseconds. A command on data takes as long as its way through the cluster.
    pub(super) micros: AtomicU64,
    /// How many were refused before they were executed.
    pub(super) rejected: AtomicU64,
    pub(super) failed: AtomicU64,
}

impl Default for Stats {
    fn default() -> Self {
        Self {
            commands: (0..COMMANDS_MAX).map(|_| CommandStats::default()).collect(),
            errors: Mutex::default(),
            connections: AtomicU64::new(0),
            rejected_connections: AtomicU64::new(0),
            evicted_clients: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        }
    }
}

impl Stats {
    /// Counts a command that was executed, and its error reply if it has one.
    pub(super) fn count_call(&self, command: u8, took: Duration, error: Option<&str>) {
        let stats = &self.commands[usize::from(command)];
        stats.calls.fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if micros > 0 {
            stats.micros.fetch_add(micros, Ordering::Relaxed);
        }
        if let Some(error) = error {
            stats.failed.fetch_add(1, Ordering::Relaxed);
            self.count_error(error);
        }
    }

    /// Counts a command that was refused before it was executed.
    pub(super) fn count_rejection(&self, command: Option<u8>, error: &str) {
        if let Some(command) = command {
            self.commands[usize::from(command)].rejected.fetch_add(1, Ordering::Relaxed);
        }
        self.count_error(error);
    }

    fn count_error(&self, error: &str) {
        let code = error.split(' ').next().unwrap_or_default();
        let mut errors = self.errors.lock();
        // Scripts choose their own codes.
        if (errors.len() < ERROR_CODES_MAX && code.len() <= 32) || errors.contains_key(code) {
            *errors.entry(code.to_owned()).or_default() += 1;
        }
    }

    /// Error replies, by their first word.
    pub(super) fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Begins to count anew.
    pub(super) fn reset(&self) {
        let of_commands =
            self.commands.iter().flat_map(|CommandStats { calls, micros, rejected, failed }| {
                [calls, micros, rejected, failed]
            });
        let Self {
            connections, rejected_connections, evicted_clients, bytes_in, bytes_out, ..
        } = self;
        let others = [connections, rejected_connections, evicted_clients, bytes_in, bytes_out];
        of_commands.chain(others).for_each(|counter| counter.store(0, Ordering::Relaxed));
        self.errors.lock().clear();
    }
}

/// Whether clients repeat a command by themselves after this error.
pub(super) fn is_repeated(error: &ExecuteError) -> bool {
    matches!(error, ExecuteError::NoLeader { .. } | ExecuteError::Stopped | ExecuteError::Busy)
}

/// The reply that tells why a command was not answered. Clients repeat a command by themselves after the
/// first words used here, except after `UNKNOWNRESULT`, `MISCONF` and `ERR`.
pub(super) fn error_reply(error: &ExecuteError) -> String {
    let code = match error {
        ExecuteError::NoLeader { .. } | ExecuteError::Stopped => "CLUSTERDOWN",
        ExecuteError::UnknownResult { .. } => "UNKNOWNRESULT",
        ExecuteError::Busy => "TRYAGAIN",
        // Redis uses this word if it cannot write its disk. Clients do not repeat the command by themselves, which would be no
        // use.
        ExecuteError::NoSpace => "MISCONF",
        ExecuteError::TooLarge => "ERR",
    };
    format!("{code} {error}")
}

/// What is known of one client.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) addr: String,
    pub(super) local_addr: String,
    pub(super) connected: Instant,
    /// Where it is served; `None` if it is on no socket.
    handle: Option<ClientHandle>,
    about: Mutex<About>,
}

/// What a client says of itself, and its last command.
#[derive(Clone, Debug)]
pub(super) struct About {
    pub(super) name: String,
    pub(super) lib_name: String,
    pub(super) lib_ver: String,
    pub(super) protocol: Protocol,
    pub(super) last_command: &'static str,
    pub(super) last_active: Instant,
    /// Whether it has given the password, if one is needed.
    pub(super) is_authenticated: bool,
    /// How many bytes had come that were not executed when the last command began, its own included.
    pub(super) query_bytes: usize,
    /// How many commands are queued for a transaction, if there is one.
    pub(super) queued: Option<usize>,
    pub(super) db: u8,
    /// How many keys it watches.
    pub(super) watched: usize,
}

impl Client {
    /// A copy of what is known of the client now.
    pub(super) fn about(&self) -> About {
        self.about.lock().clone()
    }

    /// Changes what is known of the client.
    pub(super) fn update(&self, f: impl FnOnce(&mut About)) {
        f(&mut self.about.lock());
    }

    /// Ends the connection once what has come by now is answered, though more comes.
    pub(super) fn disconnect(&self) {
        if let Some(handle) = &self.handle {
            handle.disconnect();
        }
    }

    /// Its line in `CLIENT LIST`.
    pub(super) fn line(&self) -> String {
        let about = self.about();
        let (age, idle) = (self.connected.elapsed().as_secs(), about.last_active.elapsed());
        let mut line = format!("id={} addr={} laddr={} ", self.id, self.addr, self.local_addr);
        let multi = about.queued.map_or_else(|| "-1".to_owned(), |n| n.to_string());
        let (db, watched) = (about.db, about.watched);
        let flags = if about.queued.is_some() { "x" } else { "N" };
        // Writing to a string cannot fail.
        let _ = write!(
            line,
            "fd=-1 name={} age={age} idle={} flags={flags} db={db} sub=0 psub=0 ssub=0 multi={multi} watch={watched} qbuf={} \
             qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={} \
             user=default redir=-1 resp={} lib-name={} lib-ver={}",
            about.name,
            idle.as_secs(),
            about.query_bytes,
            about.last_command,
            about.protocol.number(),
            about.lib_name,
            about.lib_ver,
        );
        line
    }
}

/// All clients.
#[derive(Default)]
pub(super) struct Clients {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    connected: BTreeMap<u64, Arc<Client>>,
}

impl State {
    /// Takes out the client that has sent nothing for longest, of those that have not given the password.
    fn remove_unauthenticated(&mut self) -> Option<Arc<Client>> {
        let clients = self.connected.values().filter_map(|client| {
            let about = client.about.lock();
            (!about.is_authenticated).then_some((about.last_active, client.id))
        });
        let (_, id) = clients.min()?;
        self.connected.remove(&id)
    }
}

impl Clients {
    /// Adds a client. If there are as many as allowed, one that has not given the password has to go; otherwise clients
    /// without the password could keep out clients that have it.
    pub(super) fn add(
        &self,
        options: &RespOptions,
        addrs: Option<(SocketAddr, SocketAddr)>,
        handle: Option<ClientHandle>,
    ) -> Option<Arc<Client>> {
        let mut state = self.state.lock();
        let is_full = state.connected.len() >= options.clients_max;
        let removed = if is_full { Some(state.remove_unauthenticated()?) } else { None };
        state.last_id += 1;
        let now = Instant::now();
        let (addr, local_addr) =
            addrs.map_or_else(Default::default, |(a, l)| (a.to_string(), l.to_string()));
        let about = About {
            name: String::new(),
            lib_name: String::new(),
            lib_ver: String::new(),
            protocol: Protocol::Resp2,
            last_command: "NULL",
            last_active: now,
            is_authenticated: options.password.is_none(),
            query_bytes: 0,
            queued: None,
            db: 0,
            watched: 0,
        };
        let client = Arc::new(Client {
            id: state.last_id,
            addr,
            local_addr,
            connected: now,
            handle,
            about: Mutex::new(about),
        });
        state.connected.insert(client.id, Arc::clone(&client));
        drop(state);
        if let Some(removed) = removed {
            removed.disconnect();
        }
        Some(client)
    }

    /// Takes a client out.
    pub(super) fn remove(&self, id: u64) {
        self.state.lock().connected.remove(&id);
    }

    /// All clients that are connected, by id.
    pub(super) fn all(&self) -> Vec<Arc<Client>> {
        self.state.lock().connected.values().cloned().collect()
    }

    /// How many are connected.
    pub(super) fn len(&self) -> usize {
        self.state.lock().connected.len()
    }
}

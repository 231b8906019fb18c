//! The client list: what other connections can see of a client, and how they reach it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};
use std::task::Wake;
use std::time::Instant;

use oarlock_keyspace::Protocol;
use oarlock_keyspace::commands::CommandError;
use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_raft::PeerId;
use parking_lot::{Condvar, Mutex};

use super::announcer::Counting;
use super::awaited::Telling;
use super::tracking::{Mode, TrackingStatus};
use crate::listeners::invalidations::Invalidations;
use crate::resp::event_queue::Hold;
use crate::resp::event_queue::{AddressKind, ClientHandle};
use crate::resp::libraries::Need;

/// Each node has a range of this many client ids.
const IDS_PER_NODE: u64 = 100_000_000_000;

/// This many ranges stay below 2⁵³, up to which JavaScript's numbers are exact.
const ID_RANGES: u64 = 90_001;

/// The ids that `node` gives to its clients.
pub(in crate::resp) fn ids_of(node: u64) -> Range<u64> {
    let start = node.wrapping_sub(1) % ID_RANGES * IDS_PER_NODE;
    start..start + IDS_PER_NODE
}

/// One client's entry in the client list.
pub(crate) struct Client {
    pub(in crate::resp) id: u64,
    pub(in crate::resp) addr: String,
    pub(in crate::resp) local_addr: String,
    pub(in crate::resp) connected: Instant,
    /// Reaches the client's connection; `None` if the embedding program owns the socket.
    pub(in crate::resp) handle: Option<ClientHandle>,
    /// Set before the first command, if the connection uses TLS.
    pub(in crate::resp) tls: OnceLock<ClientTls>,
    /// Set before the first command, if the client has a handle.
    pub(in crate::resp) address_kind: OnceLock<AddressKind>,
    /// The invalidations that other clients have redirected to this one.
    pub(in crate::resp) redirected: Invalidations,
    details: Mutex<ClientDetails>,
    /// Used only if this entry represents a gateway. It has the guards of the `CLIENT KILL`
    /// commands that have matched the gateway, until the gateway is told about them.
    kills: Mutex<Option<Vec<Hold>>>,
    /// For a client without a handle: whether it has been woken since it last slept.
    is_woken: Mutex<bool>,
    /// Predicate: `is_woken` is true.
    woken: Condvar,
}

/// What the TLS handshake revealed about a client.
pub(in crate::resp) struct ClientTls {
    /// The common name in the client's verified certificate.
    pub(in crate::resp) certificate_name: Option<String>,
}

/// The changing part of a client's entry: its own description, and the state of its connection.
#[derive(Clone, Debug)]
pub(in crate::resp) struct ClientDetails {
    pub(in crate::resp) name: String,
    pub(in crate::resp) lib_name: String,
    pub(in crate::resp) lib_ver: String,
    pub(in crate::resp) protocol: Protocol,
    pub(in crate::resp) last_command: &'static str,
    pub(in crate::resp) last_active: Instant,
    /// Whether the client has given the password, or none is required.
    pub(in crate::resp) is_authenticated: bool,
    pub(in crate::resp) user: String,
    /// The bytes received but not yet executed when the last command began, including that command.
    pub(in crate::resp) query_bytes: usize,
    /// The number of queued commands, if the client is inside `MULTI`.
    pub(in crate::resp) queued: Option<usize>,
    pub(in crate::resp) db: u8,
    /// The number of keys that the client watches.
    pub(in crate::resp) watched: usize,
    pub(in crate::resp) blocking: Blocking,
    /// The broadcast that informs the other nodes of the keys on which the client is blocked.
    pub(in crate::resp) telling: Weak<Telling>,
    /// The numbers of channels, patterns and shard channels that the client subscribes to.
    pub(in crate::resp) subscriptions: [usize; 3],
    pub(in crate::resp) tracking: Option<TrackingStatus>,
    pub(in crate::resp) is_monitor: bool,
    /// Whether its command waits for the end of `CLIENT PAUSE`, or for eviction.
    pub(in crate::resp) is_postponed: bool,
}

/// Whether a client waits for data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Blocking {
    No,
    Yes,
    /// `CLIENT UNBLOCK` has told the client to stop, as at its time-out or with an error.
    Unblocked {
        is_error: bool,
    },
}

/// Lets the client's processor advance.
impl Wake for Client {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(handle) = &self.handle {
            return handle.wake();
        }
        *self.is_woken.lock() = true;
        self.woken.notify_all();
    }
}

impl Client {
    /// See [`ClientTls::certificate_name`].
    pub(in crate::resp) fn certificate_name(&self) -> Option<&str> {
        self.tls.get()?.certificate_name.as_deref()
    }

    /// Whether the client has come to the Sentinel address.
    pub(in crate::resp) fn is_at_sentinel(&self) -> bool {
        self.address_kind.get().is_some_and(|address_kind| address_kind.is_sentinel())
    }

    pub(in crate::resp) fn is_at_unix_socket(&self) -> bool {
        self.address_kind.get() == Some(&AddressKind::Unix)
    }

    pub(in crate::resp) fn is_subscriber(&self) -> bool {
        self.details.lock().is_subscriber()
    }

    pub(in crate::resp) fn needs(&self, need: Need) -> bool {
        self.details.lock().needs(need)
    }

    /// Fails unless the node can push messages to this client.
    pub(in crate::resp) fn handle_for_pushes(&self) -> Result<&ClientHandle, CommandError> {
        self.handle.as_ref().ok_or_else(cannot_push)
    }

    /// A copy of the client's current details.
    pub(in crate::resp) fn details(&self) -> ClientDetails {
        self.details.lock().clone()
    }

    /// Changes the client's details.
    pub(in crate::resp) fn update(&self, change: impl FnOnce(&mut ClientDetails)) {
        change(&mut self.details.lock());
    }

    /// Closes the connection once the commands received by now are answered.
    pub(in crate::resp) fn disconnect(&self) {
        if let Some(handle) = &self.handle {
            handle.disconnect();
        }
    }

    /// Closes the connection, and drops the commands that have not gone to the store.
    pub(in crate::resp) fn kill(&self, kill: Hold) {
        if let Some(handle) = &self.handle {
            handle.kill(kill);
        } else if let Some(kills) = &mut *self.kills.lock() {
            kills.push(kill);
        }
    }

    /// Makes this entry collect the `CLIENT KILL` commands that match it, until they are
    /// [taken](Self::take_kills). This is for a gateway, which has no socket at an event loop that
    /// could be closed.
    pub(super) fn keep_kills(&self) {
        *self.kills.lock() = Some(Vec::new());
    }

    pub(super) fn take_kills(&self) -> Vec<Hold> {
        self.kills.lock().as_mut().map_or_default(std::mem::take)
    }

    /// Blocks until the client, which has no handle, is woken, or until `deadline`.
    pub(in crate::resp) fn sleep(&self, deadline: Option<Instant>) {
        let mut is_woken = self.is_woken.lock();
        match deadline {
            Some(at) => drop(self.woken.wait_while_until(&mut is_woken, |it| !*it, at)),
            None => self.woken.wait_while(&mut is_woken, |it| !*it),
        }
        *is_woken = false;
    }

    /// Whether the client waits for data.
    pub(in crate::resp) fn blocking(&self) -> Blocking {
        self.details.lock().blocking
    }

    /// The client's line in `CLIENT LIST`. Fields that mean nothing here have fixed values, since
    /// client libraries expect them.
    pub(in crate::resp) fn line(&self) -> String {
        let Self { id, addr, local_addr, .. } = self;
        let details = self.details();
        let ClientDetails {
            name,
            lib_name,
            lib_ver,
            last_command,
            query_bytes,
            db,
            watched,
            user,
            ..
        } = &details;
        let age = self.connected.elapsed().as_secs();
        let idle = details.last_active.elapsed().as_secs();
        let flags = details.flags(self.is_at_unix_socket());
        let [channels, patterns, shard_channels] = details.subscriptions;
        let multi = details.queued.map_or_else(|| "-1".to_owned(), |queued| queued.to_string());
        let resp = details.protocol.number();
        let redirect = details.redirect();

        format!(
            "id={id} addr={addr} laddr={local_addr} fd=-1 name={name} age={age} idle={idle} \
             flags={flags} db={db} sub={channels} psub={patterns} ssub={shard_channels} \
             multi={multi} watch={watched} qbuf={query_bytes} qbuf-free=0 argv-mem=0 multi-mem=0 \
             rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem=0 events=r cmd={last_command} user={user} \
             redir={redirect} resp={resp} lib-name={lib_name} lib-ver={lib_ver}"
        )
    }
}

impl ClientDetails {
    /// Whether `CLIENT LIST` and `INFO` show the client as blocked. That is so if its command waits
    /// for `CLIENT PAUSE` or key eviction. It is also so if the client waits for data, once the
    /// other nodes have been told which keys it waits for.
    pub(in crate::resp) fn is_shown_as_blocked(&self) -> bool {
        self.is_postponed || (self.blocking == Blocking::Yes && Telling::is_over(&self.telling))
    }

    pub(in crate::resp) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    fn needs(&self, need: Need) -> bool {
        need.is_of(&self.lib_name, &self.name)
    }

    /// Which nodes this subscriber's library may query for subscriber counts.
    ///
    /// The library is recognised on the subscriber's own connection, because the connections that
    /// send the queries cannot be told from others.
    pub(super) fn counting(&self) -> Counting {
        if self.needs(Need::NotAnnounced) {
            Counting::AllNodes
        } else if self.needs(Need::NotAnnouncedToMasters) {
            Counting::AllMasters
        } else {
            Counting::OneNode
        }
    }

    /// The client that gets this one's invalidations: 0 for itself, and -1 if it does not track.
    pub(in crate::resp) fn redirect(&self) -> i64 {
        self.tracking.map_or(-1, |it| it.redirect.unwrap_or(0).cast_signed())
    }

    /// The letters of the field `flags`.
    fn flags(&self, is_at_unix_socket: bool) -> String {
        let flags = [
            ('O', self.is_monitor),
            ('P', self.is_subscriber()),
            ('x', self.queued.is_some()),
            ('b', self.is_shown_as_blocked()),
            ('t', self.tracking.is_some()),
            ('R', self.tracking.is_some_and(|it| it.is_redirect_broken)),
            ('B', self.tracking.is_some_and(|it| it.mode == Mode::Broadcast)),
            ('U', is_at_unix_socket),
        ];
        let letters: String = flags.iter().filter(|(_, is_set)| *is_set).map(|it| it.0).collect();
        if letters.is_empty() { "N".to_owned() } else { letters }
    }
}

pub(super) fn cannot_push() -> CommandError {
    CommandError::new("the program that serves this connection cannot push messages to it")
}

/// The client list.
#[derive(Default)]
pub(in crate::resp) struct Clients {
    state: Mutex<ClientList>,
}

#[derive(Default)]
struct ClientList {
    last_id: u64,
    /// The clients by their ids.
    connected: BTreeMap<u64, Arc<Client>>,
}

impl ClientList {
    /// Removes the unauthenticated client that has been idle for longest.
    fn remove_unauthenticated(&mut self) -> Option<Arc<Client>> {
        let clients = self.connected.values().filter_map(|client| {
            let details = client.details.lock();
            (!details.is_authenticated).then_some((details.last_active, client.id))
        });
        let (_, id) = clients.min()?;
        self.connected.remove(&id)
    }
}

impl Clients {
    /// Gives all further clients their ids from the range of `node`.
    pub(in crate::resp) fn take_ids_of(&self, node: PeerId) {
        self.state.lock().last_id = ids_of(node.0).start;
    }

    /// Adds a client with its remote and local address.
    ///
    /// If the list is full, an unauthenticated client is removed to make room, and is returned too.
    /// So such clients cannot lock out those that know the password. Returns `None` if there is no
    /// such client.
    pub(super) fn add(
        &self,
        clients_max: usize,
        is_authenticated: bool,
        addrs: Option<(String, String)>,
        handle: Option<ClientHandle>,
    ) -> Option<(Arc<Client>, Option<Arc<Client>>)> {
        let mut state = self.state.lock();
        let is_full = state.connected.len() >= clients_max;
        let displaced = if is_full { Some(state.remove_unauthenticated()?) } else { None };

        state.last_id += 1;
        let now = Instant::now();
        let (addr, local_addr) = addrs.unwrap_or_default();
        let details = ClientDetails {
            name: String::new(),
            lib_name: String::new(),
            lib_ver: String::new(),
            protocol: Protocol::Resp2,
            last_command: "NULL",
            last_active: now,
            is_authenticated,
            user: DEFAULT_USER.to_owned(),
            query_bytes: 0,
            queued: None,
            db: 0,
            watched: 0,
            blocking: Blocking::No,
            telling: Weak::new(),
            subscriptions: [0; 3],
            tracking: None,
            is_monitor: false,
            is_postponed: false,
        };
        let client = Arc::new(Client {
            id: state.last_id,
            addr,
            local_addr,
            connected: now,
            handle,
            tls: OnceLock::new(),
            address_kind: OnceLock::new(),
            redirected: Invalidations::default(),
            details: Mutex::new(details),
            kills: Mutex::new(None),
            is_woken: Mutex::new(false),
            woken: Condvar::new(),
        });
        state.connected.insert(client.id, Arc::clone(&client));
        Some((client, displaced))
    }

    /// Removes a client, unless it has been displaced already.
    pub(in crate::resp) fn remove(&self, id: u64) {
        self.state.lock().connected.remove(&id);
    }

    /// All clients, in the order of their ids.
    pub(in crate::resp) fn all(&self) -> Vec<Arc<Client>> {
        self.state.lock().connected.values().cloned().collect()
    }

    /// The client with this id.
    pub(in crate::resp) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.state.lock().connected.get(&id).cloned()
    }

    /// The number of clients whose details meet `condition`.
    pub(in crate::resp) fn count(&self, condition: impl Fn(&ClientDetails) -> bool) -> usize {
        let state = self.state.lock();
        state.connected.values().filter(|client| condition(&client.details.lock())).count()
    }

    /// The number of clients.
    pub(in crate::resp) fn len(&self) -> usize {
        self.state.lock().connected.len()
    }
}

//! The client list: what other connections can see of a client, and how they reach it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::Protocol;
use parking_lot::Mutex;

use super::RespOptions;
use crate::resp::event_queue::ClientHandle;

/// One client's entry in the client list.
pub(in crate::resp) struct Client {
    pub(in crate::resp) id: u64,
    pub(in crate::resp) addr: String,
    pub(in crate::resp) local_addr: String,
    pub(in crate::resp) connected: Instant,
    /// Reaches the client's connection; `None` if the embedding program owns the socket.
    handle: Option<ClientHandle>,
    details: Mutex<ClientDetails>,
}

/// The changing part of a client's entry: its own description, and the state of its conversation.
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
    /// The bytes received but not yet executed when the last command began, including that command.
    pub(in crate::resp) query_bytes: usize,
    /// The number of queued commands, if the client is inside `MULTI`.
    pub(in crate::resp) queued: Option<usize>,
    pub(in crate::resp) db: u8,
    /// The number of keys that the client watches.
    pub(in crate::resp) watched: usize,
}

impl Client {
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

    /// The client's line in `CLIENT LIST`. Fields that mean nothing here have fixed values, since
    /// client libraries expect them.
    pub(in crate::resp) fn line(&self) -> String {
        let Self { id, addr, local_addr, .. } = self;
        let details = self.details();
        let ClientDetails {
            name, lib_name, lib_ver, last_command, query_bytes, db, watched, ..
        } = &details;
        let age = self.connected.elapsed().as_secs();
        let idle = details.last_active.elapsed().as_secs();
        let flags = if details.queued.is_some() { "x" } else { "N" };
        let multi = details.queued.map_or_else(|| "-1".to_owned(), |queued| queued.to_string());
        let resp = details.protocol.number();

        format!(
            "id={id} addr={addr} laddr={local_addr} fd=-1 name={name} age={age} idle={idle} \
             flags={flags} db={db} sub=0 psub=0 ssub=0 multi={multi} watch={watched} \
             qbuf={query_bytes} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 \
             tot-mem=0 events=r cmd={last_command} user=default redir=-1 resp={resp} \
             lib-name={lib_name} lib-ver={lib_ver}"
        )
    }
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
    /// Adds a client with its remote and local address.
    ///
    /// If the list is full, an unauthenticated client is removed to make room, and is returned too.
    /// So such clients cannot lock out those that know the password. Returns `None` if there is no
    /// such client.
    pub(super) fn add(
        &self,
        options: &RespOptions,
        addrs: Option<(SocketAddr, SocketAddr)>,
        handle: Option<ClientHandle>,
    ) -> Option<(Arc<Client>, Option<Arc<Client>>)> {
        let mut state = self.state.lock();
        let is_full = state.connected.len() >= options.clients_max;
        let displaced = if is_full { Some(state.remove_unauthenticated()?) } else { None };

        state.last_id += 1;
        let now = Instant::now();
        let (addr, local_addr) = match addrs {
            Some((remote, local)) => (remote.to_string(), local.to_string()),
            None => Default::default(),
        };
        let details = ClientDetails {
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
            details: Mutex::new(details),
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

    /// The number of clients.
    pub(in crate::resp) fn len(&self) -> usize {
        self.state.lock().connected.len()
    }
}

//! The client ends, the servers, and the connections between them.
//!
//! Users refer to ends and servers by name, and may reuse a name. Internally, each end and each
//! server also has a number that is never reused. A call can therefore tell a restarted server from
//! the server to which it was sent.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_rpc_core::Service;

/// Identifies a client end within its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct EndId(u64);

/// Identifies a server within its network. A restarted server is a new incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Incarnation(u64);

/// A service under a name, with the number of requests that it has received.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) incarnation: Incarnation,
    pub(crate) service: Arc<dyn Service>,
    requests: AtomicU64,
}

impl Server {
    /// Counts one request.
    pub(crate) fn count_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of requests that this incarnation has received.
    pub(crate) fn request_count(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct EndState {
    enabled: bool,
    /// The name of the server that the end is connected to.
    server: Option<String>,
}

/// All ends and servers of one network.
#[derive(Default)]
pub(crate) struct Topology {
    end_ids: HashMap<String, EndId>,
    ends: HashMap<EndId, EndState>,
    servers: HashMap<String, Arc<Server>>,
    last_number: u64,
}

impl Topology {
    /// A new end, disabled and connected to nothing.
    ///
    /// # Panics
    /// If there is an end of that name.
    pub(crate) fn make_end(&mut self, name: String) -> EndId {
        let id = EndId(self.next_number());
        let namesake = self.end_ids.get(&name);
        assert!(namesake.is_none(), "a client end named {name:?} already exists");
        self.end_ids.insert(name, id);
        self.ends.insert(id, EndState::default());
        id
    }

    /// Removes an end for good; its name may be used again.
    pub(crate) fn delete_end(&mut self, name: &str) {
        let id = self.end_id(name);
        self.end_ids.remove(name);
        self.ends.remove(&id);
    }

    /// Connects an end to a server's name, once.
    pub(crate) fn connect(&mut self, end: &str, server: String) {
        let state = self.end_mut(end);
        if let Some(connected) = &state.server {
            panic!("client end {end:?} is connected to {connected:?} already");
        }
        state.server = Some(server);
    }

    /// Enables or disables an end.
    pub(crate) fn enable(&mut self, end: &str, enabled: bool) {
        self.end_mut(end).enabled = enabled;
    }

    /// Puts a new server under `name`; returns the one it replaces.
    pub(crate) fn add_server(
        &mut self,
        name: String,
        service: Arc<dyn Service>,
    ) -> Option<Arc<Server>> {
        let incarnation = Incarnation(self.next_number());
        let requests = AtomicU64::new(0);
        let server = Server { name: name.clone(), incarnation, service, requests };
        self.servers.insert(name, Arc::new(server))
    }

    /// Takes away the server under `name`, if there is one.
    pub(crate) fn delete_server(&mut self, name: &str) -> Option<Arc<Server>> {
        self.servers.remove(name)
    }

    /// The server under `name`.
    pub(crate) fn server(&self, name: &str) -> Option<&Arc<Server>> {
        self.servers.get(name)
    }

    /// The server a call from `end` reaches now: `None` if the end is disabled, deleted or not
    /// connected, or if no server has that name.
    pub(crate) fn target(&self, end: EndId) -> Option<&Arc<Server>> {
        let state = self.ends.get(&end).filter(|e| e.enabled)?;
        self.server(state.server.as_deref()?)
    }

    /// Whether a call from `end` still reaches the given incarnation of its server.
    pub(crate) fn reaches(&self, end: EndId, incarnation: Incarnation) -> bool {
        self.target(end).is_some_and(|server| server.incarnation == incarnation)
    }

    fn end_id(&self, name: &str) -> EndId {
        let id = self.end_ids.get(name).copied();
        id.unwrap_or_else(|| panic!("no client end is named {name:?}"))
    }

    fn end_mut(&mut self, name: &str) -> &mut EndState {
        let id = self.end_id(name);
        self.ends.get_mut(&id).expect("an end's name and its state are removed together")
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

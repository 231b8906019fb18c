//! The network ends of one client. The client creates them as it learns of servers, and a test can
//! disable them to cut the client off.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_labrpc::Network;
use oarlock_rpc::End;
use parking_lot::Mutex;

static NEXT_END_NUMBER: AtomicU64 = AtomicU64::new(0);

/// Dropping this deletes the ends from the network.
pub(crate) struct ClientEnds {
    network: Network,
    state: Mutex<State>,
}

struct State {
    /// The name of each end, with the number of its server.
    ends: Vec<(String, usize)>,
    /// The servers that the client can reach; `None` if it can reach all.
    reachable: Option<Vec<usize>>,
}

impl State {
    fn reaches(&self, server: usize) -> bool {
        self.reachable.as_ref().is_none_or(|servers| servers.contains(&server))
    }
}

impl ClientEnds {
    /// No ends yet. The client can reach all servers.
    pub(super) fn new(network: &Network) -> Arc<Self> {
        let state = Mutex::new(State { ends: Vec::new(), reachable: None });
        Arc::new(Self { network: network.clone(), state })
    }

    /// Creates another end to `server`.
    pub(super) fn end_to(&self, server: usize) -> Arc<dyn End> {
        let name = format!("client end {}", NEXT_END_NUMBER.fetch_add(1, Ordering::SeqCst));
        let end = self.network.make_end(&name);
        self.network.connect(&name, server);

        let mut state = self.state.lock();
        self.network.enable(&name, state.reaches(server));
        state.ends.push((name, server));
        end
    }

    /// Cuts the client off from all servers except `servers`.
    pub(crate) fn reach_only(&self, servers: &[usize]) {
        self.set_reachable(Some(servers.to_vec()));
    }

    pub(crate) fn reach_all(&self) {
        self.set_reachable(None);
    }

    fn set_reachable(&self, reachable: Option<Vec<usize>>) {
        let mut state = self.state.lock();
        state.reachable = reachable;
        for (name, server) in &state.ends {
            self.network.enable(name, state.reaches(*server));
        }
    }
}

impl Drop for ClientEnds {
    fn drop(&mut self) {
        for (name, _) in &self.state.get_mut().ends {
            self.network.delete_end(name);
        }
    }
}

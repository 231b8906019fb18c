//! All ends of one client, which it makes as it learns of servers, and which a test can cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_labrpc::Network;
use oarlock_rpc::End;
use oarlock_shards::Connect;
use parking_lot::Mutex;

static ENDS_MADE: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Line {
    network: Network,
    state: Mutex<State>,
}

struct State {
    /// The name of each end, and of its server.
    ends: Vec<(String, String)>,
    /// The servers that the client reaches; `None` for all.
    only: Option<Vec<String>>,
}

impl State {
    fn reaches(&self, server: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only.iter().any(|name| name == server))
    }
}

impl Line {
    /// A line that reaches all servers.
    pub(super) fn new(network: &Network) -> Arc<Self> {
        let state = Mutex::new(State { ends: Vec::new(), only: None });
        Arc::new(Self { network: network.clone(), state })
    }

    pub(super) fn end_to(&self, server: &str) -> Arc<dyn End> {
        let name = format!("client end {}", ENDS_MADE.fetch_add(1, Ordering::SeqCst));
        let end = self.network.make_end(&name);
        self.network.connect(&name, server);
        let mut state = self.state.lock();
        self.network.enable(&name, state.reaches(server));
        state.ends.push((name, server.to_owned()));
        end
    }

    pub(super) fn connect(self: &Arc<Self>) -> Connect {
        let line = Arc::clone(self);
        Arc::new(move |_, server| Some(line.end_to(server)))
    }

    /// Cuts the client off from all but these servers.
    pub(crate) fn reach_only(&self, servers: &[usize]) {
        self.set(Some(servers.iter().map(usize::to_string).collect()));
    }

    pub(crate) fn reach_all(&self) {
        self.set(None);
    }

    fn set(&self, only: Option<Vec<String>>) {
        let mut state = self.state.lock();
        state.only = only;
        for (name, server) in &state.ends {
            self.network.enable(name, state.reaches(server));
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        for (name, _) in &self.state.get_mut().ends {
            self.network.delete_end(name);
        }
    }
}

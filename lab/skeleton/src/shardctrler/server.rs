//! One server of the controller. It talks to other servers only through its Raft peer.

use std::sync::Arc;

use oarlock_lab::{ApplyMsg, Config, End, Handlers, LabControllerServer, LabRaft, Persister, rt};

use super::messages::{Reply, Request};
use crate::raft::Raft;

/// A handle on one server. Its clones are the same server.
#[derive(Clone)]
pub struct Server {
    raft: Raft,
    state: Arc<rt::Mutex<State>>,
}

/// All that the server's threads share.
struct State {
    /// All configurations, indexed by their numbers.
    configs: Vec<Config>,
}

impl LabControllerServer for Server {
    type Raft = Raft;

    /// Starts a server, for the first time or after a crash. It must return at once.
    fn start(servers: Vec<End>, me: usize, persister: Persister) -> Self {
        let state = Arc::new(rt::Mutex::new(State { configs: vec![Config::default()] }));
        let (apply, committed) = rt::sync_channel(0);
        let server = Self { raft: Raft::make(servers, me, persister, apply), state };

        let applier = server.clone();
        rt::spawn(move || applier.apply_all(committed));
        server
    }

    /// Names the methods that answer clerks. The test adds those of the Raft peer.
    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::request);
    }

    fn raft(&self) -> &Raft {
        &self.raft
    }
}

impl Server {
    /// Runs as long as the server does.
    fn apply_all(&self, committed: rt::Receiver<ApplyMsg>) {
        panic!("4A: write Server::apply_all, which makes a configuration of each committed change")
    }

    /// Runs on a thread of its own for each request, so it may wait.
    fn request(&self, request: Request) -> Reply {
        panic!("4A: write Server::request, which gives a request to Raft and awaits its result")
    }
}

//! One server of a group. It begins without shards, and calls neither the store nor another group.

use std::sync::Arc;

use oarlock_lab::{ApplyMsg, End, Handlers, LabKvServer, LabRaft, Persister, rt};

use super::messages::{Reply, Request};
use crate::raft::Raft;

/// A handle on one server. Its clones are the same server.
#[derive(Clone)]
pub struct Server {
    raft: Raft,
    persister: Persister,
    /// The size of Raft's persisted state at which a snapshot is due. `None`: take none.
    maxraftstate: Option<usize>,
    state: Arc<rt::Mutex<State>>,
}

/// The shards, and whatever else the server's threads share.
struct State {}

impl LabKvServer for Server {
    type Raft = Raft;

    /// Starts a server, for the first time or after a crash. It must return at once.
    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self {
        // Restore the state from `persister.snapshot()`, unless that is empty.
        let state = Arc::new(rt::Mutex::new(State {}));
        let (apply, committed) = rt::sync_channel(0);
        let raft = Raft::make(servers, me, persister.clone(), apply);
        let server = Self { raft, persister, maxraftstate, state };

        let applier = server.clone();
        rt::spawn(move || applier.apply_all(committed));
        server
    }

    /// Names the methods that answer clerks and controllers. The test adds those of the Raft peer.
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
        panic!("5A: write Server::apply_all, which executes the commands that Raft has committed")
    }

    /// Runs on a thread of its own for each request, so it may wait.
    fn request(&self, request: Request) -> Reply {
        panic!("5A: write Server::request, which gives a request to Raft and awaits its result")
    }
}

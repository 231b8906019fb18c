//! The server, and the state machine that it replicates.

use oarlock_lab::{End, Handlers, LabKvServer, LabMachine, LabRsm, Persister};
use serde::{Deserialize, Serialize};

use super::messages::{Reply, Request};
use crate::raft::Raft;
use crate::rsm::Replica;

/// The value and the version of each key.
#[derive(Default, Serialize, Deserialize)]
struct Store {}

impl LabMachine for Store {
    type Command = Request;
    type Output = Reply;

    fn apply(&mut self, request: Request) -> Reply {
        panic!("6B: write Store::apply, which executes a get or a put")
    }
}

/// A handle on one server. Its clones are the same server.
#[derive(Clone)]
pub struct Server {
    replica: Replica<Store>,
}

impl LabKvServer for Server {
    type Raft = Raft;

    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self {
        Self { replica: LabRsm::start(Store::default(), servers, me, persister, maxraftstate) }
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::request);
    }

    fn raft(&self) -> &Raft {
        self.replica.raft()
    }
}

impl Server {
    /// Runs on a thread of its own for each request, so it may wait.
    fn request(&self, request: Request) -> Reply {
        panic!("6B: write Server::request, which submits a request to the replica")
    }
}

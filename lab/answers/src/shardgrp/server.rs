//! A server of a group. It only answers: it calls neither the store nor another group.

use oarlock_lab::{End, Handlers, LabKvServer, Persister};

use super::messages::Request;
use super::store::Store;
use crate::raft::Raft;
use crate::rsm::Replica;

/// A handle on one server.
#[derive(Clone)]
pub struct Server(Replica<Store>);

impl LabKvServer for Server {
    type Raft = Raft;

    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
    ) -> Self {
        Self(Replica::start(Store::default(), servers, me, persister, maxraftstate))
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(&self.0, |replica, request: Request| replica.submit(request));
    }

    fn raft(&self) -> &Raft {
        self.0.raft()
    }
}

//! A server of the controller.

use oarlock_lab::{End, Handlers, LabControllerServer, Persister};

use super::history::{History, Request};
use crate::raft::Raft;
use crate::rsm::Replica;

/// The size of the Raft state at which the controller takes a snapshot. The lab does not require
/// snapshots here. But the groups' queries keep growing the log, and Raft encodes the whole log
/// each time it persists a new entry.
const RAFT_STATE_BYTES_MAX: usize = 1000;

/// A handle on one server.
#[derive(Clone)]
pub struct Server(Replica<History>);

impl LabControllerServer for Server {
    type Raft = Raft;

    fn start(servers: Vec<End>, me: usize, persister: Persister) -> Self {
        Self(Replica::start(History::new(), servers, me, persister, Some(RAFT_STATE_BYTES_MAX)))
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(&self.0, |replica, request: Request| replica.submit(request));
    }

    fn raft(&self) -> &Raft {
        self.0.raft()
    }
}

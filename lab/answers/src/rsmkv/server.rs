//! The server, and the state machine that it replicates.

use std::collections::BTreeMap;

use oarlock_lab::{End, Handlers, LabKvServer, LabMachine, LabRsm, Persister, PutError};
use serde::{Deserialize, Serialize};

use super::messages::{Reply, Request};
use crate::raft::Raft;
use crate::rsm::Replica;

/// The value and the version of each key.
#[derive(Default, Serialize, Deserialize)]
struct Store {
    data: BTreeMap<String, (String, u64)>,
}

impl LabMachine for Store {
    type Command = Request;
    type Output = Reply;

    fn apply(&mut self, request: Request) -> Reply {
        match request {
            Request::Get { key } => Ok(self.data.get(&key).cloned()),
            Request::Put { key, value, version } => match self.data.get(&key) {
                None if version != 0 => Err(PutError::NoKey),
                Some((_, current)) if version != *current => Err(PutError::Version),
                _ => {
                    self.data.insert(key, (value, version + 1));
                    Ok(None)
                }
            },
        }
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
    /// A get goes through the log too, because a deposed leader has old data.
    fn request(&self, request: Request) -> Option<Reply> {
        LabRsm::submit(&self.replica, request)
    }
}

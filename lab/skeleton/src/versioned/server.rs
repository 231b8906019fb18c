//! The one server. It never crashes, but the network loses its requests and replies.

use std::sync::Arc;

use oarlock_lab::{Handlers, LabVersionedServer, rt};

use super::messages::{Get, GetReply, Put, PutReply};

/// A handle on the server. Its clones are the same server.
#[derive(Clone)]
pub struct Server {
    state: Arc<rt::Mutex<State>>,
}

/// The keys, with their values and versions.
struct State {}

impl LabVersionedServer for Server {
    fn start() -> Self {
        Self { state: Arc::new(rt::Mutex::new(State {})) }
    }

    /// Names the methods that answer clerks. Each request runs on a thread of its own.
    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::get);
        handlers.add(self, Self::put);
    }
}

impl Server {
    fn get(&self, args: Get) -> GetReply {
        panic!("2: write Server::get, which looks a key's value and version up")
    }

    fn put(&self, args: Put) -> PutReply {
        panic!("2: write Server::put, which replaces a value if the version is right")
    }
}

//! The server, and the two calls that it answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use oarlock_lab::rt::Mutex;
use oarlock_lab::{Handlers, LabVersionedServer, PutError, Rpc};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(super) struct Get {
    pub(super) key: String,
}

impl Rpc for Get {
    const NAME: &'static str = "Get";
    type Reply = Option<(String, u64)>;
}

#[derive(Serialize, Deserialize)]
pub(super) struct Put {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) version: u64,
}

impl Rpc for Put {
    const NAME: &'static str = "Put";
    type Reply = Result<(), PutError>;
}

/// A handle on the server.
#[derive(Clone)]
pub struct Server {
    /// The value and the version of each key.
    data: Arc<Mutex<BTreeMap<String, (String, u64)>>>,
}

impl LabVersionedServer for Server {
    fn start() -> Self {
        Self { data: Arc::default() }
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::get);
        handlers.add(self, Self::put);
    }
}

impl Server {
    fn get(&self, get: Get) -> Option<(String, u64)> {
        self.data.lock().get(&get.key).cloned()
    }

    fn put(&self, put: Put) -> Result<(), PutError> {
        let mut data = self.data.lock();
        match data.get(&put.key) {
            None if put.version != 0 => return Err(PutError::NoKey),
            Some((_, version)) if put.version != *version => return Err(PutError::Version),
            _ => {}
        }
        data.insert(put.key, (put.value, put.version + 1));
        Ok(())
    }
}

//! One client end: where calls into the simulated network start.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc_core::{Completion, End, Method};

use crate::message::Message;
use crate::state::Shared;
use crate::topology::EndId;

/// A client end, made by [`Network::make_end`](crate::Network::make_end).
///
/// It does not keep the network alive: once the last [`Network`](crate::Network) handle is gone,
/// its calls fail at once.
pub struct ClientEnd {
    id: EndId,
    name: String,
    shared: Arc<Shared>,
}

impl ClientEnd {
    pub(crate) fn new(id: EndId, name: String, shared: Arc<Shared>) -> Self {
        Self { id, name, shared }
    }

    /// The name that the end was made with.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl End for ClientEnd {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        let mut state = self.shared.state.lock();
        if state.is_stopped {
            drop(state);
            return done.complete(None);
        }

        // Sent under the lock, so that no request enters the channel after the network has stopped.
        let call = state.new_call(self.id, method, args, done, Instant::now());
        self.shared.send(Message::Request(call));
    }
}

impl fmt::Debug for ClientEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientEnd").field("name", &self.name).finish_non_exhaustive()
    }
}

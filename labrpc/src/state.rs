//! The state that callers and the delivery thread share: fault settings, topology and counters.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::Sender;
use oarlock_rpc_core::{Completion, Method};
use oarlock_sync::random::SplitMix64;
use parking_lot::Mutex;

use crate::fate::{self, Faults};
use crate::message::{CallId, Message, NewCall, Request};
use crate::topology::{EndId, Topology};

/// The value that a thread panicked with.
pub(crate) type Panic = Box<dyn Any + Send>;

/// Shared by all handles, client ends and threads of one network.
pub(crate) struct Shared {
    /// This lock is never held while a handler or a completion runs, or while a server is dropped.
    /// Each of those may call into the network, which takes the lock.
    pub(crate) state: Mutex<State>,
    /// The channel to the delivery thread. It is unbounded, so sending never waits.
    pub(crate) messages: Sender<Message>,
}

impl Shared {
    /// Sends a message to the delivery thread. After a shutdown the message is dropped.
    pub(crate) fn send(&self, message: Message) {
        drop(self.messages.send(message));
    }
}

/// The data under the network's lock.
pub(crate) struct State {
    /// The faults that apply to calls that start from now on.
    pub(crate) faults: Faults,
    pub(crate) topology: Topology,
    /// The number of calls ever started.
    pub(crate) total_count: u64,
    /// The bytes of all calls' arguments, and of the replies that were delivered.
    pub(crate) total_bytes: u64,
    /// The network has shut down, and new calls fail at once.
    pub(crate) is_stopped: bool,
    /// The first panic of a handler or a completion. The shutdown resumes it.
    pub(crate) first_panic: Option<Panic>,
    random: SplitMix64,
}

impl State {
    /// A reliable network without ends and servers.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            faults: Faults::default(),
            topology: Topology::default(),
            total_count: 0,
            total_bytes: 0,
            is_stopped: false,
            first_panic: None,
            random: SplitMix64::new(seed),
        }
    }

    /// Counts a call, looks up its server and draws its fate.
    pub(crate) fn new_call(
        &mut self,
        end: EndId,
        method: Method,
        args: Vec<u8>,
        done: Completion,
        now: Instant,
    ) -> NewCall {
        self.total_count += 1;
        self.total_bytes += args.len() as u64;
        let id = CallId(self.total_count);

        let Some(server) = self.topology.target(end) else {
            let delay = fate::unreachable_delay(self.faults, &mut self.random);
            return NewCall { id, end, done, request: None, arrival: now + delay };
        };

        let fate = fate::draw(self.faults, &mut self.random);
        let request = if fate.drop_request {
            None
        } else {
            Some(Request { server: Arc::clone(server), method, args, fate })
        };
        NewCall { id, end, done, request, arrival: now + fate.request_delay }
    }
}

//! The messages on the network's channel. The delivery thread receives all of them.

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc_core::{Completion, Method};

use crate::fate::Fate;
use crate::topology::{EndId, Server};

/// A message to the delivery thread.
pub(crate) enum Message {
    /// From a client end: a call has started.
    Request(NewCall),
    /// From a reply slot: the server's reply, or `None` if the server dropped the slot.
    Reply(CallId, Option<Vec<u8>>),
    /// From the thread that ran the call's handler.
    HandlerReturned(CallId),
    /// The network shuts down.
    Stop,
}

/// Identifies a call within its network. Later calls have larger numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallId(pub(crate) u64);

/// A call that has just started, with its fate already drawn.
pub(crate) struct NewCall {
    pub(crate) id: CallId,
    /// The client end that made the call.
    pub(crate) end: EndId,
    /// Receives the reply, or the news that the call failed.
    pub(crate) done: Completion,
    /// `None` if the request is lost, or if the end reaches no server.
    pub(crate) request: Option<Request>,
    /// The time at which the request reaches the server. If `request` is `None`, this is the time
    /// at which the call fails.
    pub(crate) arrival: Instant,
}

/// A request that will reach its server.
pub(crate) struct Request {
    /// The server that was registered under the target name when the call started. It gets the
    /// request even if it has been deleted or replaced since.
    pub(crate) server: Arc<Server>,
    pub(crate) method: Method,
    pub(crate) args: Vec<u8>,
    pub(crate) fate: Fate,
}

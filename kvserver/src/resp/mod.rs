//! The front end for Redis clients: RESP2 and RESP3, at any node.
//!
//! What it promises beyond the commands themselves, because of how such clients behave:
//! - A node that does not lead forwards; clients never see a redirection.
//! - Commands wait through an election, and are answered, with an error if need be, before clients
//!   send them again by themselves.
//! - While the process lives, no connection is closed with a command in flight: clients repeat
//!   after a lost connection, but not after an error.
//! - The first word of an error says whether repeating is safe: `CLUSTERDOWN` and `TRYAGAIN` mean
//!   not executed; after `UNKNOWNRESULT` it may have been.
//!
//! The files, each of which imports only from those before it:
//! - `parse`: bytes become commands.
//! - `event_queue`: what an event loop waits for. `server_state`: what all connections share.
//! - `commands`: what each command does, and the table of them. `pipeline`: commands on data that came together.
//! - `refusal`, `conversation`: one client's commands and replies, without a socket; it never waits. `blocking`: the same
//!   for programs that bring their own sockets, and may wait.
//! - `batch`: the commands of many connections become one request to the store.
//! - `connection`: one socket. `serving`: what is done for it. `event_loop`: a thread with many of them. `listener`: the
//!   port, which deals new connections out to the event loops.
//!
//! **Boundary:** everything replicated is behind [`Store`].

mod batch;
mod blocking;
mod commands;
mod connection;
mod conversation;
mod event_loop;
mod event_queue;
mod listener;
mod parse;
mod pipeline;
mod refusal;
mod server_state;
mod serving;
#[cfg(test)]
mod tests;

#[expect(deprecated, reason = "programs that were written for earlier releases name it")]
pub use crate::deprecated::Line;
pub use blocking::{Connection, Flow};
pub use listener::RespListener;
pub use oarlock_keyspace::reply::{Protocol, Reply, Writer};
pub use parse::{ParseLimits, Parser, ProtocolError, Words};
pub use server_state::{FrontEnd, RespOptions};
pub use serving::OtherProtocol;

use std::ops::Range;
use std::sync::Arc;

use oarlock_raft::PeerId;
use oarlock_rpc::promise;

#[expect(deprecated, reason = "`Store::line` makes one")]
use crate::deprecated::RequestLine;
pub use crate::error::Done;
use crate::error::ExecuteError;
use crate::machine::KeyCounts;
use crate::service::client::LocalClient;
use crate::status::NodeStatus;
use oarlock_keyspace::{Answers, Op};

/// The store, as the front end uses it. One that runs a [`KvMachine`](crate::KvMachine) itself needs a
/// [`NodeClock`](crate::NodeClock), or its time stands still.
pub trait Store: Send + Sync + 'static {
    /// Executes `ops` together, in order, and exactly once if at all. Does not wait: `done` gets the
    /// result, once, in bounded time, perhaps on this thread. It does not wait either.
    fn execute_with(&self, ops: Vec<Op>, done: Done);

    /// The same for the commands of many clients. Only the operations within each of `transactions` must be executed
    /// together. Default: all are.
    fn execute_batch(&self, ops: Vec<Op>, transactions: Vec<Range<usize>>, done: Done) {
        drop(transactions);
        self.execute_with(ops, done);
    }

    /// If the store has several groups: all slots in order, with the node that leads each range. Does not wait.
    fn slot_leaders(&self) -> Option<Vec<(Range<u16>, PeerId)>> {
        None
    }

    /// [`execute_with`](Self::execute_with) for callers that can wait.
    fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = promise();
        self.execute_with(ops, Box::new(move |result| promise.keep(result)));
        awaited.wait().unwrap_or(Err(ExecuteError::Stopped))
    }

    /// Requests that are executed in the order in which they come, one at a time.
    #[deprecated(note = "the front end does not need it; an implementation may leave it out")]
    #[expect(deprecated, reason = "this makes one")]
    fn line(self: Arc<Self>) -> Box<dyn Line> {
        Box::new(RequestLine::new(move |ops, done| self.execute_with(ops, done)))
    }

    /// What there is to say of this node. Does not wait.
    fn status(&self) -> NodeStatus;

    /// How many keys this node has. Does not wait. Default: those of the status, in database 0.
    fn key_counts(&self) -> KeyCounts {
        let mut counts = KeyCounts::default();
        counts.keys[0] = self.status().keys;
        counts
    }
}

impl Store for LocalClient {
    fn execute_with(&self, ops: Vec<Op>, done: Done) {
        LocalClient::execute_with(self, ops, done);
    }

    fn status(&self) -> NodeStatus {
        LocalClient::status(self)
    }

    fn key_counts(&self) -> KeyCounts {
        LocalClient::key_counts(self)
    }
}

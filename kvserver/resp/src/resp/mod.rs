//! The front end for Redis clients. Every node serves RESP2 and RESP3.
//!
//! Redis clients retry on their own, which could execute a command twice. So the front end makes
//! these promises:
//! - A follower forwards commands to the leader. Clients never see a redirection.
//! - A command waits through an election, but gets its reply (an error if need be) before a client
//!   would time out and send it again.
//! - While the process lives, it closes no connection that has a command in flight. Clients retry
//!   after a lost connection.
//! - The code of an error tells whether a retry is safe. After `CLUSTERDOWN` and `TRYAGAIN` the
//!   command was not executed; after `UNKNOWNRESULT` it may have been.
//!
//! Each module imports only from modules above it in this table.
//!
//! | module | job |
//! |---|---|
//! | `parse` | turns bytes into commands |
//! | `event_queue` | the sockets and events that an event loop waits for |
//! | `libraries` | the special cases for particular client libraries |
//! | `server_state` | the options, users, client list, counters and memory that all connections share |
//! | `visitor` | applies the ACL to programs other than Redis clients |
//! | `exchange` | the calls by which the front ends of a cluster count their clients |
//! | `naming` | the calls by which they name one master to Sentinel clients |
//! | `pipeline` | turns one client's pipelined commands into one request to the store |
//! | `commands` | the command table, transactions, and the commands about connection and node |
//! | `cross_slot` | decides whether a command across hash slots is split, and records those that are not |
//! | `rejection` | rejects the rest of a pipeline after an error that clients retry |
//! | `processor` | one client's commands and replies, without a socket and without blocking |
//! | `blocking` | a blocking connection, for programs that bring their own sockets |
//! | `gateway` | what a node does for a gateway, and what a gateway does besides |
//! | `batch` | combines the commands of many connections into one request to the store |
//! | `connection` | one non-blocking socket, its buffers and its TLS |
//! | `serving` | handles each event of one connection, and shares out the clients' memory |
//! | `event_loop` | a thread that serves many connections |
//! | `listener` | accepts connections and distributes them over the event loops |
//!
//! **Boundary:** the front end reaches replicated state only through [`Store`].

mod batch;
mod blocking;
mod commands;
mod connection;
mod cross_slot;
mod event_loop;
mod event_queue;
mod exchange;
mod first_users;
#[doc(hidden)]
pub mod gateway;
mod libraries;
mod listener;
mod naming;
mod parse;
mod pipeline;
mod processor;
mod rejection;
mod released_reply;
mod server_state;
mod serving;
mod stream;
#[cfg(test)]
mod tests;
mod visitor;

pub use blocking::{Connection, Flow};
pub(crate) use commands::table::front_end_command_of;
pub use exchange::Exchange;
pub use first_users::FirstUsers;
pub use listener::{RespListener, RespTls};
pub use naming::MasterNaming;
pub use oarlock_keyspace::Protocol;
pub use oarlock_keyspace::commands::Arguments;
pub use parse::{ParseLimits, Parser, ProtocolError};
pub use released_reply::{Reply, Writer};
#[doc(hidden)]
pub use server_state::admin_right::AdminRight;
pub use server_state::audit::AUDIT_TARGET;
pub use server_state::figures::FrontEndFigures;
pub use server_state::health::{HealthSummary, NodeHealth};
#[doc(hidden)]
pub use server_state::reply_budget::{Forwarder, ReplyBudget};
pub use server_state::saving::Saver;
pub use server_state::slow_log::SlowCommand;
pub use server_state::{FrontEnd, RespOptions};
pub use serving::OtherProtocol;
#[doc(hidden)]
pub use visitor::{Claim, Guest, NotAllowed};

use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_raft::PeerId;
use oarlock_rpc::promise;
use oarlock_sync::threads::ThreadSupervisor;

use crate::error::{BatchDone, BatchResult, ExecuteError};
pub use crate::error::{CaughtUp, Done};
use crate::key_counts::KeyCounts;
use crate::level_report::LevelReport;
use crate::listeners::Listeners;
use crate::status::NodeStatus;
use oarlock_keyspace::commands::{ReplyForm, make_typed};
use oarlock_keyspace::{Answer, Answers, Batch, Callers, Level, Op, Settings, SizeLimits};

/// The store, as the front end uses it.
///
/// An implementation that runs a `KvMachine` itself also needs a
/// `NodeClock`. Without one, the machine's time stands still and no key
/// expires.
pub trait Store: Send + Sync + 'static {
    /// Executes `ops` atomically, in order, and at most once.
    ///
    /// Must not block. Calls `done` with the result exactly once and within a bounded time,
    /// possibly on the caller's thread. `done` does not block either.
    fn execute_with(&self, ops: Vec<Op>, done: Done);

    /// Like [`execute_with`](Self::execute_with), for the commands of many clients. Only the
    /// operations within each range of `transactions` must be atomic. By default all operations
    /// are.
    fn execute_batch(&self, ops: Vec<Op>, transactions: Vec<Range<usize>>, done: Done) {
        drop(transactions);
        self.execute_with(ops, done);
    }

    /// Like [`execute_batch`](Self::execute_batch), with a [`Batch`] that tells the clients apart. The
    /// front end calls this method, and sends an operation again if its answer says that it
    /// [is postponed](Answer::is_postponed). By default no operation is.
    ///
    /// Most commands arrive here as [`Op::Command`]. The default implementation converts the string
    /// commands for database 0 into typed operations, so `execute_with` and `execute_batch` see
    /// `DEL` as [`Op::Del`] and `INCR` as [`Op::IncrBy`]. A store that overrides this method avoids
    /// the conversion, and sees the commands' original arguments.
    fn execute_shared(&self, mut ops: Vec<Op>, batch: Batch, done: Done) {
        let forms: Vec<_> = ops.iter_mut().map(make_typed).collect();
        let reply = move |answers: Answers| {
            let reply_to = |(answer, form): (&Answer, Option<ReplyForm>)| {
                form.map_or_else(|| answer.clone(), |form| form.reply_to(answer))
            };
            Answers(answers.iter().zip(forms).map(reply_to).collect())
        };
        let done = Box::new(move |result: Result<Answers, _>| done(result.map(reply)));
        self.execute_batch(ops, batch.transactions().collect(), done);
    }

    /// Like [`execute_shared`](Self::execute_shared), but `callers` also names the ACL user of each
    /// operation. `admitted_at` is when the front end accepted the operations.
    ///
    /// If the nodes' copies of the ACL [may lag](Self::may_lag), the store checks the users'
    /// permissions again. The store starts no write if a [process pause](Self::last_pause_end) has
    /// ended after `admitted_at`, because the client may have given up meanwhile.
    #[doc(hidden)]
    fn execute_for(
        &self,
        callers: Callers,
        admitted_at: Instant,
        ops: Vec<Op>,
        batch: Batch,
        done: BatchDone,
    ) {
        drop((callers, admitted_at));
        self.execute_shared(ops, batch, Box::new(|result| done(BatchResult::Whole(result))));
    }

    /// Whether this node's ACL can be stale even after it has [caught up](Self::catch_up). By
    /// default it cannot.
    #[doc(hidden)]
    fn may_lag(&self) -> bool {
        false
    }

    /// Whether this node's replica keeps up with the cluster. It is false while the node knows that
    /// the store makes progress without it, for example because its disk is full. A replica that
    /// merely applies its entries late still counts as keeping up.
    ///
    /// The front end calls this before each command, so it should take no lock. By default a node
    /// always keeps up.
    #[doc(hidden)]
    fn is_keeping_up(&self) -> bool {
        true
    }

    /// Whether this node's ACL and settings are at most two seconds behind those of the store. By
    /// default they are.
    #[doc(hidden)]
    fn is_current(&self) -> bool {
        true
    }

    /// When this process last resumed after being suspended for seconds, for example in a frozen
    /// virtual machine. The front end calls this in each round of an event loop, so it should take
    /// no lock. By default no pause is detected.
    #[doc(hidden)]
    fn last_pause_end(&self, _now: Instant) -> Option<Instant> {
        None
    }

    /// Whether this node knows the leader of any group. Must not block.
    #[doc(hidden)]
    fn has_leader(&self) -> bool {
        self.status().leader.is_some()
    }

    /// Whether `ops` need a Raft group that has no leader, while other groups work. A request fails
    /// as a whole, so the front end does not put such operations in one request with those of other
    /// clients. Must not block. The default is false.
    fn must_wait(&self, ops: &[Op]) -> bool {
        let _ = ops;
        false
    }

    /// The ranges of slots in ascending order, each with the node that leads it, or `None` if the
    /// store has only one group. Must not block.
    fn slot_leaders(&self) -> Option<Vec<(Range<u16>, PeerId)>> {
        None
    }

    /// Like [`execute_with`](Self::execute_with), but blocks until the result is there.
    fn execute(&self, ops: Vec<Op>) -> Result<Answers, ExecuteError> {
        let (promise, awaited) = promise();
        self.execute_with(ops, Box::new(move |result| promise.keep(result)));
        awaited.wait().unwrap_or(Err(ExecuteError::Stopped))
    }

    /// The supervisor of the store's threads. A port of the store puts its own threads under it, so
    /// that store and port stop together.
    #[doc(hidden)]
    fn thread_supervisor(&self) -> Option<ThreadSupervisor> {
        None
    }

    /// The settings as far as this node has applied them. Must not block. By default none is changed.
    fn settings(&self) -> Settings {
        Settings::default()
    }

    /// One of the [`settings`](Self::settings). The front end asks for each request, so this should
    /// take no lock.
    fn slow_log_threshold(&self) -> Option<Duration> {
        self.settings().slow_log_threshold()
    }

    /// Whether the setting `reserve-users` names this user. A node asks for each batch of a gateway, so this should not
    /// copy the settings.
    #[doc(hidden)]
    fn is_reserve_user(&self, name: &str) -> bool {
        self.settings().is_reserve_user(name)
    }

    /// The version of the settings, which is the number of their [changes](Settings::changes). The
    /// front end calls this before each command, to find out whether it must read the settings
    /// again.
    fn settings_changes(&self) -> u64 {
        self.settings().changes()
    }

    /// The size limits that the front end enforces on commands. It calls this again whenever the
    /// settings change.
    fn size_limits(&self) -> SizeLimits {
        self.settings().size_limits()
    }

    /// Whether results are delayed because a slow command is running. While this is true, the front
    /// end suspends the timeouts of its own waits. Must not block.
    #[doc(hidden)]
    fn is_working_long(&self) -> bool {
        false
    }

    /// Back-pressure for writes that add data to `slot`. If key eviction is not keeping up, returns
    /// the time at which the write should check again. Returns `None` if it may proceed.
    ///
    /// The `writer`, which is a client's id and waker, may be woken earlier. Must not block.
    #[doc(hidden)]
    fn back_pressure_until(&self, slot: u16, writer: (u64, Waker)) -> Option<Instant> {
        drop((slot, writer));
        None
    }

    /// The status of this node. Must not block.
    fn status(&self) -> NodeStatus;

    /// The size of the keys and values of which this node has a replica. Must not block. By default that
    /// is all the data of the status.
    #[doc(hidden)]
    fn local_data_bytes(&self) -> u64 {
        self.status().data_bytes
    }

    /// The number of keys in the store, as far as this node knows. Must not block. By default all keys
    /// of the status are counted in database 0.
    fn key_counts(&self) -> KeyCounts {
        let mut counts = KeyCounts::default();
        counts.keys[0] = self.status().keys;
        counts
    }

    /// This node's version and levels, if the store knows them. Must not block.
    fn level_report(&self) -> Option<LevelReport> {
        None
    }

    /// A feature level that all Raft groups of the store are known to have reached. Must not block.
    /// The default is the lowest level.
    #[doc(hidden)]
    fn known_level(&self) -> Level {
        Level::ONE
    }

    /// The Raft group that executes `ops`. The front end makes separate requests for each group.
    /// Must not block.
    #[doc(hidden)]
    fn destination_of(&self, ops: &[Op]) -> Destination {
        let _ = ops;
        Destination::OnlyGroup
    }

    /// Fails if the store is known to stay below the feature level `needed`. The error is a
    /// sentence that names the nodes that are behind. Must not block.
    ///
    /// A node's own state may lag, so success does not guarantee the level: the state machine makes
    /// the final decision. By default the check succeeds.
    fn check_level(&self, needed: Level) -> Result<(), String> {
        let _ = needed;
        Ok(())
    }

    /// The registry of blocked clients, subscribers and client-side caches that this node's state
    /// machines notify. The front end calls this once. By default there is none, and commands that
    /// block or subscribe are refused.
    fn listeners(&self) -> Option<Arc<Listeners>> {
        None
    }

    /// Calls `done` once this node has applied every write that was acknowledged before this call,
    /// so that a new subscriber gets no old message.
    ///
    /// Neither this method nor `done` may block. By default `done` is called at once, which is
    /// correct for a store without followers.
    fn catch_up(&self, done: CaughtUp) {
        done(Ok(()));
    }

    /// Calls `done` once this node's listeners have seen at least the acknowledged writes to the
    /// keys in these `slots`.
    #[doc(hidden)]
    fn catch_up_with(&self, _slots: &[u16], done: CaughtUp) {
        self.catch_up(done);
    }
}

/// The part of a [`Store`] that executes some operations.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Destination {
    /// The store has one group.
    OnlyGroup,
    /// The group with this number.
    Group(u64),
    /// More than one group, or none.
    SeveralGroups,
    /// The group with this number, after a script has been looked for there and perhaps in the other groups.
    GroupAfterSearch(u64),
}

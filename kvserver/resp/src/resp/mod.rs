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
//! | `blocking` | a connection without a socket, for the commands that a node executes for a gateway |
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
mod server_state;
mod serving;
mod stream;
#[cfg(test)]
mod tests;
mod visitor;

#[doc(hidden)]
pub use blocking::{Connection, Flow};
pub(crate) use commands::table::front_end_command_of;
pub use exchange::Exchange;
pub use first_users::FirstUsers;
pub use listener::{RespListener, RespTls};
pub use naming::MasterNaming;
pub use oarlock_keyspace::Protocol;
pub use oarlock_keyspace::commands::Arguments;
pub use parse::{ParseLimits, Parser, ProtocolError};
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
use oarlock_sync::threads::ThreadSupervisor;

use crate::error::BatchDone;
pub use crate::error::{CaughtUp, Done};
use crate::key_counts::KeyCounts;
use crate::level_report::LevelReport;
use crate::listeners::Listeners;
use crate::status::NodeStatus;
use oarlock_keyspace::{Batch, Callers, Level, Op, Settings, SizeLimits};

/// The store, as the front end uses it. A node and a gateway each implement it. The default methods describe a store
/// with one group and no followers.
pub trait Store: Send + Sync + 'static {
    /// Executes `ops` atomically, in order, and at most once, without checking the ACL.
    ///
    /// Must not block. Calls `done` with the result exactly once and within a bounded time,
    /// possibly on the caller's thread. `done` does not block either.
    fn execute_with(&self, ops: Vec<Op>, done: Done);

    /// Like [`execute_with`](Self::execute_with), for the commands of independent clients. The caller sends an
    /// operation again if its answer says that it [is postponed](oarlock_keyspace::Answer::is_postponed).
    fn execute_batch(&self, request: BatchRequest, done: BatchDone);

    /// Whether this node's ACL can be stale even after it has [caught up](Self::catch_up). By
    /// default it cannot.
    fn may_lag(&self) -> bool {
        false
    }

    /// Whether this node's replica keeps up with the cluster. It is false while the node knows that
    /// the store makes progress without it, for example because its disk is full. A replica that
    /// merely applies its entries late still counts as keeping up.
    ///
    /// The front end calls this before each command, so it should take no lock. By default a node
    /// always keeps up.
    fn is_keeping_up(&self) -> bool {
        true
    }

    /// Whether this node's ACL and settings are at most two seconds behind those of the store. By
    /// default they are.
    fn is_current(&self) -> bool {
        true
    }

    /// When this process last resumed after being suspended for seconds, for example in a frozen
    /// virtual machine. The front end calls this in each round of an event loop, so it should take
    /// no lock. By default no pause is detected.
    fn last_pause_end(&self, _now: Instant) -> Option<Instant> {
        None
    }

    /// Whether this node knows the leader of any group. Must not block.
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

    /// The supervisor of the store's threads. A port of the store puts its own threads under it, so
    /// that store and port stop together.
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
    fn is_working_long(&self) -> bool {
        false
    }

    /// Back-pressure for writes that add data to `slot`. If key eviction is not keeping up, returns
    /// the time at which the write should check again. Returns `None` if it may proceed.
    ///
    /// The `writer`, which is a client's id and waker, may be woken earlier. Must not block.
    fn back_pressure_until(&self, slot: u16, writer: (u64, Waker)) -> Option<Instant> {
        drop((slot, writer));
        None
    }

    /// The status of this node. Must not block.
    fn status(&self) -> NodeStatus;

    /// The size of the keys and values of which this node has a replica. Must not block. By default that
    /// is all the data of the status.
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

    /// The Raft group that executes `ops`. The front end makes separate requests for each group.
    /// Must not block.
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
    fn catch_up_with(&self, _slots: &[u16], done: CaughtUp) {
        self.catch_up(done);
    }
}

/// The operations of several clients, which go to the store as one request.
#[doc(hidden)]
#[derive(Debug)]
pub struct BatchRequest {
    pub ops: Vec<Op>,
    /// Says which operations belong to which client, and which form transactions.
    pub batch: Batch,
    /// The ACL user of each operation. The store checks their permissions again, because this process's copy of the ACL
    /// may be stale. `None` for a thread of this process, to which the ACL does not apply.
    pub callers: Option<Callers>,
    /// When the front end accepted the operations. The store starts no write if a [process pause](Store::last_pause_end)
    /// has ended since, because the client may have given up. `None` for a thread of this process.
    pub admitted_at: Option<Instant>,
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

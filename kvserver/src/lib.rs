//! A linearizable key-value store on a replicated log, and the ways to talk to it.
//!
//! The map, from the inside out:
//! - `store`: keys and values, and what each operation does to them. `clock`: the replicated time by which they expire.
//! - `commands`: the Redis commands on data, from their words to their `reply`.
//! - `sessions`: which requests have been executed, so that each is executed once. [`Once`]: the same for any other
//!   state machine.
//! - `machine`: all these together as a replicated state machine.
//! - `service`: how requests travel to the leader and are tried again. [`LocalClient`]: the client inside this process.
//!   [`Clerk`]: the client outside.
//! - [`KvServer`]: a node, from all of these.
//! - [`resp`]: the front end for Redis clients.
//!
//! **Boundary:** consensus is `oarlock-raft`'s; nothing here looks at its messages or its log.

use std::thread::{self, JoinHandle};

mod deprecated;
mod error;
mod machine;
pub mod resp;
mod server;
mod service;
mod sessions;
mod status;

#[expect(deprecated, reason = "programs that were written for earlier releases name it")]
pub use deprecated::RequestLine;
pub use deprecated::session;
pub use error::{ClerkError, ExecuteError};
pub use machine::{FrozenKv, Gauges, KeyCounts, KvMachine, Outcome};
pub use oarlock_keyspace::Bytes;
pub use oarlock_keyspace::clock::{Stamp, Timing};
pub use oarlock_keyspace::commands::keys_of;
pub use oarlock_keyspace::{
    ANSWER_BYTES_MAX, Answer, Answers, Condition, Expiry, KEY_BYTES_MAX, Op, OpError,
    PATTERN_BYTES_MAX, VALUE_BYTES_MAX, Watched,
};
pub use oarlock_keyspace::{DATABASES, SLOTS, key_slot};
pub use server::{KvOptions, KvServer};
pub use service::clerk::Clerk;
pub use service::client::LocalClient;
pub use service::clock::{ClockReport, NodeClock, Now};
pub use service::lock::Lock;
pub use service::messages::{KV_REQUEST, KV_STATUS, KvCall, KvReply, REQUEST_BYTES_MAX, Request};
pub use sessions::once::{Number, Numbered, Numbers, Once};
pub use sessions::table::{ClientId, Limits, Refused};
pub use status::{MemberRole, MemberStatus, NodeRole, NodeStatus};

/// What `oarlock-shards` needs to make a server one of several groups.
#[doc(hidden)]
pub mod sharding {
    pub use crate::machine::sharded::Gate;
    pub use oarlock_keyspace::CURSORS_PER_SLOT;
    pub use oarlock_keyspace::Sharding;
    pub use oarlock_keyspace::commands::scope::Scope;
    pub use oarlock_keyspace::commands::scope_of;
}

/// Joins a thread that is about to end; its panic, if any, goes on here.
fn join(thread: JoinHandle<()>) {
    if let Err(panic) = thread.join()
        && !thread::panicking()
    {
        std::panic::resume_unwind(panic);
    }
}

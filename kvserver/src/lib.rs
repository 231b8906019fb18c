//! A linearizable key-value store on a replicated log, and the ways to talk to it.
//!
//! The data and the commands on it are in `oarlock-keyspace`, and `oarlock-sessions` lets each request take effect
//! once. This crate replicates them:
//! - `machine` joins the keyspace and the sessions into a replicated state machine, [`KvMachine`].
//! - `service` carries requests to the leader, and retries them. Its clients are [`LocalClient`] inside
//!   this process, and [`Clerk`] outside.
//! - [`KvServer`] is one node, made of all these.
//! - [`resp`] is the front end for Redis clients, with its [`Listeners`]. It is the crate `oarlock-front-end`.
//! - [`command`] lets a Rust program send Redis commands through either client, including blocking pops.
//!
//! **Boundary:** `oarlock-raft` does the consensus. This crate never looks at Raft's messages, and reads log entries
//! only through that crate's interface.
//!
//! Items marked `#[doc(hidden)]` are public only for Oarlock's other crates. Applications should not use them.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod command;
mod machine;
pub mod resp;
mod server;
mod service;

pub use machine::{ApplyResult, FrozenKv, Gauges, KvMachine};
#[doc(hidden)]
pub use oarlock_front_end::heartbeat;
#[doc(hidden)]
pub use oarlock_front_end::listeners::BlockedClient;
#[doc(hidden)]
pub use oarlock_front_end::mistake::NodeMistake;
#[doc(inline)]
pub use oarlock_front_end::{
    ClerkError, ExecuteError, KeyCounts, LevelReport, Listeners, MemberRole, MemberStatus,
    NodeRole, NodeStatus, REQUEST_BYTES_MAX,
};
pub use oarlock_keyspace::SizeLimits;
pub use oarlock_keyspace::clock::{Timestamp, Timing};
pub use oarlock_keyspace::{
    ANSWER_BYTES_MAX, Answer, Answers, Batch, Bytes, Condition, DATABASES, Expiry, KEY_BYTES_MAX,
    LeaseUpdate, Leased, Level, Op, OpError, PATTERN_BYTES_MAX, Receipt, SLOTS, Settings,
    UnknownLevel, VALUE_BYTES_MAX, Watched, key_slot, keys_of,
};
#[doc(inline)]
pub use oarlock_sessions::{ClientId, Limits, Number, Numbered, Numbers, Once, Refused};
pub use server::{KvOptions, KvServer};
pub use service::capacity::Capacity;
#[doc(hidden)]
pub use service::capacity::KV_CAPACITY;
pub use service::clerk::Clerk;
pub use service::client::LocalClient;
pub use service::clock::{ClockReport, NodeClock, Now};
pub use service::level::report::LevelQuestion;
#[doc(hidden)]
pub use service::level::round::LevelRound;
pub use service::lock::Lock;
pub use service::messages::{Forwarded, KV_REQUEST, KV_STATUS, KvCall, KvReply, Request};

/// What `oarlock-shards` needs to make a server one of several groups.
#[doc(hidden)]
pub mod sharding {
    pub use crate::machine::log_hook::LogHook;
    pub use crate::machine::sharded::{CommandCheck, CommandOps, ShardState};
    pub use crate::server::GroupRole;
    pub use crate::service::feed_poll::KV_FEED_POLL;
    pub use crate::service::group::gateways::Counted;
    pub use crate::service::group::{ClientContext, GroupClient, LocalMember};
    pub use crate::service::leader_cache::{LeaderHint, ReplicaHealth};
    pub use crate::service::logged::{LoggedRequest, RequestReader};
    pub use crate::service::maintenance::Maintenance;
    pub use crate::service::messages::{KV_LONG_REQUEST, with_batch};
    pub use crate::service::node::EndTo;
    pub use crate::service::request::may_have_long_answer;
    pub use crate::service::request::{Action, RequestOutcome, ServiceRequest, ShardCall};
    pub use crate::service::workload::KV_WORKLOAD;
    pub use oarlock_front_end::listeners::change_feed::{FEED_AGE_MAX, FeedBatch, Selection};
    pub use oarlock_front_end::listeners::interest::Interest;
    pub use oarlock_front_end::{BatchDone, BatchResult};
    pub use oarlock_keyspace::commands::{Merge, Scope};
    pub use oarlock_keyspace::key::{CHUNKS, Key, Kind, LEASES};
    pub use oarlock_keyspace::{
        CURSORS_PER_SLOT, Callers, LogEntry, MovingRecord, MovingValue, Sharding, merge_rule_of,
        scope_of, typed_scan_of,
    };
}

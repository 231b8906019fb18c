//! The data of Oarlock's key-value store, and the Redis commands on it.
//!
//! This crate is deterministic: the same operations in the same order produce the same results and the same data on
//! every replica. It contains no threads, sockets, sessions or Raft logic, and never reads a real clock.
//! `oarlock-kvserver` replicates it, and re-exports the types that programs need.
//!
//! From the bottom up:
//! - `key` defines the records and their order, and `tree` stores them.
//! - [`Keyspace`] adds the [`clock`] by which keys expire, the keys that clients watch, and the
//!   [`Settings`]. `snapshot` writes and reads it.
//! - [`Database`] is one database as a request sees it, within that request's budget.
//! - `collection` keeps lists, hashes, sets, sorted sets and streams in trees of records.
//! - `commands` implements the Redis commands, grouped by data type, and `reply` encodes their replies.
//! - `users` implements access control lists (ACLs): permissions for commands, keys and channels.
//! - `libraries` holds the Redis function libraries. Like the users, they are stored with the settings.
//! - `eviction` chooses and removes keys when the data exceeds `maxmemory`.
//! - `leases` keeps a popped element under a lease until its client has received it.
//! - `rdb_file` reads and writes Redis's RDB files.
//! - [`execute`] runs the operations ([`Op`]) of one request, according to the keyspace's feature level ([`Level`]).
//!
//! ```
//! use oarlock_keyspace::{Answer, Database, Keyspace, Op, Protocol, execute};
//!
//! let mut keyspace = Keyspace::default();
//! let words = vec!["INCRBY".into(), "visits".into(), "7".into()];
//! let ops: [Op; 2] = [
//!     Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words },
//!     Op::Get { key: "visits".into() },
//! ];
//!
//! let answers = execute(Database::writing(&mut keyspace, 1, None), &ops);
//! assert_eq!(*answers, [Answer::Reply(":7\r\n".into()), Answer::Bytes("7".into())]);
//! ```
//!
//! Items that are hidden from this documentation exist for Oarlock's other crates, and are not a public API.

#![warn(clippy::disallowed_methods)]

// All crates of the store depend on this one, so their build ends with this error alone.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "Oarlock's store needs Linux; for a state machine of your own, depend on `oarlock-node`, which does not"
);

mod activity;
mod budget;
mod bytes;
mod charges;
pub mod clock;
mod collection;
#[doc(hidden)]
pub mod commands;
mod database;
#[doc(hidden)]
pub mod encoding;
mod events;
#[doc(hidden)]
pub mod eviction;
mod execute;
#[doc(hidden)]
pub mod glob;
#[doc(hidden)]
pub mod key;
mod keyspace;
mod leases;
mod level;
mod libraries;
mod listing;
mod long_commands;
mod operation;
mod rdb;
#[doc(hidden)]
pub mod reply;
mod reserve_keys;
mod settings;
#[doc(hidden)]
pub mod shown;
mod size_limits;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod tree;
#[doc(hidden)]
pub mod users;
mod watches;

#[doc(hidden)]
pub use activity::Activity;
#[doc(hidden)]
pub use activity::changes::{Change, TrackingId};
pub use bytes::Bytes;
#[doc(hidden)]
pub use bytes::LogEntry;
#[doc(hidden)]
pub use charges::Charges;
#[doc(hidden)]
pub use commands::generic::queues::{Queue, QueueSearch};
#[doc(hidden)]
pub use commands::generic::scan::{CURSORS_PER_SLOT, typed_scan_of};
#[doc(hidden)]
pub use commands::parse_integer;
pub use database::Database;
#[doc(hidden)]
pub use events::Message;
#[doc(hidden)]
pub use execute::execute_in_batch;
pub use execute::{Unsupported, check_supported, execute, keys_of};
#[doc(hidden)]
pub use execute::{merge_rule_of, scope_of};
pub use key::{DATABASES, SLOTS, key_slot};
pub use keyspace::Keyspace;
#[doc(hidden)]
pub use keyspace::Sharding;
#[doc(hidden)]
pub use keyspace::moves::{MovingRecord, MovingValue};
#[doc(hidden)]
pub use level::Rules;
pub use level::{Level, UnknownLevel};
#[doc(hidden)]
pub use long_commands::LongCommands;
pub use operation::{
    ANSWER_BYTES_MAX, Answer, Answers, Batch, Condition, ELEMENT_BYTES_MAX, Expiry, KEY_BYTES_MAX,
    LeaseUpdate, Leased, Op, OpError, PATTERN_BYTES_MAX, Protocol, Receipt, VALUE_BYTES_MAX,
    Watched,
};
#[doc(hidden)]
pub use operation::{
    ANSWER_ITEM_BYTES, Caller, Callers, ClientFlags, Confirmation, LoginCheck, Terms,
};
#[doc(hidden)]
pub use rdb::{DUMP_OVERHEAD_BYTES, file as rdb_file};
pub use settings::Settings;
pub use size_limits::SizeLimits;

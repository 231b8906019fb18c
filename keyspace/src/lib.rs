//! The data of the key-value store, and the Redis commands on it. Pure and deterministic.
#![allow(missing_docs)]

pub mod budget;
pub mod bytes;
pub mod clock;
pub mod commands;
pub mod database;
pub mod encoding;
pub mod execute;
pub mod glob;
pub mod key;
mod keyspace;
pub mod operation;
pub mod reply;
pub mod snapshot;
pub mod tree;
pub mod watches;

pub use bytes::Bytes;
pub use database::Database;
pub use execute::{CURSORS_PER_SLOT, parse_integer};
pub use key::{DATABASES, SLOTS, key_slot};
pub use keyspace::{Keyspace, Sharding};
pub use operation::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, Answer, Answers, Condition, Expiry, KEY_BYTES_MAX, Op,
    OpError, PATTERN_BYTES_MAX, Protocol, VALUE_BYTES_MAX, Watched,
};

//! Keys and values: the operations on them, and where they are kept.
//!
//! From the bottom up: `key` orders the records and `tree` keeps them. `keyspace` adds the clock, the index of deadlines and
//! the `watches`. `database` is one database as an `operation` sees it, within a `budget`, and `execute` says what each
//! operation does. `snapshot` writes and reads all of it; `version_4` reads what 0.1.0 wrote.

pub(crate) mod budget;
pub(crate) mod database;
pub(crate) mod execute;
pub(crate) mod glob;
pub(crate) mod key;
pub(crate) mod keyspace;
pub(crate) mod operation;
pub(crate) mod snapshot;
pub(crate) mod tree;
mod version_4;
mod watches;

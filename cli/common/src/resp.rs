//! The tools' client for the protocol of Redis.
//!
//! | file | job |
//! |---|---|
//! | `wire` | encodes commands, and parses the first line of a reply; no I/O |
//! | `reply` | a whole reply |
//! | `connection` | a blocking connection |
//!
//! `oarlock bench` reads and writes its sockets without blocking, so it uses only `wire`.

mod connection;
mod reply;
mod wire;

pub(crate) use self::connection::read_line;
pub use self::connection::{Connection, closed, name_silence, unexpected};
pub use self::reply::Reply;
pub use self::wire::{Command, Header, encode};

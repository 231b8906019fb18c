//! Whole RDB files: reads those of Redis and Valkey, and writes a keyspace as one.
//!
//! Both hold only one element in memory at a time, however large the file and its values are. The exception is a hash of
//! KeyDB, for which the reader holds the names and expiry times of all expiring fields.
//!
//! ```text
//! "REDIS" and four digits, or "VALKEY" and three
//! records: a byte that is an opcode, and its fields; or a value's type, a key and the value
//! u8   255
//! u64  CRC-64 of all bytes before it; 0 if the server computes none
//! ```
//!
//! From the bottom up:
//! - `opcode`: the numbers that begin a record other than a key.
//! - `window`: the bytes of a file, a piece at a time.
//! - `part`: the parts of a value, and the reasons why a store cannot hold one.
//! - `zipmap`: an encoding of hashes that only old files have.
//! - `values`: finds the end of a value, or takes it apart.
//! - `auxiliary`: the named fields between the records, and which of them hold data.
//! - `records`: the reader of a file.
//! - `stream_head`: the groups of a stream without its entries, as a payload of `RESTORE`.
//! - `destination`: the server for which a file is written.
//! - `export`: the writer of a file.

mod auxiliary;
mod destination;
mod export;
mod opcode;
mod part;
mod records;
mod stream_head;
mod values;
mod window;
mod zipmap;

pub use destination::{Destination, IncompatibleServers, UnknownDestination};
pub use export::{Exported, RdbWriter, export};
pub use part::{EntryId, Obstacle, Part};
pub use records::{FileError, KeyRecord, RdbReader, Record};
pub use stream_head::StreamHead;

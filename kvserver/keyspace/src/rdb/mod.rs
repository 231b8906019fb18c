//! Values in the encoding of Redis's RDB files, which `DUMP` and `RESTORE` use too.
//!
//! The decoder accepts every encoding of Redis 2.6 to 7.4 and Valkey 9, and the streams of Redis 8. It treats its input
//! as untrusted. The encoder uses the plain encodings, which all versions of Redis read. Both charge the command's
//! budget as they proceed.
//!
//! From the bottom up:
//! - `format`: the numbers of the types and of the encodings, and the error of decoding.
//! - `dialect`: where the servers differ.
//! - `lzf`: decompresses strings.
//! - `reader`, `writer`: lengths, strings and numbers.
//! - `item`, `listpack`, `ziplist`: the blocks into which Redis packs short elements.
//! - `stream_node`, `stream`: the entries of a stream, and all of a stream with its groups.
//! - `expiring_hash`: a hash whose fields expire.
//! - `decode`, `encode`: a value of any type.
//! - `payload`: a value with a version and a checksum, as `DUMP` returns it.
//! - `lenient`: the decoding of level 1.
//! - `file`: whole files.

mod decode;
mod dialect;
mod encode;
mod expiring_hash;
pub mod file;
mod format;
mod item;
mod lenient;
mod listpack;
mod lzf;
mod payload;
mod reader;
mod stream;
mod stream_node;
mod writer;
mod ziplist;

pub(crate) use decode::Decoded;
pub use payload::DUMP_OVERHEAD_BYTES;
pub(crate) use payload::{dump, dump_libraries, libraries_in, restore};

#[cfg(test)]
mod tests;

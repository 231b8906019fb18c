//! Intermediate files. A *run* is a sequence of records, each a key and a value, sorted bytewise by
//! key and then by value.
//!
//! A [`Sorter`] turns unsorted records into runs, within a bound on memory. A [`Merge`] reads many
//! runs as one.
//!
//! ```
//! use std::io::Cursor;
//! use oarlock_mapreduce::engine::runs::{Merge, RunReader, Sorter};
//!
//! # fn main() -> std::io::Result<()> {
//! let mut sorter = Sorter::new(&std::env::temp_dir(), 64 << 20);
//! for (key, value) in [("oar", "1"), ("lock", "2"), ("oar", "3")] {
//!     let partition = key.len() as u32 % 2;
//!     sorter.add(partition, key.as_bytes(), value.as_bytes())?;
//! }
//! // Partition 0 has `lock`, partition 1 `oar` twice.
//! let files = sorter.finish(2, |_| Ok(Vec::new()))?;
//! let mut merge = Merge::new(vec![RunReader::new(Cursor::new(&files[1]))])?;
//! let mut values = String::new();
//! while let Some((key, value)) = merge.next()? {
//!     assert_eq!(key, b"oar");
//!     values += &String::from_utf8_lossy(value);
//! }
//! assert_eq!(values, "13");
//! # Ok(())
//! # }
//! ```
//!
//! The format of a run:
//!
//! ```text
//! file:   "OARRUN1\n", blocks, an empty block
//! block:  length of the records u64, their CRC-32 u32 (both little-endian), records
//! record: length of the key, length of the value (both LEB128), key, value
//! ```

mod format;
mod merge;
mod sorter;

pub use format::{RunReader, RunWriter};
pub(super) use format::{read_number, write_number};
pub use merge::{Merge, Records};
pub(super) use sorter::FileCursor;
pub use sorter::Sorter;

/// The first eight bytes of `key` as a big-endian number. Comparing these numbers decides most
/// comparisons of keys without reading the keys.
pub(super) fn first_bytes(key: &[u8]) -> u64 {
    let mut first = [0; 8];
    let count = key.len().min(8);
    first[..count].copy_from_slice(&key[..count]);
    u64::from_be_bytes(first)
}

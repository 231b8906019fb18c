//! The input pipeline: from the paths that a user names to the text that a task reads.
//!
//! 1. [`list`] finds the files (`listing`).
//! 2. [`plan()`] cuts them into splits of about equal work.
//! 3. [`Piece::open`] decompresses a piece (`text`, `compression`). Commands and applications read
//!    these bytes as they are.
//! 4. For counting and indexing, `decoded` converts the bytes to UTF-8 (`encoding`).
//!
//! `content` tells text from archives and other binary files. [`check_text`] and [`check_bytes`]
//! look for those before the work begins.
//!
//! ```
//! use std::io::BufRead as _;
//! use oarlock_mapreduce::engine::input;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let files = input::expand(&["Cargo.toml".into()])?;
//! let mut lines = 0;
//! for split in input::plan(&files, 64 << 20)? {
//!     for piece in &split.pieces {
//!         lines += piece.open()?.lines().count();
//!     }
//! }
//! assert!(lines > 10);
//! # Ok(())
//! # }
//! ```

mod check;
mod compression;
mod content;
mod decoded;
mod encoding;
mod file;
pub(super) mod line_ends;
mod listing;
mod plan;
#[cfg(test)]
mod tests;
mod text;
mod warning;
mod zstd;

pub use check::{InputReport, check_bytes, check_text};
pub use compression::Compression;
pub(crate) use decoded::Decoded;
pub use encoding::{Encoding, UnknownEncoding};
pub use file::{InputFile, Piece, STANDARD_INPUT};
pub use listing::{Listing, SkipReason, Skipped, expand, list};
pub(super) use plan::cut;
pub use plan::{Planner, Split, plan};
pub use text::{Text, read};
pub use warning::Warning;

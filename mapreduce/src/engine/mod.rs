//! The work of one task on one machine: reading inputs, counting, combining, sorting and merging.
#![expect(clippy::inline_always, reason = "each loop over bytes must compile to one function")]

pub mod count;
pub mod error;
pub mod input;
pub mod memory;
pub mod runs;
mod simd;
pub mod spelling;

pub use error::Error;

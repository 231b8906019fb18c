//! Feeds arbitrary bytes to each of Oarlock's parsers, and to the code that uses their results.
//!
//! A *target* is a plain function that panics if it finds a bug. Its *seeds* are valid inputs, made
//! by Oarlock's encoders or taken from the data of its tests. `testing/fuzz` gives the targets to
//! libFuzzer, and `tests/server/garbage.rs` runs them on their seeds.

mod input;
mod store;
mod targets;
mod test_data;

pub use targets::{TARGETS, Target};

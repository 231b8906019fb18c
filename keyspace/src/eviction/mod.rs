//! Eviction: deletes keys by the setting `maxmemory-policy`, while the data exceeds `maxmemory`.
//!
//! Only the leader sees the reads. So the leader chooses the keys, and an entry of the log carries its choice to all
//! peers. Writes are not refused meanwhile, so the data exceeds its limit for about the time of two round trips.
//! The front end lets writers wait that are faster than eviction.
//!
//! - `policy`: which keys may go, and in which order.
//! - `usage`: when and how often this peer has seen each key used. It is no part of the state.
//! - `choice`: the content of an entry, and its effect on the state.
//! - `chooser`: makes a choice from a sample of the keys.

mod choice;
mod chooser;
pub(crate) mod policy;
pub(crate) mod usage;

pub use choice::Choice;
pub use chooser::Chooser;

#[cfg(test)]
mod tests;

//! Key eviction: deletes keys according to `maxmemory-policy` while the data exceeds `maxmemory`.
//!
//! Only the leader sees reads, and recording them in the log would make each read as expensive as a write. So the
//! leader tracks key usage in its own memory, chooses the keys to evict, and replicates only that choice. Writes are
//! not refused meanwhile, so the data exceeds its limit for about two round trips. The front end delays clients that
//! write faster than keys can be evicted.
//!
//! - `policy`: which keys may be evicted, and in which order.
//! - `usage`: how recently and how often this replica has seen each key used. It is not replicated.
//! - `choice`: the chosen keys as a log entry holds them, and the effect of that entry.
//! - `chooser`: chooses the keys to evict from a sample.

mod choice;
mod chooser;
pub(crate) mod policy;
pub(crate) mod usage;

pub use choice::Choice;
pub use chooser::Chooser;

#[cfg(test)]
mod tests;

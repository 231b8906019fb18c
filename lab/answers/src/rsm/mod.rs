//! A replicated state machine: the part of a service on Raft that does not depend on what the
//! service does. The answers to labs 4 to 6 build their services on it.
//!
//! A [`Replica`] puts commands into the log, applies the log to a [`Machine`], and takes snapshots.
//! A [`Caller`] finds the replica that leads.

mod caller;
mod lab_6;
mod replica;

pub use caller::Caller;
pub use replica::{Machine, Refusal, Replica};

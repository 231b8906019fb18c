//! Tests a [`StateMachine`](oarlock_raft::StateMachine) of your own, on Oarlock's Raft and log under simulated faults.
//!
//! ```
//! use oarlock_tester::Tester;
//! # use oarlock_raft::{EntryId, RestoreError, StateMachine};
//! # use oarlock_rpc::codec;
//!
//! #[derive(Debug, Default)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Output = u64;
//!     fn apply(&mut self, _id: EntryId, amount: u64) -> u64 {
//!         self.0 += amount;
//!         self.0
//!     }
//!     fn snapshot(&self) -> Vec<u8> {
//!         codec::encode(&self.0).expect("a number can be encoded")
//!     }
//!     fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
//!         self.0 = codec::decode(snapshot)?;
//!         Ok(())
//!     }
//! }
//!
//! Tester::new(Counter::default, |random| random.u64(1..10)).query(|counter| counter.0).run();
//! ```
//!
//! Each seed generates a *plan*, which is a sequence of commands, reads and faults. A simulated cluster of three
//! *replicas* executes the plan in virtual time. An additional copy of the state machine applies the same log without
//! any fault, and its states and results form the reference *history*. The replicas' states and the clients' results
//! must agree with that history.
//!
//! The tester also applies commands to a *pair* of copies of the state machine, without a cluster. That is fast enough
//! to reach large states. The pair is also used to check that the state machine does not depend on a clock.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod clock;
mod cluster;
mod difference;
#[doc(hidden)]
pub mod engine;
mod failure;
mod fields;
mod finding;
mod history;
mod own_files;
mod pair;
mod plan;
mod progress;
mod recording;
mod replica;
mod state;
mod subject;
mod tester;

pub use cluster::Summary;
pub use failure::Failure;
pub use fastrand::Rng;
pub use finding::Problem;
pub use plan::{Reads, Retries};
pub use tester::Tester;

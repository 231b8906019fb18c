//! Whole clusters of Oarlock in one thread and in virtual time.
//!
//! Everything that decides is the real thing: Raft's rules, the log writer, the storage engine with
//! its recovery, the applier, the key-value state machine and its sessions. Everything that it stands
//! on is simulated: threads, clock, network, disks, and clerks that use it. All of it follows from one
//! seed, so a run that fails can be seen again, step by step.
//!
//! [`run_seed`] runs one world: thirty seconds of faults, then none. After every step the
//! [`Invariant`]s are checked, and at the end progress is demanded.

mod actors;
mod character;
mod checks;
mod counts;
mod faults;
mod fingerprint;
mod mistake;
mod node;
mod random;
mod run;
mod schedule;
pub mod shards;
mod store;
mod trace;
mod world;

pub use checks::invariant::{Checks, Invariant};
pub use counts::Counts;
pub use mistake::Mistake;
pub use run::{Campaign, Failure, Finished, run_campaign, run_seed};

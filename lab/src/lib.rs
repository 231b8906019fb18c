//! The suites of the distributed-systems labs (MIT 6.824 / 6.5840), for your own code.
//!
//! You implement a few traits with plain threads and locks from [`rt`]. The suites run them on a
//! simulated network and in virtual time: a test takes a fraction of a second, and its seed repeats
//! it exactly.
//!
//! | lab | implement | and write in `tests/labs.rs` |
//! |---|---|---|
//! | 1 | [`LabMapReduce`] | [`mapreduce_tests!`] |
//! | 2 of 2025 | [`LabVersionedServer`], [`LabVersionedClerk`], [`LabLock`] | [`versioned_tests!`] |
//! | 2A to 2D | [`LabRaft`] | [`raft_tests!`] |
//! | 3A, 3B | [`LabKvServer`], [`LabKvClerk`] | [`kv_tests!`] |
//! | 4A, 4B | [`LabControllerServer`], [`LabControllerClerk`], [`LabShardServer`], [`LabShardClerk`] | [`shard_tests!`] |
//! | 5A to 5C of 2025 | [`LabStoredController`], [`LabKvServer`], [`LabGroupClerk`] | [`stored_shard_tests!`] |
//! | 6A to 6C, which are 4A to 4C of 2025 | [`LabRsm`], [`LabKvServer`], [`LabRsmClerk`] | [`rsm_tests!`] |
//!
//! Servers call each other through an [`End`], answer through [`Handlers`], and keep what must
//! survive a crash in a [`Persister`].
//!
//! | environment variable | effect |
//! |---|---|
//! | `OARLOCK_SEED=7` | repeats the run with that seed; without it, each test draws a fresh one |
//! | `OARLOCK_SEEDS=1..100` | runs all these seeds, and reports the shortest run that fails |
//! | `OARLOCK_TWICE=1` | runs each seed twice, and fails if the two runs differ; otherwise only a run's beginning is repeated, for a warning |
//! | `OARLOCK_TIME=real` | runs in real time, without the checks of [`LabRaft::inspect`] |
//! | `OARLOCK_TRACE=VOTE,TEST` | prints the lines of [`trace!`] with these topics, or `all` |
//! | `OARLOCK_PAGE` | when a run's [record] and [page] are written: at a `failure` (the default), `always`, or `never` |
//! | `OARLOCK_PAGE_DIR` | where they are written; `lab-logs` by default |
//!
//! # The parts
//!
//! The [`suites`] are the course's tests. The [`scenes`] are additional tests, each of which sets
//! up one specific situation. Both drive a cluster of the [`harness`], which runs on a
//! [`Platform`](harness::Platform). The [`simulated`] platform runs your code; Oarlock's own tests
//! use another one. [`run`] executes a test with each requested seed, and reports failures.

mod causes;
mod codec;
#[doc(hidden)]
pub mod course_filters;
pub mod harness;
mod kv;
mod macros;
mod mapreduce;
mod net;
pub mod page;
mod persister;
mod raft;
mod raw_mutex;
pub mod record;
mod rsm;
pub mod rt;
mod rules;
pub mod run;
pub mod scenes;
mod shards;
pub mod simulated;
mod stored;
pub mod suites;
mod versioned;

pub use codec::{decode, encode};
pub use kv::{LabKvClerk, LabKvServer};
pub use mapreduce::{LabApplication, LabMapReduce, Programs};
pub use net::{Directory, End, Handlers, Rpc};
pub use persister::Persister;
pub use raft::{ApplyMsg, Index, Inspection, LabRaft, Term};
pub use record::Role;
pub use rsm::{LabMachine, LabRsm, LabRsmClerk};
pub use shards::{
    Config, GroupId, Groups, LabControllerClerk, LabControllerServer, LabShardClerk,
    LabShardServer, Membership, SHARDS, shard_of,
};
#[doc(hidden)]
pub use stats_alloc;
pub use stored::{LabGroupClerk, LabStoredController};
pub use versioned::{LabLock, LabVersionedClerk, LabVersionedServer, PutError};

//! The harness of the lab suites: clusters on a simulated network, with crashes, restarts and
//! checks. Its methods have the same names as in the labs.
//!
//! - [`lab_raft`] is the trait of the Raft under test, which is ours or a student's.
//! - [`servers`] starts, crashes, connects and disconnects peers. [`durable`] keeps their state
//!   across a crash, in memory or on disk.
//! - [`raft_cluster`] runs Raft peers, and [`applied`] compares the messages on their apply
//!   channels. [`raft_checks`] has the checks that the tests call (`one`, `n_committed`, …).
//! - [`kv_cluster`] runs key-value servers and their clerks, and [`linearizable`] checks the
//!   history of the clerks' calls.
//! - [`rsm_cluster`] runs counters that are replicated through the `StateMachine` interface.
//! - [`shards`] runs groups with a controller of either form, or one group with versioned puts.
//! - [`own_process`] gives each test a process, and [`seed`] repeats its random choices.
//!   [`watchdog`] ends a test that hangs, and [`threads`] finds leaked threads. [`trace`],
//!   [`report`] and [`cpu`] print what the test did and what it cost.

mod applied;
mod command;
mod cpu;
mod durable;
mod kv_cluster;
mod lab_raft;
mod linearizable;
mod own_process;
mod raft_checks;
mod raft_cluster;
mod random;
mod report;
mod rsm_cluster;
mod seed;
mod servers;
pub(crate) mod shards;
mod threads;
mod trace;
mod traced_end;
mod watchdog;

pub(crate) use command::Command;
pub(crate) use kv_cluster::{KvClient, KvCluster, KvSetup};
pub(crate) use lab_raft::{LabRaft, Make, make};
pub(crate) use own_process::{Company, is_own_process, own_process, run_again};
pub(crate) use raft_checks::Retry;
pub(crate) use raft_cluster::{RaftCluster, Setup};
pub(crate) use random::Random;
pub(crate) use rsm_cluster::{Op, RsmCluster};
pub(crate) use servers::{Peer, Servers};

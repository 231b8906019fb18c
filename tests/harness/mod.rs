//! Puts Oarlock under the harness of `oarlock-lab`.
//!
//! - [`bench`] is the platform: `oarlock-labrpc`, and real time. [`durable`] keeps a server's state
//!   across a crash, in memory or on disk.
//! - [`mapreduce`], [`rafts`], [`rsms`], [`stores`], [`versioned`] and [`shards`] are Oarlock's parts
//!   as the subjects of the library's suites.
//! - [`group_member`] starts a server of any group, and [`client_ends`] connects a client to the groups.
//! - [`own_process`] gives each test a process, and [`seed`] repeats its random choices.
//!   [`watchdog`] ends a test that hangs, and [`threads`] finds leaked threads. [`trace`] and
//!   [`cpu`] tell what the test did and what it cost.

mod bench;
mod client_ends;
mod cpu;
mod durable;
mod group_member;
mod mapreduce;
mod own_process;
mod rafts;
mod rsms;
mod seed;
pub(crate) mod shards;
mod stores;
mod threads;
mod trace;
mod traced_end;
mod versioned;
mod watchdog;

pub(crate) use mapreduce::OarlockMapReduce;
pub(crate) use own_process::{in_own_process, is_own_process, own_process, run_again};
pub(crate) use rafts::rafts;
pub(crate) use rsms::rsms;
pub(crate) use stores::stores;
pub(crate) use versioned::{versioned, versioned_group};

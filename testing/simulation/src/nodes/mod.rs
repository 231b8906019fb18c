//! Whole nodes, as `oarlock serve` runs them, on the simulated operating system of
//! `oarlock-kernel`.
//!
//! No part of a node is mocked. It runs its real threads, Redis front end, Raft groups and discovery, and writes real
//! files. Simulated clients and an operator connect to it over TCP, and the checks rely only on its replies.
//!
//! This is swarm testing (Groce et al., 2012): each seed draws its own subset of the [`Feature`](features::Feature)s,
//! which are workloads, kinds of faults and properties of the environment. A run with all features would be slow, and
//! one feature could prevent the situation in which another triggers a bug. With small random subsets, every pair of
//! features is eventually tested with little interference from the others.
//!
//! Each module depends only on those listed below it:
//! - `process`: runs a seed in a process of its own.
//! - `known_bugs`, `mutant_features`: the features with which open bugs and mutants are found.
//! - `phases`: the phases of a run, and its final checks.
//! - `workloads`: the clients, and the invariants that each checks.
//! - `faults`: causes the faults, and ends them.
//! - `machines`: starts and kills nodes and gateways, and checks their memory.
//! - `operator`, `client`: the calls of the tools, and the commands of Redis clients.
//! - `availability`: decides whether a command was allowed to fail.
//! - `bucket`: a mock S3 service.
//! - `long_script`: a script that takes much virtual time.
//! - `world`: what all threads share.
//! - `coverage`: which features were active at the same time.
//! - `excuse`: the exceptions that the guarantees make.
//! - `plan`, `features`: what the seed chooses before the start.

mod availability;
mod bucket;
mod client;
pub(crate) mod coverage;
mod excuse;
mod faults;
pub(crate) mod features;
pub(crate) mod known_bugs;
mod large_replies;
mod long_script;
mod machines;
#[cfg(feature = "mistakes")]
pub(crate) mod mutant_features;
mod operator;
mod phases;
mod plan;
pub(crate) mod process;
mod workloads;
mod world;

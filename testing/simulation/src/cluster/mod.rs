//! The simulation of one Raft cluster with its disks and the key-value service.
//!
//! All decisions are made by production code: Raft's rules, the log writer, the storage engine with
//! its recovery, the applier, and the key-value state machine with its sessions and snapshots. A
//! run has thirty seconds of faults; then the cluster must make progress. Invariants are checked
//! after every step.
//!
//! - `config`, `event`, `state/`: the parameters of a run, its events, and the state of nodes and
//!   clients.
//! - `trackers/`: independent records of logs, votes, disks and values, to compare the peers with.
//! - `world`: [`world::Cluster`], which holds all of the above. The other files add methods to it.
//! - `dispatch`, `rpc`: deliver each event to a node, and carry out the node's outputs.
//! - `actors/`, `faults/`, `checks/`: the clients and the operator, the faults, and the checks of
//!   invariants.
//! - `phases`: the phases of a random run. `scene`: a cluster that a test controls instead.
//!
//! In traces and failures, `S2` is node 2, `T3` is term 3, `C0` is a clerk, and `17@3` is the entry
//! with index 17 and term 3.

mod actors;
mod checks;
mod config;
mod dispatch;
mod event;
mod faults;
mod phases;
mod rpc;
pub(crate) mod scene;
mod state;
mod trackers;
pub(crate) mod world;

//! The simulation of a cluster whose controller places groups on nodes, and moves slots between the
//! groups.
//!
//! Every replica is a real Raft peer, with the production store and sharding state, on its own simulated disk. The
//! *controller* is the state machine in group 1 that records which group owns each slot and where replicas belong.
//! Every node makes its decisions with production code, from its own copy of the controller's state and its own view of
//! the other nodes. An administrator changes groups and nodes while clients work and faults are injected. After the
//! faults, all changes must complete.
//!
//! - `config`, `event`, `node`, `records`: the parameters of a run, its events, the state of a
//!   node, and what the groups have committed.
//! - `oracle`: a single store, as the reference for the keys and job queues of all groups.
//! - `world`: [`world::World`], which holds all of the above. The other files add methods to it.
//! - `dispatch`, `peers`, `calls`: deliver each event, run the replicas, and carry calls to the
//!   groups.
//! - `actors/`: the threads of a node, the clients and the administrator.
//! - `faults`: the faults.
//! - `safety`, `entries`: the invariants that are checked after each step, and after each entry.
//! - `phases`: the phases of a run, and what must be true at its end.
//!
//! In traces and failures, `S2` is node 2, `G3` is group 3, and `2.1` is the replica of generation 1 on node 2. The
//! generation distinguishes a rebuilt replica from an earlier replica of the same group on that node.

mod actors;
mod calls;
mod config;
mod dispatch;
mod entries;
mod event;
mod faults;
mod node;
mod oracle;
mod peers;
mod phases;
mod records;
mod safety;
pub(crate) mod world;

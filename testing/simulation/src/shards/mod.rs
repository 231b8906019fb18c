//! The simulation of a sharded store: groups join and leave, and slots migrate, while clerks write.
//!
//! The shipped code decides: the state machines of the groups and of the controller with their
//! snapshots, the migrator's migrations, and the clerks' routing and request ids. Raft does not run
//! here; `replica` stands in for it, with the guarantees that the cluster simulation checks.
//!
//! Messages are lost, duplicated and delayed by seconds. A migrator dies, or pauses and later
//! continues beside its successor. Clerks have wrong clocks, and groups may have room for only a
//! few sessions. After the faults end, all migrations must finish while the clerks still write.
//!
//! The groups are those of the library, or those of the program's nodes. The latter rise to level
//! 2, have clocks that fall behind each other, and also hold job queues.

mod administrator;
mod clerk;
mod group;
mod migrator;
mod oracle;
mod queues;
mod replica;
mod rpc;
pub(crate) mod world;

//! The Redis store in several groups, as the program `oarlock` runs it.
//!
//! Each member of a group is a `KvServer` whose state machine has a *shard state*, which applies this
//! crate's rules for ownership and moves. Group 1, the *first group*, has a member on every node. It is
//! stored in the node's own directory and also holds the controller. As long as it is the only group,
//! requests go straight to its store. The other groups have *replicas* on the nodes that the controller
//! chooses.
//!
//! | file | job |
//! |---|---|
//! | `server` | [`ShardedNode`], which starts and stops everything below |
//! | `shard_state` | the replicated state that a group has beside its store |
//! | `messages` | the commands for that state, and the calls of `oarlock group` |
//! | `command_check` | finds the commands that a member could not read |
//! | `view` | this node's copy of the controller's state, and which group owns which slot |
//! | `host`, `local_groups` | the replicas on this node |
//! | `group_clients` | its client of each group |
//! | `census`, `surveyor` | learn from the other nodes where replicas and leaders are, and tell those clients |
//! | `router` | sends each operation of a client or a clerk to its group, and combines the groups' answers |
//! | `store` | the router and this node's replicas, as the front end's store |
//! | `settings` | carries the settings to all groups |
//! | `supervisor` | creates and deletes replicas, changes members and leaders, and runs the migrator |
//! | `steps` | carries the migrator's steps to their groups, through another node if need be |
//! | `node_changes` | adds nodes, and drains those that are removed |
//! | `level_one` | what a node does differently while the cluster is at level 1 |
//! | `back_pressure` | asks a group's leader whether writes must wait for eviction |
//! | `links` | lets all groups share one connection between two nodes |
//! | `gateway` | the router in a process without a replica, and what a node does for it |
//! | `operator_service` | answers `oarlock group` |
//! | `roll_call` | asks nodes whether they are up now |
//! | `merge` | merges the groups of a backup into one, for a new cluster |
//! | `logged` | what a request in a log asks for, for a restore or a person |
//! | `stepped` | groups without a node, for the simulation |

mod back_pressure;
mod census;
mod command_check;
#[doc(hidden)]
pub mod gateway;
mod group_clients;
mod host;
mod level_one;
mod links;
mod local_groups;
#[doc(hidden)]
pub mod logged;
mod merge;
mod messages;
mod node_changes;
mod operator_service;
mod roll_call;
mod router;
mod server;
mod settings;
mod shard_state;
pub(crate) mod stepped;
mod steps;
mod store;
mod supervisor;
mod surveyor;
#[cfg(test)]
mod tests;
mod view;

pub use host::PlacementOptions;
pub use merge::{Merged, Replayed};
pub use messages::{GROUPS_CALL, GroupReport, GroupsCall, GroupsReply, Overview, Report};
#[doc(hidden)]
pub use messages::{GROUPS_OVERVIEW, Tenure};
pub use server::ShardedNode;
pub use supervisor::directories::{group_dir, group_dirs};

pub use crate::config::FIRST;
pub use crate::controller::cluster::GroupChange;
#[doc(hidden)]
pub use crate::replicas::desired::REPLICAS_MAX;

/// Another name for [`Merged`].
#[doc(hidden)]
pub type United = Merged;

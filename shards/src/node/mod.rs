//! The Redis store in several groups, as the program `oarlock` runs it.
//!
//! Every node hosts one member of every group. Each member is a `KvServer` whose state machine has
//! a *shard state*, which applies this crate's rules for ownership and moves. Group 1, the *first
//! group*, is stored in the node's own directory and also holds the controller. As long as it is
//! the only group, requests go straight to its store.
//!
//! | file | job |
//! |---|---|
//! | `server` | [`ShardedNode`], which starts and stops everything below |
//! | `shard_state`, `controller` | the replicated state that a group has beside its store |
//! | `messages` | the commands for that state, and the calls of `oarlock group` |
//! | `view` | this node's cached knowledge of which group owns which slot |
//! | `local_groups` | the members that run on this node |
//! | `router`, `replies` | send each operation to its group, and combine the groups' answers |
//! | `supervisor` | opens and removes groups, spreads their leaders, and runs the migrator |
//! | `links` | lets all groups share one connection between two nodes |
//! | `clerk_service`, `operator_service` | answer clerks, and `oarlock group` |
//! | `merge` | merges the groups of a backup into one, for a new cluster |
//! | `stepped` | one group without a node, for the simulation |

mod clerk_service;
mod controller;
mod links;
mod local_groups;
mod merge;
mod messages;
mod operator_service;
mod replies;
mod router;
mod server;
mod settings;
mod shard_state;
pub(crate) mod stepped;
mod supervisor;
#[cfg(test)]
mod tests;
mod view;

pub use merge::{Merged, Replayed};
pub use messages::{FIRST, GROUPS_CALL, GroupChange, GroupReport, GroupsCall, GroupsReply, Report};
pub use server::ShardedNode;
pub use supervisor::directories::{group_dir, group_dirs};

/// Another name for [`Merged`].
#[doc(hidden)]
pub type United = Merged;

//! The Redis store with several Raft groups, as the program `oarlock` runs it.
//!
//! Each member of a group is a `KvServer` whose state machine has a *shard state*, which applies this crate's rules for
//! slot ownership and migration. Group 1, the *first group*, has a member on every node. It is stored in the node's own
//! directory, and also holds the controller. As long as it is the only group, requests go straight to its store. The
//! other groups have *replicas* on the nodes that the controller chooses.
//!
//! Only group 1 negotiates its feature level with the nodes. The other groups adopt that level, and copy the settings
//! of group 1. No slot migrates to a group before the group has reached that level and has those settings.
//!
//! # Stale local state
//!
//! A node's own replica may lag by any amount without the node knowing. So whatever a node reads from its own replica
//! is either checked again where the command executes, or is used only while the replica is *in step*.
//!
//! A follower is out of step if its commit index has not followed its leader's for half a second. It is also out of
//! step in quarantine, when its data differs from the majority's (`kvserver/src/service/freshness.rs`). A node is out
//! of step, too, while it can reach another group but not group 1.
//!
//! The list below names each use of local state, and why that use is safe. Add any new use to it.
//!
//! - **The feature level, to reject a command.** The node rejects a command that needs a higher level only if the
//!   members' latest reports also show that the cluster is below that level.
//! - **The ACL, for commands that read or write keys.** A request states the version of the ACL against which the node
//!   has checked it. If the store that executes the request has a newer ACL, it checks the permissions again. A node
//!   that is out of step states no version, so its requests are always checked again.
//! - **The ACL, for passwords, subscriptions and administrative tools.** The node first reads the ACL from a leader, or
//!   catches up. If no leader replies, a tool's permissions are checked against the node's own copy.
//! - **The ACL, for commands about the node itself.** The node uses its copy only while it is in step. Otherwise it
//!   reads the ACL, at most once per second, from the leader of any group that reports that it owns slots.
//! - **The ACL, for a gateway's calls.** While the node is in step, it accepts a gateway's credentials by its own copy,
//!   even if it is still waiting to read a change from the leader. It refuses them only after that read.
//! - **The ACL, for messages to existing subscribers.** A message carries the version of its group's settings, and is
//!   held until the node has that version. After two seconds the subscribers are disconnected. Blocked clients are
//!   still woken meanwhile.
//! - **The other settings.** The node uses them for nothing that changes data. The store executes each command with its
//!   own settings, and the result of a pop tells the node how the lease on the popped element is acknowledged. A change
//!   of settings is acknowledged once all groups have it, and the list of those groups comes from group 1, not from the
//!   node (`settings`).
//! - **The change feed, for blocked clients, subscribers and client-side caches.** The node reads its own replica's
//!   feed only while that is current, and otherwise reads another replica's. While no replica replies, blocked clients
//!   poll the leader, and all cached keys are invalidated. A node that receives no entries of group 1 disconnects its
//!   subscribers.
//! - **The owners of slots, for routing.** A group rejects slots that it does not own, and the results of a command on
//!   all keys must cover each slot exactly once.
//! - **The list of groups, for `SCRIPT LOAD` and `SCRIPT FLUSH`.** If a group lacks a script, the script is copied to
//!   it when it is called. A group that the node does not know yet keeps its scripts after a flush.
//! - **The desired placement, to create and delete replicas.** See `kvserver/cluster/src/replicas/mod.rs`.
//! - **The leader, for `SENTINEL` and `/readyz`.** The node relies on it only while it is in step, and can reach every
//!   leader that the other nodes' reports name.
//! - **Counters and members, for `INFO`, `CLUSTER` and the console.** They describe one node's view, and no decision
//!   depends on them.
//!
//! # Files
//!
//! | file | job |
//! |---|---|
//! | `server` | [`ShardedNode`], which starts and stops everything below |
//! | `shard_state` | a group's replicated state outside its store |
//! | `messages` | the commands for that state, and the calls of `oarlock group` |
//! | `command_check` | detects commands that cannot be decoded |
//! | `view` | this node's copy of the controller's state, and which group owns which slot |
//! | `host`, `local_groups` | the replicas on this node |
//! | `group_clients` | this process's client for each group |
//! | `report_collector`, `client_updater` | poll the other nodes for replicas and leaders, and update the group clients |
//! | `router` | sends each operation of a client or a clerk to its group, and combines the groups' replies |
//! | `store` | presents the router and this node's replicas to the front end as its store |
//! | `settings` | propagates the settings to all groups |
//! | `supervisor` | creates and deletes replicas, changes members and leaders, and runs the migrator |
//! | `steps` | delivers the migrator's steps to their groups, through another node if necessary |
//! | `node_changes` | adds nodes, and drains those that are removed |
//! | `back_pressure` | asks a group's leader whether writes must wait for eviction |
//! | `links` | lets all groups share one connection between two nodes |
//! | `gateway` | the router in a process without a replica, and the node's service for such a process |
//! | `operator_service` | serves `oarlock group` |
//! | `liveness` | checks whether nodes are up right now |
//! | `merge` | merges the groups of a backup into one, for a new cluster |
//! | `logged` | decodes logged requests, for a restore or for display |
//! | `stepped` | groups without a node, for the simulation |

mod back_pressure;
mod client_updater;
mod command_check;
#[doc(hidden)]
pub mod gateway;
mod group_clients;
mod host;
mod links;
mod liveness;
mod local_groups;
#[doc(hidden)]
pub mod logged;
mod merge;
mod messages;
mod node_changes;
mod operator_service;
mod report_collector;
mod router;
mod server;
mod settings;
mod shard_state;
pub(crate) mod stepped;
mod steps;
mod store;
mod supervisor;
#[cfg(test)]
mod tests;
mod view;

pub use host::PlacementOptions;
pub use merge::{Merged, Replayed};
pub use messages::{GROUPS_CALL, GroupReport, GroupsCall, GroupsReply, Overview, Report};
#[doc(hidden)]
pub use messages::{GROUPS_OVERVIEW, SlotOwnership};
pub use server::ShardedNode;
pub use supervisor::directories::{group_dir, group_dirs};

pub use crate::config::FIRST;
pub use crate::controller::cluster::GroupChange;
#[doc(hidden)]
pub use crate::replicas::desired::REPLICAS_MAX;

//! The Redis store in several groups, as the program runs it. Every node hosts a member of every group.
//!
//! Each group is a `KvServer` with a `gate` in its state machine, which runs this crate's rules of ownership. Group 1 is
//! the node's own directory, and holds the controller too; while it is the only group, requests pass it by untouched.
//! `router` sends each operation to its group, `clerks` does so for clients with sessions of their own, `keeper` opens and
//! closes groups and runs the mover, and `links` lets all groups share the node's connections. `unite` makes one group of
//! all, for a new cluster.

mod calls;
mod clerks;
mod gate;
mod hosted;
mod keeper;
mod links;
mod replies;
mod router;
mod server;
#[cfg(test)]
mod tests;
mod unite;
mod view;

pub use calls::{FIRST, GROUPS_CALL, GroupChange, GroupReport, GroupsCall, GroupsReply, Report};
pub use keeper::{group_dir, group_dirs};
pub use server::ShardedNode;
pub use unite::{Replayed, United};

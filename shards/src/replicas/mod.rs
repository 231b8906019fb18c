//! Which nodes have the replicas of each group, and how they get there. Nothing here reads a clock,
//! takes a lock or sends a message.
//!
//! The controller keeps the `desired` placement. The nodes tell each other what they have, which gives
//! the `observed` placement. Every step follows from these two, so it can be repeated, and any node can
//! take over.
//!
//! | module | who runs it | decides |
//! |---|---|---|
//! | `planner` | the leader of the first group | the next change of the desired placement |
//! | `allocation` | the planner | which node gets a replica, and which loses one |
//! | `departures` | the leader of the first group | when a node that is removed begins to be drained |
//! | `duties` | every node | which replicas it creates and deletes, and whom its leaders add and remove |
//! | `leaders` | every node | which replica should lead |
//!
//! # Why no answered write is lost
//!
//! **Members change only through Raft.** A wrong plan costs a copy, and never a write.
//!
//! **A replica is wanted once.** Its id names its node and a *generation*, and once the desired placement
//! has dropped it, it is never wanted again. So a leader whose desired placement lags can delay a change,
//! but not undo one.
//!
//! **A group is bootstrapped once.** The desired placement names one replica as the founder, and the one
//! process that may create it. That replica bootstraps alone, and adds the others. If a node restarts
//! meanwhile, the planner begins again with higher generations, which exchange no message with the former
//! ones. The group gets slots only when all its replicas vote, and from then on the desired placement has
//! no founder.
//!
//! **A replica is deleted last.** The planner drops no sound one before its successor votes, and a node
//! keeps a dropped replica until the group has committed its removal. A node leaves the first group when it
//! has no replica left.

mod allocation;
mod departures;
pub(crate) mod desired;
pub(crate) mod duties;
pub(crate) mod leaders;
pub(crate) mod observed;
pub(crate) mod plan;
pub(crate) mod planner;
#[cfg(test)]
mod tests;

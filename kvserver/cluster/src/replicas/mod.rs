//! Replica placement: which nodes have the replicas of each group, and how replicas move. Nothing here reads a clock,
//! takes a lock or sends a message.
//!
//! The controller stores the `desired` placement: the set of replicas that each group should have. Every node asks
//! every other node which replicas it has, twice per second and more often during a change. The replies form the
//! `observed` placement. Each step is derived only from comparing the desired with the observed placement. So a step is
//! safe to repeat, and any node can continue the work of another.
//!
//! Groups own equal shares of the slots, so the planner balances the number of replicas, and ignores their size and
//! load. An operator can move a hot range of slots with `oarlock group move`.
//!
//! | module | who runs it | decides |
//! |---|---|---|
//! | `planner` | the leader of the first group | the next change of the desired placement |
//! | `allocation` | the planner | which node gets a replica, and which loses one |
//! | `departures` | the leader of the first group | when to start draining a node that is being removed |
//! | `duties` | every node | which replicas it creates and deletes, and which members its leaders add and remove |
//! | `leaders` | every node | which replica should lead |
//!
//! # Moving a replica
//!
//! 1. The leader of group 1 plans one step, and commits it to the desired placement: a certain node should have a
//!    replica.
//! 2. That node creates a directory. The group's leader adds the replica as a learner, and Raft promotes it to a voter
//!    once it has caught up.
//! 3. The planner sees one replica too many, and drops the worst. The group's leader removes it. If the leader itself
//!    is dropped, it transfers its leadership first.
//! 4. The old node deletes its directory once the observed placement shows that the removal is committed.
//!
//! If the old replica's node is dead, the planner already drops that replica in step 1, and the group's leader replaces
//! it in a single membership change. The alternative would be to add the new replica as a fourth voter first. The
//! quorum would then be three of four, and with one voter dead, every commit would depend on the new replica.
//!
//! A new group is bootstrapped by one replica, which then adds the other replicas as in step 2. When a node is removed,
//! its replicas of all other groups are moved away first, and it leaves group 1 last.
//!
//! # Why no acknowledged write is lost
//!
//! **Membership changes only through Raft.** A wrong plan can cost an unnecessary copy of the data, but never a write.
//!
//! **A dropped replica never returns.** A replica's id consists of its node and a *generation*, which counts that
//! node's earlier replicas of the group. Once the desired placement has dropped an id, it never contains that id again.
//! So a leader with a stale desired placement can delay a change, but cannot undo one.
//!
//! **A group is bootstrapped once.** The desired placement names one replica as the founder, and the one process that
//! may create it. That replica bootstraps alone, and adds the others. If a node restarts meanwhile, the planner begins
//! again with higher generations, which exchange no messages with the earlier ones. The group receives slots only when
//! all its replicas are voters, and from then on the desired placement has no founder.
//!
//! **A replica is deleted last.** The planner does not drop a healthy replica before its successor is a voter, and a
//! node keeps a dropped replica until the group has committed its removal. A node leaves group 1 only when it has no
//! other replica left.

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

//! How the members of a group agree on a feature [`Level`](oarlock_keyspace::Level) during a rolling upgrade.
//!
//! A leader executes no request below the oldest level that its build serves. If the group is new, or was written by an
//! earlier release, the leader first raises it to that level. It asks no member for this, because every build that may
//! run beside it knows the level.
//!
//! Higher levels need agreement. Each node *offers* a level: the highest that its build supports, or a lower one if the
//! operator has pinned it (a *hold*).
//!
//! Every node is a member of the first group (group 1). While that group is below the highest level, its
//! leader asks all voters and learners for their offers once per second. If all of them reply to the same poll (a
//! *round*), the leader appends an entry that raises the group to the lowest offer.
//!
//! Replies from earlier rounds never count, because a node may have been downgraded since. That is why the rounds use
//! their own RPCs instead of the periodic heartbeat between nodes.
//!
//! The other groups send no such requests. They follow the level of the first group.
//!
//! A node rejects a command that needs a higher feature level than the first group has. But the node's own replica of
//! that group may lag behind. So the node also checks the members' latest reports, and accepts the command if any of
//! them shows the required level.
//!
//! | module | job |
//! |---|---|
//! | `report` | asks a member for its offer |
//! | `known` | the highest level that a node knows its group to have |
//! | `round` | decides whether the leader may raise the level, without clock, lock or I/O |
//! | `manager` | the thread that runs the rounds |

pub(crate) mod known;
pub(crate) mod manager;
pub(crate) mod report;
pub(crate) mod round;
#[cfg(test)]
mod tests;

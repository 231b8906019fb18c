//! How the members of a group agree on a feature [`Level`](oarlock_keyspace::Level) during a rolling upgrade.
//!
//! Each node *offers* a level: the highest that its build supports, or a lower one if the operator has set a *hold*.
//! While the first group is below the highest level, its leader asks all voters and learners once per second. If all
//! reply within one round, it appends an entry that raises the group to the lowest offer. Replies from earlier rounds
//! never count, because a node may have been downgraded since. That is why these rounds do not use the node heartbeat.
//!
//! The other groups send no such requests. They follow the level of the first group.
//!
//! A node's own replica may lag. So a node rejects a command for the first group's level only if no member's latest
//! report shows the required level either.
//!
//! | module | job |
//! |---|---|
//! | `report` | asks a member for its offer |
//! | `known` | the highest level that a node knows its group to have, which decides how it encodes requests |
//! | `round` | decides whether the leader may raise the level, without clock, lock or I/O |
//! | `manager` | the thread that runs the rounds |

pub(crate) mod known;
pub(crate) mod manager;
pub(crate) mod report;
pub(crate) mod round;
#[cfg(test)]
mod tests;

//! How the members of a group agree on a [`Level`](oarlock_keyspace::Level).
//!
//! Each member *offers* a level: the highest that its build knows, or a lower one if the operator
//! holds it back. The leader asks all members, and appends an entry that raises the group to the
//! lowest offer.
//!
//! | module | job |
//! |---|---|
//! | `report` | asks a member for its offer, and says in words what holds the level |
//! | `known` | the highest level that a node has seen or heard of, by which it makes its requests |
//! | `round` | decides whether the leader may raise the level, without clock, lock or I/O |
//! | `keeper` | the thread that runs the rounds |

pub(crate) mod keeper;
pub(crate) mod known;
pub(crate) mod report;
pub(crate) mod round;
#[cfg(test)]
mod tests;

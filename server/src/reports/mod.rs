//! The round in which a node asks the other nodes for their reports. One report serves the health, the
//! addresses for TLS and the schedule of backups.
//!
//! | file | job |
//! |---|---|
//! | `message` | the report with its sections, and the methods |
//! | `reporter` | answers the other nodes |
//! | `poller` | asks the other nodes, and passes their answers on |
//! | `rounds` | lets another thread request a round, and wait for its result |
//! | `thread` | the thread `reports`, which has the timer |
//!
//! The observed placement of `oarlock_shards` is no section. A `ShardedNode` places its replicas without
//! this crate, so it needs `Census.Report` anyway. It also asks by other rules: at least twice a second,
//! more often while the placement changes, and never with a single group. It keeps one question in flight
//! for each node, so that no report follows a newer one, and waits for no node. A round here begins once a
//! second, asks every node anew, and waits for the slowest.
//!
//! The questions for the level and those of discovery stay apart too, because their safety depends on
//! rules of their own.

pub(crate) mod message;
mod poller;
pub(crate) mod reporter;
pub(crate) mod rounds;
#[cfg(test)]
mod tests;
pub(crate) mod thread;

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
//! This is no section of the node's heartbeat, which keeps one question open and waits for no node. A round asks every
//! node anew and waits for the slowest, because the turns to stop and to back up count only answers to later questions.

pub(crate) mod message;
mod poller;
pub(crate) mod reporter;
pub(crate) mod rounds;
#[cfg(test)]
mod tests;
pub(crate) mod thread;

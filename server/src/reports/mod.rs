//! Once a second, a node asks the other nodes for their *reports*. A report contains the status of each of the node's
//! replicas, its address for TLS clients, and the state of its backups and its archive.
//!
//! A new fact that nodes must tell each other needs no new method. Add a field with `#[serde(default)]` to `Sections` in
//! `message.rs`, fill it in `reporter.rs`, and pass it on in `poller.rs`.
//!
//! | file | job |
//! |---|---|
//! | `message` | the report with its sections, and the methods |
//! | `reporter` | answers the other nodes |
//! | `poller` | asks the other nodes, and passes their answers on |
//! | `rounds` | lets another thread request a round, and wait for its result |
//! | `thread` | the thread `reports`, which has the timer |
//!
//! Reports are not part of the node's heartbeat, which keeps one request open to each node and waits for none of them.
//! A round sends a new request to every node and waits for the slowest. The rules that decide whose turn it is to stop
//! or to make a backup need this, because they count only replies to requests that were sent after a given moment.

pub(crate) mod message;
mod poller;
pub(crate) mod reporter;
pub(crate) mod rounds;
#[cfg(test)]
mod tests;
pub(crate) mod thread;

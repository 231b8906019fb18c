//! Once a second, a node asks the other nodes for their *reports*. A report contains the status of each of the node's
//! replicas, its address for TLS clients, and the state of its backups and its archive.
//!
//! To share new information between nodes, extend the report instead of adding an RPC method. Add a field with
//! `#[serde(default)]` to `Sections` in `message.rs`, fill it in `reporter.rs`, and pass it to its consumer in
//! `poller.rs`.
//!
//! | file | job |
//! |---|---|
//! | `message` | the report with its sections, and the method |
//! | `reporter` | answers the other nodes |
//! | `poller` | asks the other nodes, and passes their answers on |
//! | `thread` | the thread `reports`, which has the timer |
//!
//! Reports are collected in *rounds*: the node sends a new request to every other node, and waits for the slowest
//! reply. They cannot travel on the node's heartbeat, which keeps one request open to each node and waits for none of
//! them. The reason is that some decisions may use only replies to requests that were sent after a given moment. These
//! are the decisions on which node may stop next, and on which node makes the next backup.

pub(crate) mod message;
mod poller;
pub(crate) mod reporter;
#[cfg(test)]
mod tests;
pub(crate) mod thread;

//! Carries requests to the leader, and retries them until they are answered.
//!
//! | module | job |
//! |---|---|
//! | `request` | a request and its outcome, in memory |
//! | `messages` | their forms in the log and on the wire, and the conversions |
//! | `clock`, `timekeeper` | the node's time, with which the leader stamps requests |
//! | `level` | how the members agree on the level of the store |
//! | `node` | submits a request to the local peer, or sends it to the leader |
//! | `leader_cache` | where the leader of a group is |
//! | `pending`, `requester` | retry a request until it is answered |
//! | `deadline_clock` | the time by which requests time out |
//! | `watcher` | notices a new or a lost leader |
//! | `step` | how far the local peer can be relied on |
//! | `news`, `relay` | bring a group's journal to this node's waiters, subscribers and trackers |
//! | `group` | a node's client of one group, wherever its replicas are |
//! | `client` | that client for the group of a local peer, with what the peer knows |
//! | `turns` | when a request may work for long |
//! | `workload` | lets other requests wait for it |
//! | `maintenance` | the entries that a leader appends for its store |
//! | `uploads` | appends a long request in pieces |
//! | `capacity` | keeps the limits in step with the members' memory and disks |
//! | `waits` | tells the clerks that wait for data when to try again |
//! | `handler` | serves the calls of clerks and of other nodes |
//! | `clerk`, `lock` | the client outside the cluster, and its locks |

pub(crate) mod capacity;
pub(crate) mod clerk;
pub(crate) mod client;
pub(crate) mod clock;
mod deadline_clock;
mod evictor;
pub(crate) mod group;
pub(crate) mod handler;
pub(crate) mod leader_cache;
pub(crate) mod level;
pub(crate) mod lock;
pub(crate) mod logged;
pub(crate) mod maintenance;
pub(crate) mod messages;
pub(crate) mod news;
pub(crate) mod node;
mod pending;
mod relay;
pub(crate) mod request;
mod requester;
pub(crate) mod step;
pub(crate) mod timekeeper;
pub(crate) mod turns;
pub(crate) mod uploads;
pub(crate) mod waits;
mod watcher;
pub(crate) mod workload;

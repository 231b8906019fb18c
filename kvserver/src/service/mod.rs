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
//! | `queue` | the one place where a request waits at the leader, with the slow-command slots |
//! | `in_doubt` | which reads must wait for a write that the leader cannot commit |
//! | `executor` | serves a read, or appends a write to the log |
//! | `workload` | tells senders that the leader is working on a slow command |
//! | `maintenance` | the entries that a leader appends for its store |
//! | `uploads` | appends a long request in pieces |
//! | `evictor` | chooses the keys to evict |
//! | `status` | what the peer reports about itself |
//! | `limits`, `capacity` | keep the limits in step with the members' memory and disks |
//! | `waits` | tells the clerks that wait for data when to try again |
//! | `handler` | serves the calls of clerks and of other nodes |
//! | `clerk`, `lock` | the client outside the cluster, and its locks |

pub(crate) mod capacity;
pub(crate) mod clerk;
pub(crate) mod client;
pub(crate) mod clock;
mod deadline_clock;
pub(crate) mod evictor;
pub(crate) mod executor;
pub(crate) mod group;
pub(crate) mod handler;
pub(crate) mod in_doubt;
pub(crate) mod leader_cache;
pub(crate) mod level;
pub(crate) mod limits;
pub(crate) mod lock;
pub(crate) mod logged;
pub(crate) mod maintenance;
pub(crate) mod messages;
pub(crate) mod news;
pub(crate) mod node;
mod pending;
pub(crate) mod queue;
mod relay;
pub(crate) mod request;
mod requester;
pub(crate) mod status;
pub(crate) mod step;
pub(crate) mod timekeeper;
mod timing;
mod uploads;
pub(crate) mod waits;
mod watcher;
pub(crate) mod workload;

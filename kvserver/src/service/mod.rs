//! The key-value service: takes a request to the leader of its group, and executes it there at most once.
//!
//! # The path of a request
//!
//! 1. The *sender* (`pending`, `requester`) gives a write a request id in its session, sends the request to the leader,
//!    and retries it until it has a result or its deadline passes. Every node and gateway has a sender for each group.
//! 2. One *attempt* goes to this process's replica if that leads, and otherwise over the network (`node`, `handler`). A
//!    follower forwards reads as well as writes, so results always come from the leader's state.
//! 3. The leader's `queue` decides whether the request may run now. Its documentation lists every reason to wait.
//! 4. The `executor` serves a read from the state machine, or appends a write to the log. When the entry is applied,
//!    the session table recognizes a duplicate by its request id, and returns the earlier result.
//!
//! # Terms
//!
//! | in the code | meaning |
//! |---|---|
//! | level | the *feature level*: the version of what a group's log entries do |
//! | tick | a log entry that has only a timestamp |
//! | first group | group 1, which holds the settings, the users and the list of the other groups |
//! | end | the client side of an RPC connection |
//!
//! # Modules
//!
//! | module | job |
//! |---|---|
//! | `request` | a request and its outcome, in memory |
//! | `messages` | their encodings in the log and on the wire |
//! | `logged` | reads requests from a log without executing them |
//! | `timing` | the time limits and intervals that several modules share |
//! | `group` | a node's or a gateway's client of one group, wherever its replicas are |
//! | `client` | that client combined with access to a local replica |
//! | `pending`, `requester` | the sender |
//! | `leader_cache` | finds the leader of a group |
//! | `deadline_clock` | the clock on which requests time out |
//! | `node` | makes one attempt, at the local replica or at a remote leader |
//! | `handler` | serves the RPCs of clerks and of other nodes |
//! | `queue` | the one place where a request waits at the leader, and the slow-command slots |
//! | `in_doubt` | finds the reads that must wait for a write that the leader cannot commit |
//! | `executor` | serves a read, or appends a write to the log |
//! | `uploads` | appends a large request in pieces |
//! | `workload` | tells senders that the leader is working on a slow command |
//! | `watcher` | the thread that notices leader changes and does the periodic work |
//! | `maintenance` | the log entries that a leader appends on its own initiative |
//! | `evictor` | chooses the keys to evict |
//! | `limits`, `capacity` | derive the size limits from the members' memory and disks |
//! | `clock`, `timekeeper` | the time with which the leader timestamps requests |
//! | `level` | raises the feature level once all members support it |
//! | `freshness` | judges whether the local replica is caught up |
//! | `feed_poll`, `feed_reader` | deliver a group's change feed to blocked clients, subscribers and tracking clients |
//! | `status` | what a replica reports about itself |
//! | `clerk`, `lock` | the Rust client outside the cluster, and its distributed lock |
//! | `waits` | wakes clerks that are blocked on a key |

pub(crate) mod capacity;
pub(crate) mod clerk;
pub(crate) mod client;
pub(crate) mod clock;
mod deadline_clock;
pub(crate) mod evictor;
pub(crate) mod executor;
pub(crate) mod feed_poll;
mod feed_reader;
pub(crate) mod freshness;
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
pub(crate) mod node;
mod pending;
pub(crate) mod queue;
pub(crate) mod request;
mod requester;
pub(crate) mod status;
pub(crate) mod timekeeper;
mod timing;
mod uploads;
pub(crate) mod waits;
mod watcher;
pub(crate) mod workload;

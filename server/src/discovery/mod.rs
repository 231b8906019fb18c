//! Automatic bootstrap and membership for `oarlock serve --members`: a node finds its cluster and its
//! node id from a list of peer addresses.
//!
//! A node with an empty data directory first asks the listed addresses for their *reports*, in which each node
//! describes its own state. There are two cases.
//!
//! If all listed nodes are empty, they agree on a *proposal*, which lists the data directories of the initial members.
//! Each node records the proposal on disk, and they then bootstrap Raft.
//!
//! If a cluster already exists, its leader adds a learner with a new node id, and announces that id to the empty node
//! alone. The leader promotes the node once it has caught up. A node that has lost its data directory joins in the same
//! way, and replaces the member that it used to be.
//!
//! Discovery sends its own rounds of requests instead of using the node's periodic heartbeat. Its safety depends on
//! fresh information: a decision may use only replies to requests that were sent after a given moment.
//!
//! Automatic removal is conservative. A member that replies is never removed. A member that is still in the member list
//! is removed only if a node with a different data directory replies at its address. DNS can be wrong, and a machine
//! may be down for a long time, so keeping a member for too long does less harm than removing it too early.
//!
//! | file | job |
//! |---|---|
//! | `rules`, `leader` | the decisions, without a clock or I/O, and the arguments for their safety |
//! | `report` | the reports that nodes exchange |
//! | `list` | the listed addresses, and which of them belongs to this machine |
//! | `record` | stores a directory's promises and identity on disk |
//! | `exchange` | the calls between nodes |
//! | `start` | discovery's part in the start of a node |
//! | `newcomer` | the rounds of an empty node, until it has a node id |
//! | `reconciler` | the rounds of a running node |
//! | `redirect` | Raft's connections to members whose address has changed |
//! | `notice` | limits how often a lasting condition is logged |

mod exchange;
mod leader;
mod list;
mod newcomer;
mod notice;
mod reconciler;
mod record;
mod redirect;
mod report;
mod rules;
mod start;
#[cfg(test)]
mod tests;

pub(crate) use start::{Discovery, DiscoveryHandle};

//! Automatic bootstrap and membership for `oarlock serve --members`: a node finds its cluster and its
//! node id from a list of peer addresses.
//!
//! A node with an empty data directory asks the listed addresses for their *reports* before it opens
//! a store. If all of them are empty, they all accept a *proposal* that names their directories, record that
//! on disk, and then bootstrap Raft. If a cluster exists, its leader commits a new node id
//! as a learner, tells that id to this one directory, and promotes the node once it has caught up. A
//! node that has lost its directory joins in the same way, and replaces its former id.
//!
//! Discovery sends its own rounds of requests instead of using the node's heartbeat, because its
//! rules count only replies to requests that were sent after a given moment.
//!
//! A member that replies is never removed automatically. Nor is one that is still listed, unless another directory
//! replies at its address. DNS can be wrong, and a machine may be down for a long time. Keeping a member for too long
//! does less harm than removing it too early.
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

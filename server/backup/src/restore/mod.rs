//! Point-in-time recovery: creates the first node of a new cluster, with the data that the old cluster had at a given
//! time.
//!
//! The sources are backups, archives and the directories of stopped nodes, and they are never modified.
//!
//! For each group, `oarlock restore` scans the log for the last entry before the target time. It loads the newest
//! snapshot that is not beyond that entry, and replays the log from there. It then merges all groups into one
//! (`kvserver/cluster/src/node/merge.rs`), and gives the result the identity of a new cluster (`server/node/src/new_cluster.rs`).
//!
//! A *standby* is a restore that keeps following the archive, and writes the node's directory when it is told to.
//!
//! | file | job |
//! |---|---|
//! | `until` | the recovery target that the operator specifies |
//! | `sources`, `base` | the contents of the given directories and buckets |
//! | `scan` | finds the last entry before the recovery target in one log |
//! | `clock_steps` | detects a wrong clock that makes a target time ambiguous |
//! | `clock_warnings` | reports the places at which the log cannot tell whether a clock was wrong |
//! | `route` | chooses the snapshot from which one group is replayed |
//! | `replay` | replays all groups, and checks that they are consistent with each other |
//! | `standby` | keeps applying the log as it grows |
//! | `status` | the lag and the readiness of a standby |
//! | `first_node` | writes the new node's directory |
//! | `survey` | lists what can be restored, and the entries of all logs, for an operator |

mod base;
mod clock_steps;
mod clock_warnings;
mod first_node;
mod replay;
mod route;
mod scan;
mod sources;
mod standby;
mod status;
pub mod survey;
#[cfg(test)]
mod tests;
mod until;

pub use first_node::FirstNode;
pub use replay::{Restored, fencing_floor, replay};
pub use route::{IDLE_MAX, Observer};
pub use sources::Sources;
pub use standby::{Progress, Standby};
pub use status::Status;
pub use until::{Moment, Until};

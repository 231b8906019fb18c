//! Online backups, continuous archiving of the log, and point-in-time recovery.
//!
//! A backup is driven by a *maker*, which is either `oarlock backup` or a node's backup scheduler. The maker asks one
//! replica of each group to *pin* its snapshot and its log, so that they are not deleted. It then copies them piece by
//! piece into a new directory or a bucket.
//!
//! To make the backup consistent across groups, the maker asks all leaders twice for their commit indexes. The leaders
//! commit nothing between the two calls. `cut.rs` explains why equal replies prove consistency.
//!
//! A backup on a disk has the format of a data directory, but with node id 0, which no member can have. This prevents
//! an operator from starting it by mistake as a member, which would then lack writes that it had acknowledged.
//! `oarlock restore` creates a new node from the backup.
//!
//! | file | job |
//! |---|---|
//! | `message`, `serving` | the RPCs, and the node's handlers for them |
//! | `source`, `coverage` | the maker's side for one group: which replica is copied, and how far |
//! | `cut` | finds a point in time that is consistent across groups |
//! | `copy`, `target`, `incomplete` | the copying of all groups, its destination, and the staging directory |
//! | `config` | where and how often a node makes backups |
//! | `names` | the names that contain a backup's time |
//! | `bucket` | backups and the archive in S3-compatible storage |
//! | `ownership` | whether a destination's history belongs to this cluster |
//! | `readers` | who may read a backup besides its owner |
//! | `error`, `disk_error` | why a backup has failed |
//! | `schedule` | the thread that makes scheduled backups at a node |
//! | `archive` | continuous archiving of the logs between backups |
//! | `restore` | creates a node from backups and the archive |
//! | `export` | converts a backup to an RDB file |
//!
//! Applications use this crate through `oarlock-server`. Its items, except for [`BackupConfig`], may change in any release.

#![doc(hidden)]
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod archive;
pub mod bucket;
mod config;
pub mod copy;
mod coverage;
mod cut;
pub mod disk_error;
mod error;
pub mod export;
pub mod incomplete;
mod message;
mod names;
mod ownership;
pub mod readers;
pub mod restore;
pub mod schedule;
mod serving;
pub mod source;
mod target;

use std::path::Path;

pub use config::{BackupConfig, NodeConfig};
pub use cut::NoCut;
pub use error::Error;
pub use message::{
    BEGIN, BEGIN_GROUP, BEGIN_PART, Begin, BeginGroup, BeginPart, COMMITS, PIECE, RELAY,
    RelayRequest,
};
pub use serving::{Backups, Wanted, relay, step_commits};
pub use target::NO_NODE;

/// The command that restores the backup in `dir`.
pub fn restore_command(program: &str, dir: &Path) -> String {
    format!("{program} log new-cluster {} ID=HOST:PORT/HOST:PORT", dir.display())
}

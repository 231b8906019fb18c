//! Backups and the archive in S3-compatible storage. Below the operator's prefix, each cluster has these objects:
//!
//! ```text
//! cluster-ID/backups/scheduled-TIME          a backup's manifest, which is written after its chunks
//! cluster-ID/chunks/SHA256                   a piece of a snapshot or a log, which backups share
//! cluster-ID/log/group-N/LAST-FIRST-…        consecutive entries of one group
//! cluster-ID/.receipts/group-N/LAST-FIRST-…  empty; shows that the log object of this name was uploaded
//! cluster-ID/heads/group-N                   the name of a recent log object
//! cluster-ID/heads/backups                   the name of the newest manifest
//! cluster-ID/.owner                          the bootstrap number of the cluster that may write here
//! cluster-ID/promoted                        the cluster that has replaced this one, and since when
//! ```
//!
//! Each object with content is a gzip file, and is never renamed or appended to.
//! Only a head or a promotion marker is ever overwritten with new content.
//!
//! | file | job |
//! |---|---|
//! | `layout` | those names, and the compression |
//! | `manifest` | what a backup consists of |
//! | `upload`, `download` | write and read one backup |
//! | `log_objects` | the names of the log's objects, and their reader |
//! | `head` | detects that the newest log objects or backups have been lost |
//! | `owner` | keeps out another cluster that has the same id |
//! | `neighbours` | detects other live clusters at the same prefix |
//! | `unchecked` | finds earlier clusters after a bootstrap that could not read the bucket |
//! | `promotion` | tells a cluster that a standby has replaced it |
//! | `uploader` | the thread that uploads the log |
//! | `inventory` | what can be restored from the bucket, and which objects can be deleted |
//! | `parallel` | sends several requests at once |
//! | `fuzzing` | reads one object without a bucket |

pub(super) mod download;
mod fuzzing;
pub(super) mod head;
pub(super) mod inventory;
pub(super) mod layout;
pub(super) mod log_objects;
pub(super) mod manifest;
pub(super) mod neighbours;
pub(super) mod owner;
pub(super) mod parallel;
pub mod promotion;
pub mod unchecked;
pub mod upload;
pub(super) mod uploader;

pub use download::fetch_backup;
pub use fuzzing::read_object;
pub use layout::refuse_copy_of_bucket;
pub use oarlock_bucket::Bucket;
pub use promotion::Marker;

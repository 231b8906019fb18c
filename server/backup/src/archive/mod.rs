//! Continuous archiving: the committed logs of all groups are stored next to the backups, for point-in-time recovery.
//!
//! Each applier passes its entries to a hook (`LogHook`), which queues them, and one thread appends them to the
//! archive. When archiving is on, the leader timestamps every write, and logs a heartbeat entry (a *tick*) while it is
//! idle. Each archived log therefore shows up to which time it is complete.
//!
//! If the archive is a directory, every replica archives each entry that it applies. So nothing has to be handed over
//! when the leader, the members or the groups change. Nodes that share the directory write separate files, and remove
//! the duplicates later. `bucket/uploader.rs` describes how entries are archived in a bucket.
//!
//! | file | job |
//! |---|---|
//! | `names`, `blocks` | the names and the content of the files |
//! | `chain` | reads one log from the files and the objects of any nodes |
//! | `queue`, `writer` | the queue of entries to archive, and the thread that writes them |
//! | `gaps` | finds the entries that no node has archived |
//! | `pruner` | removes old and duplicate files |

pub(super) mod blocks;
pub(super) mod chain;
pub mod gaps;
pub(super) mod names;
pub(super) mod pruner;
pub mod queue;
#[cfg(test)]
mod tests;
pub(super) mod writer;

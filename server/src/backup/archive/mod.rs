//! The archive: the committed logs of all groups, beside the backups.
//!
//! In a directory, every replica archives each entry that it applies, so no change of leaders, members or groups needs a hand-over.
//! Nodes that share the directory write files of their own, and later remove those that are there twice.
//!
//! | file | job |
//! |---|---|
//! | `names`, `blocks` | the names and the content of the files |
//! | `chain` | reads one log from the files and the objects of any nodes |
//! | `queue`, `writer` | the entries on their way, and the thread that writes them |
//! | `gaps` | finds the entries that no node has archived |
//! | `pruner` | removes the files that are old, or there twice |

pub(super) mod blocks;
pub(super) mod chain;
pub(crate) mod gaps;
pub(super) mod names;
pub(super) mod pruner;
pub(crate) mod queue;
#[cfg(test)]
mod tests;
pub(super) mod writer;

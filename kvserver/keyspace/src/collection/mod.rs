//! Collections: the values of lists, hashes, sets, sorted sets and streams.
//!
//! A collection consists of counted B+trees. Their roots are stored in the value of its key, so a small collection is a
//! single record, like a string. The other tree nodes are *chunks* of up to 4 KiB (more if a single element is larger).
//! Each chunk is a separate record, which is fetched by its number. Snapshots, rollbacks and slot migrations therefore
//! handle only records, and need no code for each data type.
//!
//! A command such as `RPUSH` [opens](Collection::open) a collection, changes private copies of the nodes from a leaf up
//! to the root, and [saves](crate::Database::save) them. Nothing is written before that, so a command that fails has no
//! effect.
//!
//! Deleting a collection or trimming a long range does not free the chunks at once. They go on a garbage list, and each
//! later log entry frees some of them.
//!
//! # Trade-offs
//!
//! A random write to a large collection keeps a whole chunk in memory until the next snapshot. The leaves of sorted
//! trees, which receive such random writes, are therefore limited to 1 KiB. Chunks are stored in the hash slot of their
//! key, so a `RENAME` to another slot copies them.
//!
//! These alternatives were rejected:
//! - **One record for each element.** Finding an element by rank would take linear time, and the head of a queue would
//!   lie behind the tombstones of all earlier jobs. Replicas have different tombstones, so the work of skipping them
//!   could not be charged deterministically.
//! - **Trees in memory.** A node would have to load all of them at startup, and could not store more than fits into its
//!   memory.
//! - **Storing a change to a leaf as a patch.** A snapshot would write less after scattered changes, but every read of
//!   the leaf would have to apply the patches.
//!
//! # Modules
//!
//! From the bottom up:
//! - `header`: the beginning of a collection's value, and the keys of its chunks.
//! - `field_times`: when the first and the last field of a hash expire.
//! - `garbage`: frees the chunks of deleted collections, a few with each entry of the log.
//! - `chunks`: the chunks of an open collection, with the command's changes.
//! - `node`: the bytes of a leaf or a branch.
//! - `btree`: finds, inserts and removes elements, by rank or by key.
//! - `dict`: a tree of fields and values, for hashes, sets and the members of sorted sets.
//! - `open`: a collection of any type, while a command has it open.
//! - `reset_marks`: records which jobs of a queue were redelivered because their client reset its connection.
//! - `save`: writes, copies and renames collections.
//! - `check`: finds chunks that are missing or have leaked.
//!
//! The cost that a command is charged depends on where nodes are split, and that cost decides whether the command
//! exceeds its budget. So everything here is part of a [feature level](crate::Level), and must not change for a
//! released level.

mod btree;
mod check;
mod chunks;
mod dict;
pub(crate) mod field_times;
pub(crate) mod garbage;
pub(crate) mod header;
mod node;
mod open;
mod reset_marks;
mod save;

pub(crate) use btree::{BTree, Builder};
pub(crate) use chunks::Chunks;
pub(crate) use dict::Dict;
pub(crate) use node::Element;
pub(crate) use open::{Body, Closed, Collection};
pub(crate) use reset_marks::{ResetMark, ResetMarks};
pub(crate) use save::Copied;

#[cfg(test)]
pub(crate) mod tests;

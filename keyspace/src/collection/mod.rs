//! Collections: the values of lists, hashes, sets, sorted sets and streams.
//!
//! A collection is made of counted B+trees. Their roots are in the value of its key, so a small
//! collection is one record, like a string. The other nodes are *chunks*: records of their own, which
//! are fetched by number. So snapshots, roll-backs and moves between groups need to know no type, and no
//! command has to pass the tombstones of deleted elements.
//!
//! A command [opens](Collection::open) a collection, changes it, and [saves](crate::Database::save) it.
//! Until then the changes are the command's own, so a command that fails has no effect.
//!
//! From the bottom up:
//! - `header`: the beginning of a collection's value, and the keys of its chunks.
//! - `field_times`: when the first and the last field of a hash expire.
//! - `garbage`: frees the chunks of deleted collections, a few with each entry of the log.
//! - `chunks`: the chunks of an open collection, with the command's changes.
//! - `node`: the bytes of a leaf or a branch.
//! - `btree`: finds, inserts and removes elements, by rank or by key.
//! - `dict`: a tree of fields and values, for hashes, sets and the members of sorted sets.
//! - `open`: a collection of some type, as a command has it.
//! - `reset_marks`: which jobs of a queue have returned because their client has reset its connection.
//! - `save`: writes, copies and renames collections.
//! - `check`: finds chunks that are missing or have leaked.
//!
//! Prices depend on where nodes are split. So all of this belongs to a [level](crate::Level).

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

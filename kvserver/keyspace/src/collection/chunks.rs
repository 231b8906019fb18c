//! The chunks of a collection that a command has opened. A *chunk* is a tree node that is stored as a record of its
//! own. The command sees the stored chunks, overlaid with its own unsaved changes.
//!
//! Reading or changing a chunk is charged to the command's budget, but never fails, because that would leave a tree
//! half changed. Instead, the tree checks the budget before each of its operations.

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::budget::credit::Amount;
use crate::collection::header::{CollectionId, Header};
use crate::collection::node::Elements;
use crate::database::Database;
use crate::key::Key;
use crate::level::costs::Work;
use crate::level::sizes;

/// The new content of chunks, by their numbers; `None` for a chunk that was freed.
pub(super) type Changes = BTreeMap<u64, Option<Vec<u8>>>;

/// The content of a chunk in the keyspace, if a search has looked it up.
#[derive(Clone, Copy, Default)]
pub(super) struct Found<'a>(Option<&'a [u8]>);

/// The chunks of one collection. All trees of the collection share them.
pub(crate) struct Chunks<'a> {
    data: &'a Database<'a>,
    /// The collection's key.
    pub(super) key: Key,
    pub(super) header: Header,
    /// Chunks from this number on were created by the current command, and are not in the keyspace yet.
    first_new: u64,
    pub(super) changes: Changes,
    /// The stored chunks that go on the garbage list.
    pub(super) cut_off: Vec<u64>,
    /// The collection's previous id (`Header::number`), if the command has discarded all of its chunks with `abandon`.
    /// All chunks stored under that id then go on the garbage list.
    pub(super) abandoned: Option<u64>,
}

impl<'a> Chunks<'a> {
    pub(super) fn new(data: &'a Database<'a>, key: Key, header: Header) -> Self {
        Self {
            data,
            key,
            header,
            first_new: header.next_chunk,
            changes: Changes::new(),
            cut_off: Vec::new(),
            abandoned: None,
        }
    }

    /// The database of the command.
    pub(crate) fn data(&self) -> &'a Database<'a> {
        self.data
    }

    /// The budget of the command.
    pub(crate) fn budget(&self) -> &'a Budget {
        &self.data.budget
    }

    pub(super) fn get(&self, chunk: u64) -> &[u8] {
        self.find(chunk).0
    }

    /// The content of a chunk, and a handle that lets a later [`take_found`](Self::take_found) skip the lookup.
    pub(super) fn find(&self, chunk: u64) -> (&[u8], Found<'a>) {
        if let Some(content) = self.changes.get(&chunk) {
            return (
                content.as_deref().expect("no node points to a freed chunk"),
                Found::default(),
            );
        }
        let stored = self.stored(&self.key_of(chunk), Found::default());
        (stored, Found(Some(stored)))
    }

    /// Takes the content of a chunk for modification. The caller must then [put](Self::put) or [free](Self::free) it.
    ///
    /// If the chunk has to be copied out of the keyspace, the copy gets spare capacity for exactly `added_bytes`. The
    /// caller can then grow it and store it without a second allocation.
    pub(super) fn take(&mut self, chunk: u64, added_bytes: usize) -> Vec<u8> {
        self.take_found(chunk, Found::default(), added_bytes)
    }

    /// Like [`take`](Self::take), but reuses the result of an earlier `find` instead of looking the chunk up again. The
    /// budget is charged for the lookup all the same.
    pub(super) fn take_found(
        &mut self,
        chunk: u64,
        found: Found<'a>,
        added_bytes: usize,
    ) -> Vec<u8> {
        if let Some(content) = self.changes.get_mut(&chunk) {
            return content.take().expect("no node points to a freed chunk");
        }

        let key = self.key_of(chunk);
        let stored = self.stored(&key, found);
        let is_kept = !self.data.is_rewritten(&key);
        self.budget().count(Work::CopyChunk { len: stored.len(), is_kept });

        let mut content = Vec::with_capacity(stored.len() + added_bytes);
        content.extend_from_slice(stored);
        content
    }

    pub(super) fn put(&mut self, chunk: u64, content: Vec<u8>) {
        self.changes.insert(chunk, Some(content));
    }

    /// Makes a new chunk, and returns its number.
    pub(super) fn add(&mut self, content: Vec<u8>) -> u64 {
        self.budget().count(Work::NewChunk);
        let chunk = self.header.next_chunk;
        self.header.next_chunk += 1;
        self.header.chunk_count += 1;
        self.put(chunk, content);
        chunk
    }

    pub(super) fn free(&mut self, chunk: u64) {
        self.header.chunk_count -= 1;
        if chunk < self.first_new {
            self.budget().count(Work::Write { len: 0 });
            self.changes.insert(chunk, None);
        } else {
            self.changes.remove(&chunk);
        }
    }

    /// Like [`free`](Self::free), but puts the chunk on the garbage list, so that a later log entry deletes it.
    pub(super) fn cut_off(&mut self, chunk: u64) {
        self.header.chunk_count -= 1;
        self.changes.remove(&chunk);
        if chunk < self.first_new {
            self.budget().count(Work::NewElement { len: sizes::NUMBER_BYTES });
            self.cut_off.push(chunk);
        }
    }

    /// Discards all chunks without reading them. The caller must replace every tree of the collection.
    pub(crate) fn abandon(&mut self) {
        let abandoned = self.abandoned.or(Some(self.header.number).filter(|number| *number > 0));
        *self = Self { abandoned, ..Self::new(self.data, self.key.clone(), Header::default()) };
    }

    fn key_of(&self, chunk: u64) -> Key {
        CollectionId::at(&self.key, self.header.number).key_of(chunk)
    }

    fn stored(&self, key: &Key, found: Found<'a>) -> &'a [u8] {
        self.budget().count(Work::FindChunk);
        let node = found.0.or_else(|| Some(self.data.keyspace().tree.get(key)?.bytes));
        let node = node.unwrap_or_else(|| panic!("{:?} lacks its chunk {key:?}", self.key));

        let amount = || Amount { elements: Elements::of(node).count(), bytes: node.len() };
        self.budget().earn_once(key.position(), amount);
        node
    }
}

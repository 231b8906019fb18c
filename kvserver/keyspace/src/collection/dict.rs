//! A dictionary of fields and their values: a hash, a set, or the members of a sorted set.
//!
//! A small dictionary keeps its fields in insertion order, as in Redis. A larger one is sorted by the hash of each
//! field: an element's key is that hash followed by the field. The hash also serves as the scan cursor, so a cursor is
//! valid on every replica, and stays valid when fields are added or removed.
//!
//! ```text
//! u8  1 if it is sorted by hash, else 0
//!     the tree (`btree`)
//! ```

use std::mem;
use std::ops::Range;

use smallvec::SmallVec;

use crate::collection::btree::{BTree, Builder};
use crate::collection::chunks::Chunks;
use crate::collection::node::Element;
use crate::key::hash;
use crate::level::costs::Work;
use crate::level::sizes;
use crate::operation::OpError;

/// The most fields that a dictionary keeps in insertion order. If it gets more fields, or needs more than one leaf, it
/// is converted to hash order. It is never converted back.
const SMALL_LEN_MAX: usize = 128;

const HASH_BYTES: usize = 8;

/// A scan cursor is a field's hash, shifted right by this many bits. The cursor then has 53 bits, so it is still exact
/// in clients that store it in a double.
const CURSOR_SHIFT: u32 = 11;

/// Fields and their values. In each [`Element`] that it returns, the key is the field.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dict<'a> {
    tree: BTree<'a>,
    is_hashed: bool,
}

impl<'a> Dict<'a> {
    /// Takes a dictionary from the beginning of `input`, where [`write`](Self::write) has put it.
    pub(crate) fn take(input: &mut &'a [u8]) -> Self {
        let is_hashed = input.split_off_first() == Some(&1);
        Self { tree: BTree::take(input), is_hashed }
    }

    /// A dictionary of these fields and values. The fields must be distinct.
    pub(crate) fn of<'f, V: AsRef<[u8]>>(
        chunks: &mut Chunks<'_>,
        fields: impl ExactSizeIterator<Item = (&'f [u8], V)>,
    ) -> Result<Self, OpError> {
        if fields.len() > SMALL_LEN_MAX {
            return Self::hashed(chunks, fields);
        }
        let mut dict = Self::default();
        for (field, value) in fields {
            dict.insert(chunks, field, value.as_ref())?;
        }
        Ok(dict)
    }

    /// Frees the chunks of a dictionary that its collection needs no more.
    pub(crate) fn discard(mut self, chunks: &mut Chunks<'_>) -> Result<(), OpError> {
        self.tree.remove_range(chunks, 0..usize::MAX)
    }

    /// Like [`of`](Self::of), but always sorted by hash.
    fn hashed<'f, V: AsRef<[u8]>>(
        chunks: &mut Chunks<'_>,
        fields: impl ExactSizeIterator<Item = (&'f [u8], V)>,
    ) -> Result<Self, OpError> {
        let budget = chunks.budget();
        let count = fields.len();
        // A cost must be the same in every build, so it normally avoids `size_of`. It is safe here: `V` is a byte array
        // or a reference to bytes, whose size does not depend on how the compiler lays out types.
        let field_bytes = sizes::NUMBER_BYTES + sizes::SLICE_BYTES + size_of::<V>();
        budget.charge(Work::NewElement { len: count * field_bytes })?;
        budget.charge(Work::Sort { count, len: 0 })?;

        let mut sorted = Vec::with_capacity(count);
        for (field, value) in fields {
            budget.charge(Work::HashField { len: field.len() })?;
            sorted.push((hash(field), field, value));
        }
        sorted.sort_unstable_by_key(|(hash, field, _)| (*hash, *field));

        let mut tree = Builder::default();
        for (hash, field, value) in sorted {
            tree.push(chunks, Element { key: &key_of(hash, field), value: value.as_ref() })?;
        }
        Ok(Self { tree: tree.finish(chunks)?, is_hashed: true })
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.push(self.is_hashed.into());
        self.tree.write(out);
    }

    pub(crate) fn len(&self) -> usize {
        self.tree.len()
    }

    /// Whether the fields are in the order of their insertion.
    pub(crate) fn is_small(&self) -> bool {
        !self.is_hashed
    }

    pub(crate) fn get<'s>(
        &'s self,
        chunks: &'s Chunks<'_>,
        field: &[u8],
    ) -> Result<Option<&'s [u8]>, OpError> {
        if self.is_hashed {
            return self.tree.get(chunks, &hashed_key(chunks, field));
        }
        Ok(self.tree.find_in_root(chunks, field)?.map(|(_, value)| value))
    }

    /// Sets the value of `field`. Returns whether the field is new.
    pub(crate) fn insert(
        &mut self,
        chunks: &mut Chunks<'_>,
        field: &[u8],
        value: &[u8],
    ) -> Result<bool, OpError> {
        if self.is_hashed {
            return self.tree.insert(chunks, Element { key: &hashed_key(chunks, field), value });
        }

        let element = Element { key: field, value };
        let rank = self.tree.find_in_root(chunks, field)?.map(|(rank, _)| rank);
        match rank {
            Some(rank) => self.tree.replace_at(chunks, rank, element)?,
            None => self.tree.insert_at(chunks, self.len(), element)?,
        }
        if self.len() > SMALL_LEN_MAX || !self.tree.is_small() {
            self.sort_by_hash(chunks)?;
        }
        Ok(rank.is_none())
    }

    /// Removes `field`. Returns whether it was there.
    pub(crate) fn remove(
        &mut self,
        chunks: &mut Chunks<'_>,
        field: &[u8],
    ) -> Result<bool, OpError> {
        if self.is_hashed {
            return self.tree.remove(chunks, &hashed_key(chunks, field));
        }
        let Some((rank, _)) = self.tree.find_in_root(chunks, field)? else { return Ok(false) };
        self.tree.remove_range(chunks, rank..rank + 1)?;
        Ok(true)
    }

    /// The fields at `ranks`, clamped to the dictionary's length. Ranks are valid until the next change.
    pub(crate) fn range<'s>(
        &'s self,
        chunks: &'s Chunks<'_>,
        ranks: Range<usize>,
    ) -> impl ExactSizeIterator<Item = Result<Element<'s>, OpError>> {
        let hash_bytes = if self.is_hashed { HASH_BYTES } else { 0 };
        let without_hash =
            move |element: Element<'s>| Element { key: &element.key[hash_bytes..], ..element };
        self.tree.range(chunks, ranks).map(move |element| element.map(without_hash))
    }

    /// All fields.
    pub(crate) fn iter<'s>(
        &'s self,
        chunks: &'s Chunks<'_>,
    ) -> impl ExactSizeIterator<Item = Result<Element<'s>, OpError>> {
        self.range(chunks, 0..self.len())
    }

    /// Finds one page of a scan that starts at `cursor`. Returns the ranks (indexes) of about `count` fields, and the
    /// cursor of the next page, which is 0 after the last page. As in Redis, a small dictionary is returned as a single
    /// page.
    pub(crate) fn page(
        &self,
        chunks: &Chunks<'_>,
        cursor: u64,
        count: usize,
    ) -> Result<(Range<usize>, u64), OpError> {
        if !self.is_hashed {
            return Ok((0..self.len(), 0));
        }
        let start = self.rank_of_cursor(chunks, cursor)?;
        let Some(last) = self.tree.at(chunks, start.saturating_add(count.max(1) - 1))? else {
            return Ok((start..self.len(), 0));
        };

        // Several fields can have the same cursor value, and a cursor cannot point between them. So the page is
        // extended to include all fields that share the cursor value of its last field.
        let last_hash = last.key.first_chunk().copied().map_or(0, u64::from_be_bytes);
        let next_cursor = (last_hash >> CURSOR_SHIFT) + 1;
        let end = self.rank_of_cursor(chunks, next_cursor)?;
        Ok((start..end, if end == self.len() { 0 } else { next_cursor }))
    }

    fn rank_of_cursor(&self, chunks: &Chunks<'_>, cursor: u64) -> Result<usize, OpError> {
        match cursor.checked_mul(1 << CURSOR_SHIFT) {
            Some(hash) => self.tree.rank_of(chunks, &hash.to_be_bytes()),
            None => Ok(self.len()),
        }
    }

    fn sort_by_hash(&mut self, chunks: &mut Chunks<'_>) -> Result<(), OpError> {
        let mut sequence = mem::take(&mut self.tree);
        let mut fields = Vec::new();
        for element in sequence.iter(chunks) {
            let Element { key, value } = element?;
            fields.push((key.to_vec(), value.to_vec()));
        }
        sequence.remove_range(chunks, 0..fields.len())?;

        *self = Self::hashed(chunks, fields.iter().map(|(field, value)| (&field[..], value)))?;
        Ok(())
    }
}

fn hashed_key(chunks: &Chunks<'_>, field: &[u8]) -> SmallVec<u8, 64> {
    chunks.budget().count(Work::HashField { len: field.len() });
    key_of(hash(field), field)
}

fn key_of(hash: u64, field: &[u8]) -> SmallVec<u8, 64> {
    let mut key = SmallVec::from(&hash.to_be_bytes());
    key.extend_from_slice_copy(field);
    key
}

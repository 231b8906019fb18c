//! The stored form of a sorted set. It consists of a B-tree that is ordered by score and member, and a dictionary that
//! maps each member to its score.
//!
//! A small set has no dictionary, and its tree is a single leaf. Searching that leaf is as fast as searching a small
//! dictionary, and without the dictionary each change copies half as many bytes.
//!
//! ```text
//! the tree:        each key is a score (`score::to_bytes`) and a member; the values are empty
//! the dictionary:  each field is a member, and its value the score; it is empty in a small set
//! ```

use std::ops::Range;

use smallvec::SmallVec;

use super::score::{self, SCORE_BYTES};
use crate::collection::{BTree, Body, Builder, Closed, Collection, Dict, Element, ResetMarks};
use crate::commands::prelude::*;
use crate::level::sizes;

/// The defaults for the command-table rows of all commands on sorted sets.
pub(super) const SORTED_SET: DataCommand =
    DataCommand { level: Level::TWO, group: Group::SortedSet, keys: Keys::FIRST, ..DEFAULTS };

/// A set gets its dictionary of scores once it has more members than this, or once its tree has more than one leaf. The
/// set keeps the dictionary if it later shrinks by the removal of individual members.
pub(super) const SMALL_LEN_MAX: usize = 128;

/// A sorted set that a command has opened for reading or changing.
pub(crate) type SortedSet<'a> = Collection<'a, SortedSetBody<'a>>;

/// The part of a sorted set that is stored in its key's own record: the roots of its tree and its dictionary, and its
/// redelivery marks.
#[derive(Default)]
pub(crate) struct SortedSetBody<'a> {
    order: BTree<'a>,
    scores: Dict<'a>,
    pub(crate) reset_marks: ResetMarks,
}

impl<'a> Body<'a> for SortedSetBody<'a> {
    const KIND: Kind = Kind::SortedSet;

    fn take(input: &mut &'a [u8]) -> Self {
        Self {
            order: BTree::take(input),
            scores: Dict::take(input),
            reset_marks: ResetMarks::take(input),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.order.write(out);
        self.scores.write(out);
        self.reset_marks.write(out);
    }

    fn deletes_key(&self) -> bool {
        self.order.is_empty()
    }
}

/// A member with its score.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Scored<'a> {
    pub(crate) member: &'a [u8],
    pub(crate) score: f64,
}

impl<'a> Scored<'a> {
    /// The member that has this key in the tree.
    pub(crate) fn from_key(key: &'a [u8]) -> Self {
        Self { member: &key[SCORE_BYTES..], score: score::from_bytes(key) }
    }

    /// Its key in the tree.
    pub(super) fn key(self) -> SmallVec<u8, 64> {
        let mut key = SmallVec::with_capacity(SCORE_BYTES + self.member.len());
        key.extend_from_slice_copy(&score::to_bytes(self.score));
        key.extend_from_slice_copy(self.member);
        key
    }
}

/// One end of a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The lowest score, at rank 0.
    Min,
    /// The highest score.
    Max,
}

impl End {
    /// Applies `LIMIT offset count` to the range `ranks`. Starting at this end of the range, it skips `offset` ranks,
    /// and returns up to `count` of the following ones.
    pub(super) fn within(self, ranks: Range<usize>, offset: usize, count: usize) -> Range<usize> {
        let offset = offset.min(ranks.len());
        let count = count.min(ranks.len() - offset);
        match self {
            Self::Min => ranks.start + offset..ranks.start + offset + count,
            Self::Max => ranks.end - offset - count..ranks.end - offset,
        }
    }
}

/// Reading.
impl SortedSet<'_> {
    pub(crate) fn len(&self) -> usize {
        self.body.order.len()
    }

    /// The dictionary from members to scores, unless the set is small.
    pub(crate) fn scores(&self) -> Option<&Dict<'_>> {
        (self.body.scores.len() > 0).then_some(&self.body.scores)
    }

    pub(crate) fn score(&self, member: &[u8]) -> Result<Option<f64>, OpError> {
        if let Some(scores) = self.scores() {
            return Ok(scores.get(&self.chunks, member)?.map(score::from_bytes));
        }
        let is_wanted = |key: &[u8]| key[SCORE_BYTES..] == *member;
        let found = self.body.order.find_in_root_by(&self.chunks, is_wanted)?;
        Ok(found.map(|(_, element)| score::from_bytes(element.key)))
    }

    /// How many members have a lower key in the tree.
    pub(super) fn count_below(&self, key: &[u8]) -> Result<usize, OpError> {
        self.body.order.rank_of(&self.chunks, key)
    }

    /// The member at `rank`, which is below the set's length.
    pub(super) fn at(&self, rank: usize) -> Result<Scored<'_>, OpError> {
        let element = self.body.order.at(&self.chunks, rank)?;
        Ok(Scored::from_key(element.expect("the set has this rank").key))
    }

    /// The members at `ranks`, clamped to the set's length, starting at the end `from`.
    pub(crate) fn range(
        &self,
        ranks: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = Result<Scored<'_>, OpError>> {
        let mut elements = self.body.order.range(&self.chunks, ranks);
        let from_end = std::iter::from_fn(move || match from {
            End::Min => elements.next(),
            End::Max => elements.next_back(),
        });
        from_end.map(|element| Ok(Scored::from_key(element?.key)))
    }

    /// All members, from the lowest score on.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Result<Scored<'_>, OpError>> {
        self.range(0..self.len(), End::Min)
    }
}

/// Changing.
impl SortedSet<'_> {
    /// Fills a new set with `members`, which must be sorted by score and member.
    pub(super) fn fill(&mut self, members: &[Scored<'_>]) -> Result<(), OpError> {
        let mut order = Builder::default();
        for scored in members {
            order.push(&self.chunks, Element { key: &scored.key(), value: &[] })?;
        }
        self.body.order = order.finish(&mut self.chunks)?;

        if self.needs_scores() {
            let scores = members.iter().map(|it| (it.member, score::to_bytes(it.score)));
            self.body.scores = Dict::of(&mut self.chunks, scores)?;
        }
        Ok(())
    }

    fn needs_scores(&self) -> bool {
        self.len() > SMALL_LEN_MAX || !self.body.order.is_small()
    }

    /// Adds a member that is not in the tree.
    pub(crate) fn insert_new(&mut self, new: Scored<'_>) -> Result<(), OpError> {
        let has_scores = self.scores().is_some();
        let SortedSetBody { order, scores, .. } = &mut self.body;
        order.insert(&mut self.chunks, Element { key: &new.key(), value: &[] })?;

        if has_scores {
            scores.insert(&mut self.chunks, new.member, &score::to_bytes(new.score))?;
            return Ok(());
        }
        self.add_scores_if_needed()
    }

    /// Builds the dictionary if the set has none and is no longer small.
    fn add_scores_if_needed(&mut self) -> Result<(), OpError> {
        if self.needs_scores() {
            let keys = self.copy_keys(0..self.len())?;
            let scores = keys.iter().map(|key| (&key[SCORE_BYTES..], &key[..SCORE_BYTES]));
            self.body.scores = Dict::of(&mut self.chunks, scores)?;
        }
        Ok(())
    }

    /// Gives a member of the set another score.
    pub(super) fn rescore(&mut self, old: Scored<'_>, score: f64) -> Result<(), OpError> {
        let key = old.key();
        self.body.reset_marks.on_removal(&key);
        self.body.order.remove(&mut self.chunks, &key)?;
        self.insert_new(Scored { score, ..old })
    }

    /// Removes `member`. Returns whether the set had it.
    pub(super) fn remove(&mut self, member: &[u8]) -> Result<bool, OpError> {
        let Some(score) = self.score(member)? else { return Ok(false) };
        let key = Scored { member, score }.key();
        self.body.reset_marks.on_removal(&key);
        self.body.order.remove(&mut self.chunks, &key)?;
        if self.scores().is_some() {
            self.body.scores.remove(&mut self.chunks, member)?;
        }
        Ok(true)
    }

    /// Removes the members at `ranks`, which must be in range, and closes the set so that it can be saved.
    /// `reset_marks` become the set's redelivery marks (see `ResetMarks`).
    pub(super) fn close_without(
        mut self,
        ranks: Range<usize>,
        reset_marks: ResetMarks,
    ) -> Result<Closed, OpError> {
        self.body.reset_marks = reset_marks;
        if ranks.len() == self.len() {
            // Saving an empty set deletes its key. The tree's nodes need not be removed here, because garbage
            // collection frees them later.
            self.body = SortedSetBody::default();
            return Ok(self.close());
        }

        // Rebuilding the dictionary from the remaining members is cheaper than looking up each removed one.
        let removes_most = ranks.len() > SMALL_LEN_MAX.max(self.len() / 2);
        if removes_most && self.chunks.budget().rules.works_in_bulk {
            std::mem::take(&mut self.body.scores).discard(&mut self.chunks)?;
            self.body.order.remove_range(&mut self.chunks, ranks)?;
            self.add_scores_if_needed()?;
            return Ok(self.close());
        }

        if self.scores().is_some() {
            for key in self.copy_keys(ranks.clone())? {
                self.body.scores.remove(&mut self.chunks, &key[SCORE_BYTES..])?;
            }
        }
        self.body.order.remove_range(&mut self.chunks, ranks)?;
        Ok(self.close())
    }

    /// Moves the redelivery marks (see `ResetMarks`) out of the set, and returns those that stay valid once the members
    /// at `ranks` are removed. The caller passes them on to `close_without`.
    pub(super) fn take_marks_outside(
        &mut self,
        ranks: Range<usize>,
    ) -> Result<ResetMarks, OpError> {
        let mut marks = std::mem::take(&mut self.body.reset_marks);
        if marks.begin_removal(ranks.len()) {
            for element in self.body.order.range(&self.chunks, ranks) {
                marks.on_removal(element?.key);
            }
        }
        Ok(marks)
    }

    /// Copies the tree's keys at `ranks`. An iterator over the tree would borrow the set, so a caller that changes the
    /// set while it goes through the keys needs this copy.
    pub(super) fn copy_keys(&self, ranks: Range<usize>) -> Result<Vec<Vec<u8>>, OpError> {
        let mut keys = Vec::new();
        for element in self.body.order.range(&self.chunks, ranks) {
            let key = element?.key;
            self.chunks
                .budget()
                .charge(Work::NewElement { len: sizes::VECTOR_BYTES + key.len() })?;
            keys.push(key.to_vec());
        }
        Ok(keys)
    }
}

//! The stored form of a list: one B-tree whose elements have no keys, and are found by their rank (position).

use std::ops::Range;

use crate::collection::{BTree, Body, Collection, Element, ResetMarks};
use crate::commands::prelude::*;

/// The defaults for the command-table rows of all commands on lists.
pub(super) const LIST: DataCommand =
    DataCommand { level: Level::TWO, group: Group::List, keys: Keys::FIRST, ..DEFAULTS };

/// A list that a command has opened for reading or changing.
pub(crate) type List<'a> = Collection<'a, ListBody<'a>>;

/// The part of a list that is stored in its key's own record: the root of its tree, and its redelivery marks.
#[derive(Default)]
pub(crate) struct ListBody<'a> {
    elements: BTree<'a>,
    pub(crate) reset_marks: ResetMarks,
}

impl<'a> Body<'a> for ListBody<'a> {
    const KIND: Kind = Kind::List;

    fn take(input: &mut &'a [u8]) -> Self {
        Self { elements: BTree::take(input), reset_marks: ResetMarks::take(input) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.elements.write(out);
        self.reset_marks.write(out);
    }

    fn deletes_key(&self) -> bool {
        self.elements.is_empty()
    }
}

/// One end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The head, at rank 0.
    Left,
    /// The tail.
    Right,
}

impl End {
    pub(crate) fn parse(argument: &[u8]) -> CommandResult<Self> {
        match argument.to_ascii_uppercase().as_slice() {
            b"LEFT" => Ok(Self::Left),
            b"RIGHT" => Ok(Self::Right),
            _ => Err(CommandError::Syntax),
        }
    }

    /// The keyspace notification of a push at this end.
    pub(crate) fn push_event(self) -> &'static str {
        if self == Self::Left { "lpush" } else { "rpush" }
    }

    /// The keyspace notification of a pop at this end.
    pub(crate) fn pop_event(self) -> &'static str {
        if self == Self::Left { "lpop" } else { "rpop" }
    }
}

impl List<'_> {
    pub(crate) fn len(&self) -> usize {
        self.body.elements.len()
    }

    /// The elements at `ranks`, clamped to the list's length.
    pub(crate) fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Result<&[u8], OpError>> + ExactSizeIterator {
        self.body.elements.range(&self.chunks, ranks).map(|element| Ok(element?.value))
    }

    /// Compares the `count` elements nearest to `end` with `wanted`, and yields the rank (position) of each match,
    /// starting at that end.
    pub(crate) fn ranks_of<'s>(
        &'s self,
        wanted: &'s [u8],
        end: End,
        count: usize,
    ) -> impl Iterator<Item = Result<usize, OpError>> {
        let ranks = self.ranks_at(end, count);
        let mut elements = ranks.clone().zip(self.range(ranks));
        let from_end = std::iter::from_fn(move || match end {
            End::Left => elements.next(),
            End::Right => elements.next_back(),
        });

        let rank_if_equal = move |(rank, element): (usize, Result<&[u8], OpError>)| {
            let element = element?;
            if element.len() == wanted.len() {
                self.chunks.budget().charge(Work::Compare { len: wanted.len() })?;
            }
            Ok((element == wanted).then_some(rank))
        };
        from_end.map(rank_if_equal).filter_map(Result::transpose)
    }

    pub(crate) fn insert(&mut self, rank: usize, value: &[u8]) -> Result<(), OpError> {
        self.body.elements.insert_at(&mut self.chunks, rank, Element { key: &[], value })
    }

    pub(crate) fn replace(&mut self, rank: usize, value: &[u8]) -> Result<(), OpError> {
        self.drop_marks(rank..rank + 1)?;
        self.body.elements.replace_at(&mut self.chunks, rank, Element { key: &[], value })
    }

    pub(crate) fn remove(&mut self, ranks: Range<usize>) -> Result<(), OpError> {
        self.drop_marks(ranks.clone())?;
        self.body.elements.remove_range(&mut self.chunks, ranks)
    }

    fn drop_marks(&mut self, ranks: Range<usize>) -> Result<(), OpError> {
        if self.body.reset_marks.begin_removal(ranks.len()) {
            for element in self.body.elements.range(&self.chunks, ranks) {
                self.body.reset_marks.on_removal(element?.value);
            }
        }
        Ok(())
    }

    pub(crate) fn push(&mut self, end: End, value: &[u8]) -> Result<(), OpError> {
        self.insert(if end == End::Left { 0 } else { self.len() }, value)
    }

    /// Removes up to `count` elements at `end`, and returns them in the order in which they were popped. The elements
    /// count against the request's reply limit. If they exceed it, the pop fails.
    pub(crate) fn pop(&mut self, end: End, count: usize) -> Result<Items, OpError> {
        let ranks = self.ranks_at(end, count);
        let mut popped = Items::default();
        let keep = |element: Result<&[u8], OpError>| {
            let element = element?;
            self.chunks.budget().charge_reply(element.len()).map(|()| popped.push_bulk(element))
        };
        match end {
            End::Left => self.range(ranks.clone()).try_for_each(keep)?,
            End::Right => self.range(ranks.clone()).rev().try_for_each(keep)?,
        }

        self.remove(ranks)?;
        Ok(popped)
    }

    /// The ranks of up to `count` elements at `end`.
    pub(super) fn ranks_at(&self, end: End, count: usize) -> Range<usize> {
        match end {
            End::Left => 0..count.min(self.len()),
            End::Right => self.len().saturating_sub(count)..self.len(),
        }
    }
}

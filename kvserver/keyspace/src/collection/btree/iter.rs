//! Iterates over a range of ranks in either direction, and charges the budget for each element.

use std::ops::Range;

use super::search::{Root, Target};
use crate::collection::chunks::Chunks;
use crate::collection::node::{Element, Elements};
use crate::level::costs::Work;
use crate::operation::OpError;

/// An iterator over a range of ranks. Once the command's budget is spent, each item is an error.
pub(crate) struct Iter<'s> {
    root: Root<'s>,
    chunks: &'s Chunks<'s>,
    /// The ranks that have not been returned yet.
    ranks: Range<usize>,
    /// The rest of the leaf at the front.
    front: Elements<'s>,
    /// The rest of the leaf at the back. A leaf can only be decoded forwards, so its elements are collected first.
    back: Vec<Element<'s>>,
}

impl<'s> Iter<'s> {
    pub(super) fn new(root: Root<'s>, chunks: &'s Chunks<'s>, ranks: Range<usize>) -> Self {
        Self { root, chunks, ranks, front: Elements::default(), back: Vec::new() }
    }

    fn take_front(&mut self, rank: usize) -> Result<Element<'s>, OpError> {
        self.chunks.budget().charge(Work::NextElement)?;
        loop {
            if let Some(located) = self.front.next() {
                return Ok(located.element);
            }
            let location = self.root.find(self.chunks, Target::Rank(rank))?;
            self.front = Elements::at(location.leaf, location.offset);
        }
    }

    fn take_back(&mut self, rank: usize) -> Result<Element<'s>, OpError> {
        self.chunks.budget().charge(Work::NextElement)?;
        loop {
            if let Some(element) = self.back.pop() {
                return Ok(element);
            }
            let location = self.root.find(self.chunks, Target::Rank(rank))?;
            self.chunks.budget().count(Work::SearchNode { elements: location.rank_in_leaf });

            let up_to_rank = Elements::of(location.leaf).take(location.rank_in_leaf + 1);
            let unwanted = location.rank_in_leaf.saturating_sub(self.ranks.len());
            self.back.extend(up_to_rank.skip(unwanted).map(|located| located.element));
        }
    }
}

impl<'s> Iterator for Iter<'s> {
    type Item = Result<Element<'s>, OpError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.ranks.next().map(|rank| self.take_front(rank))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.ranks.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.ranks.next_back().map(|rank| self.take_back(rank))
    }
}

impl ExactSizeIterator for Iter<'_> {}

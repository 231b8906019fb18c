//! Iterates over several tables as if they were one: in key order, and with only the newest write to each key.

use crate::key::Record;

/// The records of one table, in order.
#[derive(Clone)]
pub(super) enum Source<M, S> {
    MemTable(M),
    Section(S),
}

impl<M: Iterator, S: Iterator<Item = M::Item>> Iterator for Source<M, S> {
    type Item = M::Item;

    fn next(&mut self) -> Option<M::Item> {
        match self {
            Self::MemTable(records) => records.next(),
            Self::Section(records) => records.next(),
        }
    }
}

/// The records of several tables.
#[derive(Clone)]
pub(super) struct Merged<'a, I> {
    /// For each table that has records left, the next one and those after it. Newest table first.
    sources: Vec<(Record<'a>, I)>,
}

impl<'a, I: Iterator<Item = Record<'a>>> Merged<'a, I> {
    /// Merges `sources`, newest first.
    pub(super) fn new(sources: impl Iterator<Item = I>) -> Self {
        Self { sources: sources.filter_map(|mut rest| Some((rest.next()?, rest))).collect() }
    }
}

impl<'a, I: Iterator<Item = Record<'a>>> Iterator for Merged<'a, I> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        // Among equal keys `min_by_key` takes the first, which is that of the newest table.
        let newest = *self.sources.iter().map(|(head, _)| head).min_by_key(|head| head.key)?;
        self.sources.retain_mut(|(head, rest)| {
            head.key != newest.key || rest.next().map(|next| *head = next).is_some()
        });
        Some(newest)
    }
}

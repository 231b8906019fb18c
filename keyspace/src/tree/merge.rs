//! Reads several tables as one: in order, each key once, with the last write to it.

use std::iter::Peekable;

use crate::key::Record;

/// The records of one table, in order.
pub(crate) type Source<'a> = Box<dyn Iterator<Item = Record<'a>> + 'a>;

/// The records of several tables.
pub(crate) struct Merged<'a> {
    /// Newest first.
    sources: Vec<Peekable<Source<'a>>>,
}

impl<'a> Merged<'a> {
    /// Merges `sources`, newest first.
    pub(crate) fn new(sources: impl Iterator<Item = Source<'a>>) -> Self {
        Self { sources: sources.map(Iterator::peekable).collect() }
    }
}

impl<'a> Iterator for Merged<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let heads = self.sources.iter_mut().filter_map(|source| source.peek().copied());
        // Among equal keys `min_by_key` takes the first, which is that of the newest table.
        let newest = heads.min_by_key(|record| record.key)?;
        for source in &mut self.sources {
            source.next_if(|record| record.key == newest.key);
        }
        Some(newest)
    }
}

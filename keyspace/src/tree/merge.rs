//! Reads several tables as one: in order, each key once, with the last write to it.

use std::iter::Peekable;

use crate::key::Record;

/// The records of one table, in order.
pub type Source<'a> = Box<dyn Iterator<Item = Record<'a>> + 'a>;

/// The records of several tables.
pub struct Merged<'a> {
    /// Newest first.
    sources: Vec<Peekable<Source<'a>>>,
}

impl<'a> Merged<'a> {
    /// Merges `sources`, newest first.
    pub fn new(sources: impl Iterator<Item = Source<'a>>) -> Self {
        Self { sources: sources.map(Iterator::peekable).collect() }
    }
}

impl<'a> Iterator for Merged<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let heads = self.sources.iter_mut().filter_map(|source| source.peek().copied());
        // Of equal keys the first: the newest.
        let newest = heads.min_by_key(|record| record.place)?;
        for source in &mut self.sources {
            source.next_if(|record| record.place == newest.place);
        }
        Some(newest)
    }
}

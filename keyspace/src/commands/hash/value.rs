//! A hash is one dictionary of fields and their values.

use crate::collection::{Body, Chunks, Collection, Dict, Element};
use crate::commands::prelude::*;

/// The fields that the rows of all commands on hashes share.
pub(super) const HASH: DataCommand =
    DataCommand { level: Level::TWO, group: Group::Hash, keys: Keys::FIRST, ..DEFAULTS };

/// An open hash.
pub(crate) type Hash<'a> = Collection<'a, HashBody<'a>>;

/// The root of a hash.
#[derive(Default)]
pub(crate) struct HashBody<'a>(Dict<'a>);

impl<'a> Body<'a> for HashBody<'a> {
    const KIND: Kind = Kind::Hash;

    fn take(input: &mut &'a [u8]) -> Self {
        Self(Dict::take(input))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn is_gone(&self) -> bool {
        self.0.len() == 0
    }
}

impl<'a> Hash<'a> {
    pub(crate) fn len(&self) -> usize {
        self.body.0.len()
    }

    /// The dictionary, for the functions that several types share.
    pub(crate) fn dict(&self) -> (&Dict<'a>, &Chunks<'a>) {
        (&self.body.0, &self.chunks)
    }

    pub(crate) fn get(&self, field: &[u8]) -> Result<Option<&[u8]>, OpError> {
        self.body.0.get(&self.chunks, field)
    }

    /// All fields. The key of each element is the field.
    pub(crate) fn fields(&self) -> impl ExactSizeIterator<Item = Result<Element<'_>, OpError>> {
        self.body.0.iter(&self.chunks)
    }

    /// Sets the value of `field`. Returns whether the field is new.
    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8]) -> Result<bool, OpError> {
        self.body.0.insert(&mut self.chunks, field, value)
    }

    /// Removes `field`. Returns whether it was there.
    pub(crate) fn remove(&mut self, field: &[u8]) -> Result<bool, OpError> {
        self.body.0.remove(&mut self.chunks, field)
    }
}

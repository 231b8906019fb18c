//! The stored form of a hash: the expiry times of its fields, if any has one, followed by a dictionary of fields and
//! values.
//!
//! An expired field is immediately invisible to all commands, and active expiry (the module `sweep`) deletes it later.
//! If all fields have expired, `Hash::open` treats the key as missing.

use super::deadlines::Deadlines;
use crate::collection::{Body, Chunks, Collection, Dict, Element};
use crate::commands::prelude::*;

/// The defaults for the command-table rows of all commands on hashes.
pub(super) const HASH: DataCommand =
    DataCommand { level: Level::TWO, group: Group::Hash, keys: Keys::FIRST, ..DEFAULTS };

/// As in Redis, no field expires after this Unix time.
pub(crate) const FIELD_UNIX_MILLIS_MAX: u64 = (1 << 46) - 1;

/// A hash that a command has opened for reading or changing.
pub(crate) type Hash<'a> = Collection<'a, HashBody<'a>>;

/// The part of a hash that is stored in its key's own record: the roots of its trees.
#[derive(Default)]
pub(crate) struct HashBody<'a> {
    deadlines: Option<Box<Deadlines<'a>>>,
    fields: Dict<'a>,
}

impl<'a> Body<'a> for HashBody<'a> {
    const KIND: Kind = Kind::Hash;

    fn take(input: &mut &'a [u8]) -> Self {
        Self { deadlines: Deadlines::take(input).map(Box::new), fields: Dict::take(input) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        if let Some(deadlines) = &self.deadlines {
            deadlines.write(self.fields.len(), out);
        }
        self.fields.write(out);
    }

    fn deletes_key(&self) -> bool {
        self.fields.len() == 0
    }
}

impl HashBody<'_> {
    /// The number of stored fields, including expired ones.
    pub(crate) fn stored_len(&self) -> usize {
        self.fields.len()
    }
}

impl<'a> Hash<'a> {
    pub(crate) fn count(&self) -> Result<usize, OpError> {
        let Some(deadlines) = self.passed_deadlines() else { return Ok(self.body.stored_len()) };
        let keyspace = self.chunks.data().keyspace();
        let expired =
            deadlines.count_before(&self.chunks, keyspace.clock, keyspace.expiry_millis())?;
        Ok(self.body.stored_len() - expired)
    }

    /// The dictionary of fields and values, including expired fields. Helpers that several data types share, such as
    /// `pick_from_dict`, work on this dictionary.
    pub(crate) fn dict(&self) -> (&Dict<'a>, &Chunks<'a>) {
        (&self.body.fields, &self.chunks)
    }

    pub(crate) fn get(&self, field: &[u8]) -> Result<Option<&[u8]>, OpError> {
        if self.is_expired(field)? {
            return Ok(None);
        }
        self.body.fields.get(&self.chunks, field)
    }

    /// All fields. The key of each element is the field.
    pub(crate) fn fields(&self) -> impl Iterator<Item = Result<Element<'_>, OpError>> {
        self.body.fields.iter(&self.chunks).filter_map(|field| {
            field.and_then(|it| Ok((!self.is_expired(it.key)?).then_some(it))).transpose()
        })
    }

    /// Sets the value of `field`, and removes its deadline. Returns whether the field is new.
    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8]) -> Result<bool, OpError> {
        let deadline = self.remove_deadline(field)?;
        Ok(self.body.fields.insert(&mut self.chunks, field, value)? || self.has_passed(deadline))
    }

    /// Sets the value of `field`, which keeps its deadline.
    pub(crate) fn update(&mut self, field: &[u8], value: &[u8]) -> Result<(), OpError> {
        if self.is_expired(field)? {
            self.remove_deadline(field)?;
        }
        self.body.fields.insert(&mut self.chunks, field, value).map(drop)
    }

    /// Removes `field`. Returns whether it was there.
    pub(crate) fn remove(&mut self, field: &[u8]) -> Result<bool, OpError> {
        let deadline = self.remove_deadline(field)?;
        Ok(self.body.fields.remove(&mut self.chunks, field)? && !self.has_passed(deadline))
    }
}

/// The expiry of fields.
impl Hash<'_> {
    /// The Unix time at which the first field expires, in milliseconds.
    pub(crate) fn first_expiry_time(&self) -> Option<u64> {
        let clock = self.chunks.data().clock;
        self.body.deadlines.as_deref().map(|deadlines| deadlines.earliest_unix_millis(clock))
    }

    pub(crate) fn deadline_of(&self, field: &[u8]) -> Result<Option<u64>, OpError> {
        self.body
            .deadlines
            .as_ref()
            .map_or(Ok(None), |deadlines| deadlines.get(&self.chunks, field))
    }

    /// Sets the expiry time of an existing `field` to `deadline`. If that time has been reached, removes the field.
    pub(crate) fn expire(&mut self, field: &[u8], deadline: u64) -> Result<(), OpError> {
        if self.chunks.data().clock.millis_until(deadline) == 0 {
            return self.remove(field).map(drop);
        }
        self.body.deadlines.get_or_insert_default().set(&mut self.chunks, field, deadline)
    }

    /// Returns the deadline that `field` had.
    pub(super) fn remove_deadline(&mut self, field: &[u8]) -> Result<Option<u64>, OpError> {
        let Some(deadlines) = &mut self.body.deadlines else { return Ok(None) };
        let deadline = deadlines.remove(&mut self.chunks, field)?;
        self.body.deadlines.take_if(|deadlines| deadlines.is_empty());
        Ok(deadline)
    }

    /// Whether `field` has expired but has not been deleted yet, so that it is still in the [dictionary](Self::dict).
    #[inline]
    pub(super) fn is_expired(&self, field: &[u8]) -> Result<bool, OpError> {
        Ok(self.passed_deadlines().is_some() && self.has_passed(self.deadline_of(field)?))
    }

    pub(super) fn first_expired_field(&self) -> Result<Option<Vec<u8>>, OpError> {
        let clock = self.chunks.data().keyspace().clock;
        self.passed_deadlines()
            .map_or(Ok(None), |deadlines| deadlines.earliest_field(&self.chunks, clock))
    }

    /// The deadlines, if any of them has passed.
    fn passed_deadlines(&self) -> Option<&Deadlines<'_>> {
        let deadlines = self.body.deadlines.as_deref()?;
        let earliest = deadlines.earliest(self.chunks.data().keyspace().clock);
        self.has_passed(Some(earliest)).then_some(deadlines)
    }

    fn has_passed(&self, deadline: Option<u64>) -> bool {
        self.chunks.data().keyspace().has_passed(deadline)
    }
}

//! A set is one dictionary, whose fields are the members and have empty values.

use crate::budget::Budget;
use crate::collection::{Body, Chunks, Collection, Dict};
use crate::commands::prelude::*;

/// Redis returns the members of a set in numeric order if all are integers and there are at most this many.
/// Applications rely on that order, so Oarlock reproduces it.
const SORTED_INTEGERS_MAX: usize = 512;

/// The defaults for the command-table rows of all commands on sets.
pub(super) const SET: DataCommand =
    DataCommand { level: Level::TWO, group: Group::Set, keys: Keys::FIRST, ..DEFAULTS };

/// A set that a command has opened for reading or changing.
pub(crate) type Set<'a> = Collection<'a, SetBody<'a>>;

/// The part of a set that is stored in its key's own record: the root of its dictionary.
#[derive(Default)]
pub(crate) struct SetBody<'a>(Dict<'a>);

impl<'a> Body<'a> for SetBody<'a> {
    const KIND: Kind = Kind::Set;

    fn take(input: &mut &'a [u8]) -> Self {
        Self(Dict::take(input))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn deletes_key(&self) -> bool {
        self.0.len() == 0
    }
}

impl<'a> Set<'a> {
    pub(crate) fn len(&self) -> usize {
        self.body.0.len()
    }

    /// The dictionary of members. Helpers that several data types share, such as `pick_from_dict`, work on this
    /// dictionary.
    pub(crate) fn dict(&self) -> (&Dict<'a>, &Chunks<'a>) {
        (&self.body.0, &self.chunks)
    }

    pub(crate) fn contains(&self, member: &[u8]) -> Result<bool, OpError> {
        Ok(self.body.0.get(&self.chunks, member)?.is_some())
    }

    /// All members, in the order in which a client sees them.
    pub(crate) fn members(&self) -> impl Iterator<Item = Result<&[u8], OpError>> {
        let (sorted, unsorted) = match self.sorted_integers() {
            Ok(Some(members)) => (members.into_iter().map(Ok).collect(), None),
            Ok(None) => (Vec::new(), Some(self.stored_members())),
            Err(error) => (vec![Err(error)], None),
        };
        sorted.into_iter().chain(unsorted.into_iter().flatten())
    }

    /// The members by their numeric value, if this is a small set of integers.
    pub(crate) fn sorted_integers(&self) -> Result<Option<Vec<&[u8]>>, OpError> {
        if self.len() > SORTED_INTEGERS_MAX {
            return Ok(None);
        }
        let mut members = Vec::new();
        for member in self.stored_members() {
            let member = member?;
            if parse_integer(member).is_none() {
                return Ok(None);
            }
            members.push(member);
        }

        sort_if_few_integers(&mut members, self.chunks.budget())?;
        Ok(Some(members))
    }

    /// Fills a new set with `members`, which must be distinct.
    pub(super) fn fill(&mut self, members: &[&[u8]]) -> Result<(), OpError> {
        self.body.0 = Dict::of(&mut self.chunks, members.iter().map(|member| (*member, [])))?;
        Ok(())
    }

    /// Adds `member`. Returns whether it is new.
    pub(crate) fn insert(&mut self, member: &[u8]) -> Result<bool, OpError> {
        self.body.0.insert(&mut self.chunks, member, &[])
    }

    /// Removes `member`. Returns whether it was there.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Result<bool, OpError> {
        self.body.0.remove(&mut self.chunks, member)
    }

    /// Removes all members at once. Afterwards, the caller must not do anything with the set except `close` it.
    pub(super) fn clear(&mut self) {
        self.body = SetBody::default();
    }

    fn stored_members(&self) -> impl Iterator<Item = Result<&[u8], OpError>> {
        self.body.0.iter(&self.chunks).map(|element| Ok(element?.key))
    }
}

/// Sorts `members` by their numeric value if they are a small set of integers.
pub(super) fn sort_if_few_integers(members: &mut [&[u8]], budget: &Budget) -> Result<(), OpError> {
    if members.len() <= SORTED_INTEGERS_MAX && members.iter().all(|it| parse_integer(it).is_some())
    {
        budget.charge(Work::Sort { count: members.len(), len: 0 })?;
        members.sort_by_cached_key(|member| parse_integer(member));
    }
    Ok(())
}

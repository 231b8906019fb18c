//! Returns the elements of expired leases to their keys.
//!
//! Leases are processed newest first, and the elements of each in reverse order, so a list regains its original order.
//! Elements return to the key name that they were popped from, whatever has happened to that key since. They are
//! dropped only if the key now holds another type. `maxmemory` never prevents their return.

use super::record::{Origin, Source, database_of, split_mark};
use crate::budget::Budget;
use crate::clock::unix_time_in;
use crate::collection::ResetMark;
use crate::commands::list::value::{End, List};
use crate::commands::sorted_set::value::{Scored, SortedSet};
use crate::database::Database;
use crate::keyspace::Keyspace;
use crate::operation::{Expiry, OpError};

/// Copying this many bytes is as much work as returning one short element.
const BYTES_PER_ELEMENT: usize = 4096;

impl Keyspace {
    /// Returns about `limit` elements of expired leases to the keys from which they were popped, as part of the log
    /// entry at `index`. The result is the number of elements that were put back.
    pub fn return_expired_leases(&mut self, index: u64, limit: usize) -> usize {
        let mut overdue = self.overdue_leases();
        let mut returned = 0;
        let mut work = 0;
        while work < limit
            && let Some(key) = overdue.pop()
        {
            let value = self.tree.get(&key).unwrap_or_default().bytes.to_vec();
            let (source, elements) = Source::decode(&value);
            let (mark, _) = split_mark(&value);
            work += elements.len() + value.len() / BYTES_PER_ELEMENT;
            self.write_lease(&key, None);

            // The size limits may have been lowered since the pop, so the elements are put back with an unlimited
            // budget. Only a key of the wrong type may prevent their return.
            let mut data = Database::writing(self, index, None);
            data.budget = Budget::unlimited();
            data.db = database_of(key.bytes());
            if put_back(&mut data, source, &elements, mark).is_ok() {
                returned += elements.len();
            }
        }
        returned
    }
}

fn put_back(
    data: &mut Database<'_>,
    source: Source<'_>,
    elements: &[&[u8]],
    mark: Option<ResetMark>,
) -> Result<(), OpError> {
    let Source { key, origin, millis_to_live } = source;
    let is_new = !data.exists(key);
    match origin {
        Origin::ListHead => push(data, key, End::Left, elements, mark)?,
        Origin::ListTail => push(data, key, End::Right, elements, mark)?,
        Origin::SortedSet => add_absent(data, key, elements, mark)?,
    }

    // If the return recreates a key that had an expiry, restore that expiry. Otherwise the key would live forever.
    if let Some(millis) = millis_to_live.filter(|_| is_new) {
        let relative = Expiry::AfterMillis(millis.max(1));
        data.expire(key, unix_time_in(millis).map_or(relative, Expiry::AtUnixMillis))?;
    }
    Ok(())
}

fn push(
    data: &mut Database<'_>,
    key: &[u8],
    end: End,
    elements: &[&[u8]],
    mark: Option<ResetMark>,
) -> Result<(), OpError> {
    let mut list = List::open_or_new(data, key)?;
    for element in elements.iter().rev() {
        list.push(end, element)?;
    }
    if let Some(mark) = mark {
        list.body.reset_marks.add(mark);
    }
    data.save(list.close(), end.push_event());
    Ok(())
}

/// Puts popped `elements` back into the sorted set at `key`. A member that was added again since the pop keeps its new
/// score.
fn add_absent(
    data: &mut Database<'_>,
    key: &[u8],
    elements: &[&[u8]],
    mark: Option<ResetMark>,
) -> Result<(), OpError> {
    let mut set = SortedSet::open_or_new(data, key)?;
    let old_len = set.len();
    for scored in elements.iter().map(|element| Scored::from_key(element)) {
        if set.score(scored.member)?.is_none() {
            set.insert_new(scored)?;
        }
    }

    if let Some(mark) = mark.filter(|_| set.len() == old_len + elements.len()) {
        set.body.reset_marks.add(mark);
    }
    if set.len() > old_len {
        data.save(set.close(), "zadd");
    }
    Ok(())
}

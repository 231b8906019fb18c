//! Reads the snapshots of 0.1.0. Their records are in another order, so all of them are sorted anew.
//!
//! ```text
//! u8   version, 4
//!      the sessions
//! for each key that was written, by its hash and then its bytes:
//!        u32 length, the key, u32 length, the value; or the length 2³² − 1: it was deleted
//!      the index, 16 bytes an entry
//! u64  number of index entries, u64 offset of the first record, u64 length of the section
//! u64  number of keys of the whole state, u64 sum of the lengths of its keys and values
//! ```

use oarlock_keyspace::encoding::Input;
use oarlock_keyspace::key::Place;
use oarlock_keyspace::tree::section::Layout;
use oarlock_keyspace::{Answers, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use oarlock_raft::Snapshot;

use crate::sessions::encoding;
use crate::sessions::table::{Limits, SessionTable};

pub(crate) const VERSION: u8 = 4;

/// Keys of database 0 and their values.
type Pairs<'a> = Vec<(Place<'a>, Option<&'a [u8]>)>;

/// The sessions of a snapshot, and its keys in order. An error says what is wrong with it.
pub(crate) fn read(
    content: &Snapshot,
    limits: Limits,
) -> Result<(SessionTable<Answers>, Pairs<'_>), String> {
    let (mut pairs, mut newest) = (Pairs::new(), None);
    for part in content.parts().iter().rev() {
        let mut end = part.len();
        while end > 0 {
            let layout = Layout::of_last(&part[..end], 5)?;
            let mut records = Input(&part[layout.records.clone()]);
            while !records.0.is_empty() {
                let place = Place::of(0, records.bytes("a key", KEY_BYTES_MAX)?);
                let is_deleted = records.0.strip_prefix(&[0xff; 4]).map(|rest| records.0 = rest);
                let value = is_deleted.is_none().then(|| records.bytes("a value", VALUE_BYTES_MAX));
                pairs.push((place, value.transpose()?));
            }
            end = layout.begin;
            newest.get_or_insert((&part[end + 1..layout.records.start], layout.fourth));
        }
    }
    // The sort is stable, so the newest write to each key stays.
    pairs.sort_by_key(|(place, _)| *place);
    pairs.dedup_by_key(|(place, _)| *place);
    pairs.retain(|(_, value)| value.is_some());
    let (head, len) = newest.ok_or("there is no section")?;
    let mut head = Input(head);
    let sessions = encoding::read(&mut head, limits)?;
    if !head.0.is_empty() {
        return Err(format!("{} bytes behind the sessions", head.0.len()));
    }
    if pairs.len() as u64 != len {
        return Err(format!("it has {} keys, and says that it has {len}", pairs.len()));
    }
    Ok((sessions, pairs))
}

#[cfg(test)]
mod tests;

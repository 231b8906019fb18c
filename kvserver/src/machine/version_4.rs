//! Reads snapshots of format version 4, which release 0.1.0 wrote. That format orders its records differently from the
//! current one, so all records are sorted again. A section has this layout:
//!
//! ```text
//! u8   version, 4
//!      the sessions
//! for each key that was written, by its hash and then its bytes:
//!        u32 length, the key, u32 length, the value; the length 2³² − 1 marks a tombstone
//!      the index, 16 bytes an entry
//! u64  number of index entries, u64 offset of the first record, u64 length of the section
//! u64  number of keys of the whole state, u64 sum of the lengths of its keys and values
//! ```

use oarlock_keyspace::encoding::Input;
use oarlock_keyspace::key::KeyRef;
use oarlock_keyspace::tree::section::Layout;
use oarlock_keyspace::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use oarlock_raft::Snapshot;
use oarlock_sessions::encoding;
use oarlock_sessions::table::{Limits, SessionTable};

use super::kept_answers::KeptAnswers;

pub(super) const VERSION: u8 = 4;

/// A section ends in this many numbers.
const TRAILER_NUMBERS: usize = 5;

/// The value that replaces the value length in a tombstone.
const TOMBSTONE: [u8; 4] = [0xff; 4];

/// Keys of database 0 with their values; `None` in a tombstone.
type Pairs<'a> = Vec<(KeyRef<'a>, Option<&'a [u8]>)>;

/// The sessions of a snapshot, and its live keys in order. An error says what is wrong with it.
pub(super) fn read(
    content: &Snapshot,
    limits: Limits,
) -> Result<(SessionTable<KeptAnswers>, Pairs<'_>), String> {
    // The sections are read from the newest to the oldest. Only the newest one's head counts.
    let mut pairs = Pairs::new();
    let mut newest_head = None;
    for file in content.files().iter().rev() {
        let mut end = file.len();
        while end > 0 {
            let layout = Layout::of_last(&file[..end], TRAILER_NUMBERS)?;
            read_records(&file[layout.records.clone()], &mut pairs)?;

            let behind_version = &file[layout.begin + size_of_val(&VERSION)..layout.records.start];
            newest_head.get_or_insert((behind_version, layout.fourth));
            end = layout.begin;
        }
    }

    // The sort is stable, so the newest write to each key comes first, and is the one that stays.
    pairs.sort_by_key(|(key, _)| *key);
    pairs.dedup_by_key(|(key, _)| *key);
    pairs.retain(|(_, value)| value.is_some());

    let (head, key_count) = newest_head.ok_or("there is no section")?;
    let mut head = Input(head);
    let sessions = encoding::read(&mut head, limits)?;
    if !head.0.is_empty() {
        return Err(format!("{} bytes behind the sessions", head.0.len()));
    }
    if pairs.len() as u64 != key_count {
        return Err(format!("it has {} keys, and says that it has {key_count}", pairs.len()));
    }
    Ok((sessions, pairs))
}

/// Appends the records of one section to `pairs`.
fn read_records<'a>(records: &'a [u8], pairs: &mut Pairs<'a>) -> Result<(), String> {
    let mut input = Input(records);
    while !input.0.is_empty() {
        let key = KeyRef::of(0, input.bytes("a key", KEY_BYTES_MAX)?);
        if let Some(rest) = input.0.strip_prefix(&TOMBSTONE) {
            input.0 = rest;
            pairs.push((key, None));
        } else {
            pairs.push((key, Some(input.bytes("a value", VALUE_BYTES_MAX)?)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

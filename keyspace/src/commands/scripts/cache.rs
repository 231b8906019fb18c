//! The scripts by their hash, in a database that clients cannot select. So snapshots and backups hold them as they hold keys.
//!
//! A value is one byte for the [`Origin`], then the source.

use crate::database::Database;
use crate::key::{Key, SCRIPTS, Value, space_begin};
use crate::keyspace::Keyspace;

pub(super) const SCRIPTS_MAX: u64 = 4096;
const BYTES_MAX: u64 = 16 << 20;

/// Scripts of `EVAL` are evicted first: a client that sends the source can send it again.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Eval = 0,
    Load = 1,
}

pub(super) fn get<'a>(data: &'a Database<'_>, hash: &[u8]) -> Option<&'a [u8]> {
    let mut hash: [u8; 40] = hash.try_into().ok()?;
    hash.make_ascii_lowercase();
    data.keyspace().get(&Key::new(SCRIPTS, &hash, None))?.bytes.get(1..)
}

pub(super) fn insert(data: &mut Database<'_>, hash: &str, source: &[u8], origin: Origin) {
    let (key, changed) = (Key::new(SCRIPTS, hash.as_bytes(), None), data.index);
    let keyspace = data.keyspace_mut();
    if keyspace.get(&key).is_some_and(|kept| kept.bytes.first() >= Some(&(origin as u8))) {
        return;
    }
    keyspace.tree.set_counting(true);
    if is_filled_to(keyspace, 4) {
        evict(keyspace);
    }
    let bytes = [&[origin as u8], source].concat().into();
    keyspace.write(key, Some(Value { bytes, deadline: None, changed }));
}

pub(super) fn clear(data: &mut Database<'_>) {
    data.keyspace_mut().clear(SCRIPTS);
}

fn is_filled_to(keyspace: &Keyspace, quarters: u64) -> bool {
    let total = &keyspace.tree.counted()[SCRIPTS];
    total.len >= SCRIPTS_MAX / 4 * quarters || total.bytes >= BYTES_MAX / 4 * quarters
}

/// Frees a quarter of the room, oldest scripts first.
fn evict(keyspace: &mut Keyspace) {
    let records = keyspace.tree.from(space_begin(SCRIPTS));
    let rank = |value: Value<&[u8]>| (value.bytes.first().copied(), value.changed);
    let mut scripts: Vec<_> =
        records.map(|record| (record.value.map(rank), record.place.to_key())).collect();
    scripts.sort_unstable();
    for (_, key) in scripts {
        if is_filled_to(keyspace, 3) {
            keyspace.write(key, None);
        }
    }
}

//! The script cache: the sources of scripts by their SHA-1.
//!
//! The cache is stored as a hidden database, which clients cannot select. Snapshots and backups therefore contain
//! scripts just as they contain keys. In that database, each key is a script's SHA-1 in hexadecimal. The value is one
//! byte for the [`Origin`], followed by the script's source.

use crate::database::Database;
use crate::key::{Key, SCRIPTS, Value, space_begin};
use crate::keyspace::Keyspace;

/// The cache is full when it reaches either this number of scripts or `BYTES_MAX`.
pub(super) const SCRIPTS_MAX: u64 = 4096;
const BYTES_MAX: u64 = 16 << 20;

const HASH_DIGITS: usize = 40;

/// The command that added a script to the cache. Scripts from `EVAL` are evicted first, because a client that has sent
/// the source once can send it again.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Eval = 0,
    Load = 1,
}

impl Keyspace {
    /// The source of the cached script with this hash, ignoring case.
    pub fn script(&self, hash: &[u8]) -> Option<&[u8]> {
        let mut hash: [u8; HASH_DIGITS] = hash.try_into().ok()?;
        hash.make_ascii_lowercase();

        let value = self.get(&Key::new(SCRIPTS, &hash, None))?;
        let (_origin, source) = value.bytes.split_first()?;
        Some(source)
    }
}

/// Adds a script to the cache. If the script is already cached, nothing changes, with one exception: `SCRIPT LOAD`
/// upgrades the origin of a script that `EVAL` has cached.
pub(super) fn insert(data: &mut Database<'_>, hash: &str, source: &[u8], origin: Origin) {
    let key = Key::new(SCRIPTS, hash.as_bytes(), None);
    let changed = data.index;
    let keyspace = data.keyspace_mut();
    let cached_origin = keyspace.get(&key).and_then(|cached| cached.bytes.first().copied());
    if cached_origin >= Some(origin as u8) {
        return;
    }

    keyspace.tree.set_counting(true);
    if is_filled_to(keyspace, 4) {
        evict(keyspace);
    }
    let bytes = [&[origin as u8], source].concat().into();
    keyspace.write(key, Some(Value { bytes, changed, ..Value::default() }));
}

/// Caches a script that a client sent with `EVAL`.
pub(crate) fn keep_evaluated(data: &mut Database<'_>, hash: &str, source: &[u8]) {
    insert(data, hash, source, Origin::Eval);
}

/// Forgets all scripts.
pub(super) fn clear(data: &mut Database<'_>) {
    data.keyspace_mut().clear(SCRIPTS);
}

/// Whether the cache has reached `quarters` quarters of its capacity, either in the number of scripts or in bytes.
fn is_filled_to(keyspace: &Keyspace, quarters: u64) -> bool {
    let total = &keyspace.tree.counted()[SCRIPTS];
    total.records >= SCRIPTS_MAX / 4 * quarters || total.bytes >= BYTES_MAX / 4 * quarters
}

/// Evicts scripts until a quarter of the cache is free. Scripts from `EVAL` are evicted before those from
/// `SCRIPT LOAD`. Among scripts of the same origin, the oldest goes first.
fn evict(keyspace: &mut Keyspace) {
    let origin_and_age = |value: Value<&[u8]>| (value.bytes.first().copied(), value.changed);
    let records = keyspace.tree.iter_from(space_begin(SCRIPTS));
    let mut scripts: Vec<_> =
        records.map(|record| (record.value.map(origin_and_age), record.key.to_key())).collect();
    scripts.sort_unstable();

    for (_, key) in scripts {
        if is_filled_to(keyspace, 3) {
            keyspace.write(key, None);
        }
    }
}

//! A point-in-time view of the records, from which another thread computes a digest in order to compare replicas.
//!
//! Taking a view is cheap: it shares the sections, and copies a small memtable or freezes a large one.
//!
//! Computing the digest of a large state may take minutes. The view must not keep memtables alive for that long,
//! because the next snapshot is supposed to free their memory. So the thread reads in two phases. First it reads the
//! memtables, remembers a 24-byte fingerprint of each key, and releases the memtables. Then it reads the snapshot's
//! sections, with pauses, and skips the keys that were in the memtables.
//!
//! Each live record is visited once. The order differs between replicas, so the digest must not depend on the order.
//! Replicas of different releases compare their digests. The digest of a state at a released feature level must
//! therefore never change, which `kvserver/tests/replay` checks.

use std::cell::OnceCell;
use std::io;

use siphasher::sip128::SipHasher13;

use crate::key::{KeyRef, Record, Value, has_space, space_of};
use crate::tree::older::OlderTables;

/// All tables of a tree at one moment.
#[derive(Debug)]
pub struct TreeView(OlderTables);

/// What remains of a [`TreeView`] after its memtables have been read. It holds the snapshot's sections, and says which
/// of their keys and spaces to skip because the memtables had replaced them.
#[derive(Debug)]
pub struct SectionsView {
    sections: OlderTables,
    cleared_spaces: u64,
    /// The keys that the memtables have written or deleted, in ascending order.
    replaced: Vec<KeyHash>,
}

/// A fixed-size substitute for a key of any length.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyHash {
    position: u64,
    hash: [u8; 16],
}

impl KeyHash {
    fn of(key: KeyRef<'_>) -> Self {
        Self { position: key.position, hash: SipHasher13::new().hash(key.bytes).as_bytes() }
    }
}

impl TreeView {
    pub(super) fn of(tables: OlderTables) -> Self {
        Self(tables)
    }

    /// Passes the bytes of each live record in the memtables to `visit`, and releases those tables.
    pub fn visit_memtables(self, mut visit: impl FnMut(&[&[u8]])) -> SectionsView {
        let OlderTables { frozen, files, .. } = self.0;
        let memtables = OlderTables { frozen, ..OlderTables::default() };
        let no_damage = OnceCell::new();
        let (cleared_spaces, records) = memtables.merged(&no_damage);

        let mut replaced = Vec::new();
        for Record { key, value } in records {
            replaced.push(KeyHash::of(key));
            if let Some(value) = value {
                visit(&[&fixed_fields(key, value), key.bytes, value.bytes]);
            }
        }
        replaced.sort_unstable();
        replaced.shrink_to_fit();

        let sections = OlderTables { files, ..OlderTables::default() };
        SectionsView { sections, cleared_spaces, replaced }
    }
}

impl SectionsView {
    /// Calls `visit` for each key in the sections: with the bytes of its record if that is live, and
    /// otherwise with `None`.
    ///
    /// Fails if `visit` does, and with [`io::ErrorKind::InvalidData`] if a checksum is wrong.
    pub fn visit(
        &self,
        mut visit: impl FnMut(Option<&[&[u8]]>) -> io::Result<()>,
    ) -> io::Result<()> {
        for section in self.sections.files.iter().flatten() {
            section.verify_index()?;
        }

        let damage = OnceCell::new();
        let (_, records) = self.sections.merged(&damage);
        for Record { key, value } in records {
            match value.filter(|_| !self.is_hidden(key)) {
                Some(value) => visit(Some(&[&fixed_fields(key, value), key.bytes, value.bytes]))?,
                None => visit(None)?,
            }
        }
        damage.into_inner().map_or(Ok(()), Err)
    }

    fn is_hidden(&self, key: KeyRef<'_>) -> bool {
        has_space(self.cleared_spaces, space_of(key.position))
            || self.replaced.binary_search(&KeyHash::of(key)).is_ok()
    }
}

/// Encodes all fields of a record except the bytes of its key and value. Replicas of different releases compare digests
/// of this encoding, so it must never change.
fn fixed_fields(key: KeyRef<'_>, value: Value<&[u8]>) -> [u8; 34] {
    let Value { kind, deadline, changed, bytes: _ } = value;
    let numbers = [key.position, key.bytes.len() as u64, deadline.unwrap_or(0), changed];
    let mut fields = [0; 34];
    fields[..2].copy_from_slice(&[kind as u8, deadline.is_some().into()]);
    fields[2..].copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
    fields
}

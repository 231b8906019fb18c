//! Checks that collections and their chunks are consistent.

use std::collections::BTreeMap;

use crate::collection::garbage::Garbage;
use crate::collection::header::{CollectionId, Header};
use crate::key::{CHUNKS, DATABASES, GARBAGE, Kind, Record, space_begin};
use crate::keyspace::Keyspace;

impl Keyspace {
    /// Reads all keys and chunks, and fails if a chunk is missing or has leaked.
    ///
    /// Each collection must have as many chunks as its header says, and each chunk must belong to a key or be on the
    /// garbage list. Slots that this group does not own are skipped.
    pub fn check_chunks(&self) -> Result<(), String> {
        let records_of = |space| {
            let records = self.tree.iter_from(space_begin(space));
            records.filter(|record| !self.is_foreign(record.key.slot()))
        };

        let mut counts: BTreeMap<CollectionId, u64> = BTreeMap::new();
        for Record { key, .. } in (CHUNKS..CHUNKS + DATABASES).flat_map(records_of) {
            let id =
                CollectionId::from_chunk_key(key).ok_or_else(|| format!("{key:?} is no chunk"))?;
            *counts.entry(id).or_default() += 1;
        }
        if let Some(id) = counts.keys().find(|id| id.number > self.last_collection_number) {
            return Err(format!("{id:?} has a number that can be given again"));
        }
        for garbage in records_of(GARBAGE).map(Garbage::of) {
            let count = counts.remove(&garbage.id).unwrap_or(0);
            let is_stored = |chunk: &&u64| self.tree.get(&garbage.id.key_of(**chunk)).is_some();
            let unused =
                garbage.listed().map_or(count, |it| it.iter().filter(is_stored).count() as u64);
            if count > unused {
                counts.insert(garbage.id, count - unused);
            }
        }

        for Record { key, value } in (0..DATABASES).flat_map(records_of) {
            let Some(mut value) = value.filter(|value| value.kind != Kind::String) else {
                continue;
            };
            let Header { number, chunk_count, .. } = Header::take(&mut value.bytes);
            let found = counts.remove(&CollectionId::at(&key.to_key(), number)).unwrap_or(0);
            if found != chunk_count {
                let key = key.bytes.escape_ascii();
                return Err(format!("the key \"{key}\" has {found} of its {chunk_count} chunks"));
            }
        }

        match counts.first_key_value() {
            Some((id, count)) => Err(format!("no key has the {count} chunks of {id:?}")),
            None => Ok(()),
        }
    }
}

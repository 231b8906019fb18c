//! Writes collections to the keyspace, and copies and renames the values of keys of any type.

use crate::budget::credit::Amount;
use crate::collection::chunks::Changes;
use crate::collection::garbage::{self, Garbage, SEARCH_CHUNKS};
use crate::collection::header::{CollectionId, Header};
use crate::collection::open::{Closed, Origin};
use crate::database::Database;
use crate::encoding::Varints;
use crate::events::EventClass;
use crate::key::{Key, Kind, Value};
use crate::level::costs::Work;
use crate::operation::{Expiry, OpError};

/// A copy of a key's value, including the chunks of a collection.
pub(crate) struct Copied {
    value: Value,
    chunks: Changes,
}

impl Database<'_> {
    /// Makes the changes to a collection take effect. It never fails, so a command can save several.
    ///
    /// `event` names the keyspace notification, such as `lpush`. If the body reports that the collection is gone, its
    /// key is deleted, which adds the notification `del`. As in Redis, a command saves a collection only if it has
    /// changed it.
    pub(crate) fn save(&mut self, closed: Closed, event: impl Into<Option<&'static str>>) {
        self.save_with_events(closed, event.into().as_slice());
    }

    /// Like [`save`](Self::save), with any number of notifications.
    pub(crate) fn save_with_events(&mut self, closed: Closed, events: &[&str]) {
        let Closed { key, kind, origin, header, body, changes, cut_off, abandoned } = closed;
        let is_stored = matches!(origin, Origin::Stored { .. });
        if let Some(body) = &body {
            self.write_collection(&key, kind, origin, (header, body), changes);
            if let Some(number) = abandoned {
                self.budget.count(Work::Write { len: 0 });
                self.keyspace_mut().discard_chunks(&key, number);
            }
            for garbage in Garbage::cut_from(CollectionId::at(&key, header.number), cut_off) {
                self.budget.count(Work::Write { len: 0 });
                self.keyspace_mut().write_internal(&garbage.key(), Some(garbage.value()));
            }
        }

        for event in events.iter().filter(|_| is_stored || body.is_some()) {
            self.notify(EventClass::Of(kind), event, key.bytes());
        }
        // The key still has its old value, so deleting it puts all of that value's chunks on the garbage list.
        if body.is_none() {
            self.delete(key.bytes());
        }
    }

    /// Like [`save`](Self::save), for a change that cannot unblock any blocked client.
    pub(crate) fn save_without_waking(
        &mut self,
        closed: Closed,
        event: impl Into<Option<&'static str>>,
    ) {
        let was_on = self.keyspace().activity.is_on;
        self.keyspace_mut().activity.is_on = was_on && self.rules().wakes_at_every_write;
        self.save(closed, event);
        self.keyspace_mut().activity.is_on = was_on;
    }

    /// Like [`set`](Self::set), for a [new](super::Collection::new) collection that is not empty.
    pub(crate) fn set_collection(&mut self, closed: Closed, expiry: Expiry) -> bool {
        let Closed { key, kind, header, body, changes, .. } = closed;
        let deadline = self.deadline_for(key.bytes(), expiry);
        let Some(body) = body.filter(|_| !self.is_due(expiry, deadline)) else {
            self.delete(key.bytes());
            return false;
        };

        let header = self.write_chunks(&key, header, changes);
        self.put_value(key, Value::new(kind, encode(header, &body), deadline));
        true
    }

    fn write_collection(
        &mut self,
        key: &Key,
        kind: Kind,
        origin: Origin,
        (header, body): (Header, &[u8]),
        changes: Changes,
    ) {
        let header = self.write_chunks(key, header, changes);
        let bytes = encode(header, body);
        match origin {
            Origin::New => self.put_value(key.clone(), Value::new(kind, bytes, None)),
            Origin::Stored { deadline } => {
                let is_kept = self.begin_rewrite(key);
                self.budget.count(Work::CopyChunk { len: bytes.len(), is_kept });
                self.budget.count(Work::KeepKey { len: key.bytes().len() });
                let value = Value { changed: self.index, ..Value::new(kind, bytes, deadline) };
                self.count_listings(key, &value);
                self.keyspace_mut().write_keeping_chunks(key, Some(value));
            }
        }
    }

    /// Writes the changed chunks of the collection at `key`. Returns its header, with its number.
    fn write_chunks(&mut self, key: &Key, mut header: Header, changes: Changes) -> Header {
        if header.number == 0 && header.chunk_count > 0 {
            header.number = self.keyspace_mut().next_collection_number();
            self.garbage_work += 2 * SEARCH_CHUNKS;
        }

        let id = CollectionId::at(key, header.number);
        for (chunk, content) in changes {
            let chunk_key = id.key_of(chunk);
            self.budget.note_written(chunk_key.position());
            self.begin_rewrite(&chunk_key);
            self.keyspace_mut().write_chunk(&chunk_key, content.map(Into::into));
            self.garbage_work += 1;
        }
        header
    }

    /// Copies the value of `key` and its chunks. It charges for the chunks; the caller must charge for the value.
    pub(crate) fn copy_of(&self, key: &[u8]) -> Result<Option<Copied>, OpError> {
        let key = self.key(key);
        let Some(value) = self.find(&key) else { return Ok(None) };
        self.earn_for_copy(key.bytes(), value.bytes.len());

        let mut chunks = Changes::new();
        if let Some(number) = value.collection_number() {
            // Report `CollectionTooLarge` only if this copy had the whole memory budget to itself. After earlier writes
            // of a script, even a small collection may exceed the rest of the budget.
            let has_all_bytes = self.budget.spent().bytes == 0;
            self.budget.charge(Work::BeginScan { pattern_len: 0 })?;
            let id = CollectionId::at(&key, number);
            let cut_off = garbage::cut_off_chunks(&self.keyspace().tree, id);
            self.budget.earn_once(Garbage::new(id).key().position(), || Amount {
                elements: cut_off.len(),
                bytes: 0,
            });
            self.budget.charge(Work::Sort { count: cut_off.len(), len: 0 })?;
            for record in self.keyspace().tree.iter_range(id.positions()) {
                self.budget.charge(Work::FindChunk)?;
                let Some((chunk, content)) = id.chunk_of(record.key).zip(record.value) else {
                    continue;
                };
                if cut_off.binary_search(&chunk).is_ok() {
                    continue;
                }
                self.budget.earn_once(record.key.position, || Amount::key(content.bytes.len()));
                let copying = Work::CopyChunk { len: content.bytes.len(), is_kept: true };
                self.budget.charge(copying).map_err(|error| match error {
                    OpError::TooManyBytes if has_all_bytes => OpError::CollectionTooLarge,
                    other => other,
                })?;
                chunks.insert(chunk, Some(content.bytes.to_vec()));
            }
        }
        Ok(Some(Copied { value: value.to_owned_value(), chunks }))
    }

    /// Gives `key` the value and the deadline of a copy.
    pub(crate) fn put_copy(&mut self, key: &[u8], copied: Copied) -> Result<(), OpError> {
        let Copied { mut value, chunks } = copied;
        // The value's length is not checked, because it may have been stored while the limit was higher.
        self.budget.check_lengths(key, 0)?;

        let key = self.key(key);
        if !chunks.is_empty() {
            let mut body = &*value.bytes;
            let header = Header { number: 0, ..Header::take(&mut body) };
            value.bytes = encode(self.write_chunks(&key, header, chunks), body).into();
        }
        self.put_value(key, value);
        Ok(())
    }

    /// Renames a collection without copying its chunks, and returns whether it did.
    ///
    /// Chunks are stored in the hash slot of their key, so this works only if `from` and `to` are in the same slot. It
    /// also does nothing if the value has no chunks.
    pub(crate) fn rename_in_slot(&mut self, from: &[u8], to: &[u8]) -> Result<bool, OpError> {
        let from = self.key(from);
        let to = self.key(to);
        let with_chunks = self.keyspace().get(&from).filter(|it| it.collection_number().is_some());
        let Some(value) = with_chunks.filter(|_| from.slot() == to.slot()) else {
            return Ok(false);
        };
        let value = value.to_owned_value();
        self.budget.check_lengths(to.bytes(), 0)?;

        self.budget.count(Work::Write { len: from.bytes().len() });
        self.keyspace_mut().write_keeping_chunks(&from, None);
        self.put_value(to, value);
        Ok(true)
    }
}

fn encode(header: Header, body: &[u8]) -> Vec<u8> {
    let mut head = Varints::default();
    header.write(&mut head);
    [head.bytes(), body].concat()
}

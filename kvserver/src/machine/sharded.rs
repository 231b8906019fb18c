//! What a sharded group needs of the store that it is built around: the keys of database 0 by slot, writes without
//! the store's sessions, and room in its snapshots.

use std::ops::Range;

use super::KvMachine;
use crate::commands;
use crate::store::database::Database;
use crate::store::key::{Key, Place, slot_begin, space_begin};
use crate::store::operation::{Answers, Op};
use crate::store::snapshot;

impl KvMachine {
    /// The value of `key` in database 0.
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.data.get(&Key::new(0, key, None)).map(|value| value.bytes)
    }

    /// The keys and values of `slots` in database 0, in an order that is the same at every peer; with `after`, those
    /// behind that key.
    pub fn records<'a>(
        &'a self,
        slots: Range<u16>,
        after: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let (begin, end) = (slot_begin(0, slots.start), slot_begin(0, slots.end));
        let after = after.map(|key| Place::of(0, key));
        // With deletions, so that those of later slots are not gone through.
        let writes =
            self.data.tree.writes_from(after.map_or(begin, |after| after.position.max(begin)));
        writes
            .take_while(move |record| record.place.position < end.min(space_begin(1)))
            .skip_while(move |record| Some(record.place) <= after)
            .filter_map(|record| {
                let value = record.value.filter(|value| self.data.is_alive(value))?;
                Some((record.place.key, value.bytes))
            })
    }

    /// Executes `ops` for the entry at `index`. The caller sees to it that a request is executed once.
    #[doc(hidden)]
    pub fn execute_at(&mut self, index: u64, ops: &[Op]) -> Answers {
        let answers = commands::execute(Database::writing(&mut self.data, index, None), ops);
        self.publish();
        answers
    }

    /// The annex of the snapshot that the state was restored from.
    #[doc(hidden)]
    pub fn annex(&self) -> &[u8] {
        &self.annex
    }

    /// Sets the annex of the next snapshots.
    #[doc(hidden)]
    pub fn set_annex(&mut self, annex: Vec<u8>) {
        self.annex = annex;
    }

    /// [`to_bytes`](Self::to_bytes), with another annex.
    #[doc(hidden)]
    pub fn to_bytes_with(&self, annex: &[u8]) -> Vec<u8> {
        snapshot::encode(&self.sessions, &self.data, annex)
    }
}

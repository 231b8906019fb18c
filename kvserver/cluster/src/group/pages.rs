//! Exports, installs and deletes the records of moving slots: keys, and the chunks of collections.
//!
//! Each log entry handles one page of records, so that no entry blocks the applier for long.

use oarlock_kvserver::sharding::{Key, LEASES, MovingRecord, MovingValue};
use oarlock_kvserver::{KvMachine, VALUE_BYTES_MAX};
use oarlock_raft::Index;

use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, Page, Unfinished};
use crate::mistake::mistake;
use crate::sessions::Sessions;
use crate::slots::Slots;

/// The largest page size that a migration step can ask for. An actual page may be larger, by one piece of a value
/// (`PIECE_BYTES_MAX`), the longest cached reply, and the entries of all client sessions. Even then it must fit into
/// one log entry.
pub(crate) const PAGE_BYTES_MAX: u32 = 1 << 20;
/// The maximum number of bytes of one value that a page carries. A longer value is split into pieces of this size,
/// because the largest values would not fit into a log entry. Below feature level 3, every string fits into one piece.
pub(crate) const PIECE_BYTES_MAX: usize = VALUE_BYTES_MAX;
/// The number of bytes that each record counts against the page size, in addition to its key and value. Without it a
/// page could hold very many tiny records, and even an empty record takes time to apply.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// The space left in a page. The last record may overshoot it, so a record of any size can move.
struct PageBudget {
    bytes_left: usize,
}

impl PageBudget {
    fn new(page_bytes: u32) -> Self {
        Self { bytes_left: page_bytes.clamp(1, PAGE_BYTES_MAX) as usize }
    }

    fn is_spent(&self) -> bool {
        self.bytes_left == 0
    }

    fn spend(&mut self, record_bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(RECORD_OVERHEAD_BYTES + record_bytes);
    }
}

/// A page that the old group is filling.
struct Export<'a> {
    store: &'a KvMachine,
    dirty_keys: &'a DirtyKeys<Key>,
    budget: PageBudget,
    records: Vec<MovingRecord>,
    /// Where the page ends so far.
    to: Cursor,
}

impl Export<'_> {
    /// If the previous page ended in the middle of a long record, adds the next piece of that record. Nothing is added
    /// if the record has changed since. It is then in `dirty_keys`, and will be sent again from its beginning.
    fn add_unfinished(&mut self) {
        if let Some(Unfinished { key, sent_bytes, version }) = self.to.unfinished.take()
            && self.dirty_keys.version_of(&key) == version
            && let Some(value) = self.store.keyspace().moving_value(&key)
        {
            self.add(key, value, sent_bytes as usize);
        }
    }

    /// Continues the initial copy while the budget lasts.
    fn add_clean(&mut self, slots: &Slots) {
        let after = self.to.copied_through.clone();
        let mut last_added = None;
        self.to.is_copied = true;
        for (key, value) in self.store.keyspace().moving_records(slots.clone(), after) {
            let key = key.to_key();
            if self.dirty_keys.version_of(&key).is_some() {
                continue;
            }
            if self.budget.is_spent() {
                self.to.is_copied = false;
                break;
            }
            last_added = Some(key.clone());
            self.add(key, value, 0);
        }

        let after = self.to.copied_through.as_ref();
        let through = last_added.as_ref().filter(|_| !self.to.is_copied);
        stop_at_damage(self.store.keyspace().verify_moving_records(slots, after, through));
        self.to.copied_through = last_added;
    }

    /// Adds the next dirty records while the budget lasts.
    fn add_dirty(&mut self) {
        for (version, key) in self.dirty_keys.since(self.to.keys_version) {
            if self.budget.is_spent() {
                break;
            }
            self.to.keys_version = version;

            if let Some(value) = self.store.keyspace().moving_value(key) {
                self.add(key.clone(), value, 0);
            } else if !mistake!(SkipsDeletions) {
                self.budget.spend(key.bytes().len());
                self.records.push(MovingRecord::deletion(key.clone()));
            }
        }
    }

    /// Adds up to `PIECE_BYTES_MAX` bytes of `value`, starting at `offset`. A piece of that size uses up the budget of
    /// any page. So if bytes of the value remain, this record is the last one in the page.
    fn add(&mut self, key: Key, value: MovingValue<&[u8]>, offset: usize) {
        let MovingValue { kind, bytes, millis_left } = value;
        let rest = bytes.get(offset..).unwrap_or_default();
        let piece = &rest[..rest.len().min(PIECE_BYTES_MAX)];
        if piece.len() < rest.len() {
            let sent_bytes = (offset + piece.len()) as u64;
            let version = self.dirty_keys.version_of(&key);
            self.to.unfinished = Some(Unfinished { key: key.clone(), sent_bytes, version });
        }

        self.budget.spend(key.bytes().len() + piece.len());
        let bytes = match offset {
            0 => self.store.keyspace().first_moving_piece(kind, piece),
            _ => piece.into(),
        };
        let value = Some(MovingValue { kind, bytes, millis_left });
        self.records.push(MovingRecord { key, value, is_continued: offset > 0 });
    }
}

/// Panics if the exported records are corrupt on disk.
///
/// Otherwise the corrupt bytes would reach all replicas of the new group with a valid checksum, and the old group's
/// intact copies would be deleted. The panic stops this peer, and the next leader exports its own copy.
fn stop_at_damage(verified: Result<(), impl std::fmt::Display>) {
    if let Err(damage) = verified {
        panic!("slots cannot move from this replica: {damage}");
    }
}

/// The records and sessions of a group, borrowed while the log entry at `index` is applied.
pub(crate) struct GroupData<'a> {
    pub(crate) index: Index,
    pub(crate) store: &'a mut KvMachine,
    pub(crate) sessions: &'a mut Sessions,
}

impl GroupData<'_> {
    /// Builds the page that begins at `from`. Also returns whether the page is *complete*: whether
    /// it holds everything after `from`.
    ///
    /// A record is *dirty* if a client has changed it since the move began. The move first sends the records that are
    /// not dirty (the *initial copy*). Their number can only shrink, so this phase ends. Then the dirty records follow
    /// in the order of their last change, each with its current value. A record that changes again after it was sent
    /// moves to the end of that order, and is sent again.
    pub(crate) fn export(
        &self,
        slots: &Slots,
        dirty_keys: &DirtyKeys<Key>,
        from: Cursor,
        page_bytes: u32,
    ) -> (Page, bool) {
        let budget = PageBudget::new(page_bytes);
        let mut to = from.clone();
        let (sessions, has_all_sessions) =
            self.sessions.export(slots, &mut to.sessions_version, budget.bytes_left);

        let mut export = Export { store: self.store, dirty_keys, budget, records: Vec::new(), to };
        export.add_unfinished();
        if !export.to.is_copied && !export.budget.is_spent() {
            export.add_clean(slots);
        }
        let mut backlog = 0;
        if export.to.is_copied {
            export.add_dirty();
            backlog = dirty_keys.since(export.to.keys_version).count() as u64;
        }
        let Export { records, to, .. } = export;
        stop_at_damage(self.store.keyspace().verify_spilled());

        // A key that has expired here may still be alive in the new group's copy. Its deletion is sent only after this
        // store has actually removed the key, which marks it as dirty. So no page counts as complete while expired keys
        // remain in the store.
        let keyspace = self.store.keyspace();
        let has_all_records = to.is_copied && backlog == 0 && to.unfinished.is_none();
        let is_complete = has_all_records && has_all_sessions && !keyspace.has_unswept_keys();

        let page = Page {
            from,
            to,
            records,
            sessions,
            backlog,
            is_last: false,
            fencing_number: 0,
            last_collection_number: keyspace.last_collection_number(),
        };
        (page, is_complete)
    }

    /// Whether the group must delete its expired keys before it stops serving the moving slots. Only this group can
    /// emit the expiry events for those keys, and it can do so only while it owns their slots.
    pub(crate) fn must_sweep_before_release(&self) -> bool {
        self.store.level().rules().expires_only_at_owner && self.store.keyspace().has_unswept_keys()
    }

    /// Writes the records of `page` to the store, and imports its sessions.
    pub(crate) fn install(&mut self, mut page: Page) {
        if mistake!(LeavesLeases) {
            page.records.retain(|record| record.key.space() != LEASES);
        }
        if !mistake!(ReusesNumbers) {
            self.store.skip_collection_numbers(page.last_collection_number);
        }
        self.store.install_at(self.index, page.records);
        self.sessions.import(page.sessions);
    }

    /// Deletes one page of the records of `slots`, beginning after the record `after`. If records
    /// remain, returns the key of the last deleted one, after which the next call continues.
    pub(crate) fn delete(
        &mut self,
        slots: &Slots,
        after: Option<Key>,
        page_bytes: u32,
    ) -> Option<Key> {
        let mut budget = PageBudget::new(page_bytes);
        let mut deletions: Vec<MovingRecord> = Vec::new();
        let mut continue_after = None;
        for (key, _) in self.store.keyspace().moving_records(slots.clone(), after) {
            if budget.is_spent() {
                continue_after = deletions.last().map(|deletion| deletion.key.clone());
                break;
            }
            let key = key.to_key();
            if !key.is_of_client() && mistake!(LeavesChunks) {
                break;
            }
            budget.spend(key.bytes().len());
            deletions.push(MovingRecord::deletion(key));
        }

        self.store.install_at(self.index, deletions);
        continue_after
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use oarlock_raft::StateMachine as _;
    use oarlock_storage::{Payload, Spill, StorageError};

    use super::*;

    struct RottenSpill;

    impl Spill for RottenSpill {
        fn spill_if_short(&self, _: u64, _: &[u8]) -> Option<Payload> {
            None
        }

        fn verify_spilled(&self) -> Result<(), StorageError> {
            Err(StorageError::Damaged {
                path: "dir".into(),
                offset: 0,
                what: "rot".into(),
                cure: "",
            })
        }
    }

    #[test]
    #[should_panic(expected = "slots cannot move from this replica")]
    fn a_replica_whose_spilled_bytes_have_changed_exports_no_page() {
        let store = &mut KvMachine::default();
        store.set_spill(Arc::new(RottenSpill));
        let data = GroupData { index: 1, store, sessions: &mut Sessions::default() };
        data.export(&(0..1), &DirtyKeys::default(), Cursor::default(), 1000);
    }
}

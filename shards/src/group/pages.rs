//! Exports, installs and deletes the keys of moving slots.
//!
//! Each log entry handles one page of keys, so that no entry blocks the applier for long.

use oarlock_kvserver::{Bytes, Condition, Expiry, KvMachine, Op};
use oarlock_raft::Index;

use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, Page, Record};
use crate::mistake::mistake;
use crate::sessions::Sessions;
use crate::slots::Slots;

/// The largest page size that a step can ask for. A page may exceed its size by the longest record,
/// the longest answer and all sessions, and must still fit into a log entry.
pub(crate) const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Added to the size of each record, because even an empty record takes time to apply.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// The space left in a page. The last record may overshoot it, so a record of any size can move.
struct PageBudget {
    bytes_left: usize,
}

impl PageBudget {
    fn new(page_bytes: u32) -> Self {
        Self { bytes_left: page_bytes.clamp(1, PAGE_BYTES_MAX) as usize }
    }

    /// Reserves space for a record of `bytes`. Returns `false` if the page was already full.
    fn reserve(&mut self, bytes: usize) -> bool {
        let had_space = self.bytes_left > 0;
        self.bytes_left = self.bytes_left.saturating_sub(RECORD_OVERHEAD_BYTES + bytes);
        had_space
    }
}

/// The keys and sessions of a group, borrowed while the log entry at `index` is applied.
pub(crate) struct GroupData<'a> {
    pub(crate) index: Index,
    pub(crate) store: &'a mut KvMachine,
    pub(crate) sessions: &'a mut Sessions,
}

impl GroupData<'_> {
    /// Builds the page that begins at `from`. Also returns whether the page is *complete*: whether
    /// it holds everything after `from`.
    ///
    /// The initial copy sends the keys that are not dirty. That set only shrinks, so the copy ends.
    /// Then the dirty keys follow, each with its current value. A key that changes again after it
    /// was sent gets a later stamp, and is sent again.
    pub(crate) fn export(
        &self,
        slots: &Slots,
        dirty_keys: &DirtyKeys<Bytes>,
        from: Cursor,
        page_bytes: u32,
    ) -> (Page, bool) {
        let mut budget = PageBudget::new(page_bytes);
        let mut to = from.clone();
        let (sessions, has_all_sessions) =
            self.sessions.export(slots, &mut to.sessions_stamp, budget.bytes_left);

        let mut records = Vec::new();
        if !to.is_copied {
            records = self.export_clean_keys(slots, dirty_keys, &mut to, &mut budget);
        }

        let mut backlog = 0;
        if to.is_copied {
            records.extend(self.export_dirty_keys(dirty_keys, &mut to, &mut budget));
            backlog = dirty_keys.since(to.keys_stamp).count() as u64;
        }

        // A key that has expired here may still be alive in the new group's copy. It becomes dirty
        // only when the store sweeps it, so no page is complete before the sweep is.
        let is_complete =
            to.is_copied && backlog == 0 && has_all_sessions && !self.store.has_unswept_keys();

        let page = Page { from, to, records, sessions, backlog, is_last: false, fencing_number: 0 };
        (page, is_complete)
    }

    /// Continues the initial copy at `cursor` while `budget` lasts, and advances the cursor.
    fn export_clean_keys(
        &self,
        slots: &Slots,
        dirty_keys: &DirtyKeys<Bytes>,
        cursor: &mut Cursor,
        budget: &mut PageBudget,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        let mut is_copied = true;
        for (key, value) in self.store.records(slots.clone(), cursor.copied_through.as_deref()) {
            if dirty_keys.contains(key) {
                continue;
            }
            if !budget.reserve(key.len() + value.len()) {
                is_copied = false;
                break;
            }
            records.push(self.record(key.into(), Some(value)));
        }

        cursor.is_copied = is_copied;
        cursor.copied_through = records.last().map(|record| record.key.clone());
        records
    }

    /// Exports the dirty keys after `cursor` while `budget` lasts, and advances the cursor.
    fn export_dirty_keys(
        &self,
        dirty_keys: &DirtyKeys<Bytes>,
        cursor: &mut Cursor,
        budget: &mut PageBudget,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for (stamp, key) in dirty_keys.since(cursor.keys_stamp) {
            let value = self.store.value(key);
            if !budget.reserve(key.len() + value.map_or(0, <[u8]>::len)) {
                break;
            }
            if value.is_some() || !mistake!(SkipsDeletions) {
                records.push(self.record(key.clone(), value));
            }
            cursor.keys_stamp = stamp;
        }
        records
    }

    fn record(&self, key: Bytes, value: Option<&[u8]>) -> Record {
        let millis_left = self.store.millis_left(&key);
        Record { key, value: value.map(Bytes::from), millis_left }
    }

    /// Writes the records of `page` to the store, and imports its sessions.
    pub(crate) fn install(&mut self, page: Page) {
        let writes: Vec<Op> = page.records.into_iter().map(write_of).collect();
        self.store.install_at(self.index, &writes);
        self.sessions.import(page.sessions);
    }

    /// Deletes one page of the keys of `slots`, beginning after the key `after`. If keys remain,
    /// returns the last deleted key, after which the next call continues.
    pub(crate) fn delete(
        &mut self,
        slots: &Slots,
        after: Option<&[u8]>,
        page_bytes: u32,
    ) -> Option<Bytes> {
        let mut budget = PageBudget::new(page_bytes);
        let mut keys = Vec::new();
        let mut continue_after = None;
        for (key, _) in self.store.records(slots.clone(), after) {
            if !budget.reserve(key.len()) {
                continue_after = keys.last().cloned();
                break;
            }
            keys.push(Bytes::from(key));
        }

        self.store.execute_at(self.index, &[Op::Del { keys }]);
        continue_after
    }
}

/// The operation that applies `record` to the new group's store.
fn write_of(Record { key, value, millis_left }: Record) -> Op {
    let Some(value) = value else { return Op::Del { keys: vec![key] } };
    let expiry = millis_left.map_or(Expiry::Never, Expiry::AfterMillis);
    Op::SetExpiring { key, value, condition: Condition::Always, get: false, expiry }
}

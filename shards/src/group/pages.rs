//! Reads, writes and deletes the keys of moving slots, a page at a time, so that no entry holds up the applier.

use oarlock_kvserver::{Bytes, Condition, Expiry, KvMachine, Op};
use oarlock_raft::Index;

use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Cursor, Page};
use crate::mistake::mistake;
use crate::sessions::Sessions;
use crate::slots::Slots;

/// With the longest record, the longest answer and all sessions on top, a page still fits into a log entry.
pub(crate) const PAGE_BYTES_MAX: u32 = 1 << 20;
/// What a record counts for besides its bytes: to apply even an empty one takes time.
const RECORD_BYTES: usize = 64;

/// The room in a page. The record that fills it may be of any length.
struct Room(usize);

impl Room {
    fn new(page_bytes: u32) -> Self {
        Self(page_bytes.clamp(1, PAGE_BYTES_MAX) as usize)
    }

    /// Takes room for a record; `false` if the page is full.
    fn take(&mut self, bytes: usize) -> bool {
        let had_room = self.0 > 0;
        self.0 = self.0.saturating_sub(RECORD_BYTES + bytes);
        had_room
    }
}

/// What moves, while the entry at `index` is applied.
pub(crate) struct Contents<'a> {
    pub(crate) index: Index,
    pub(crate) store: &'a mut KvMachine,
    pub(crate) sessions: &'a mut Sessions,
}

impl Contents<'_> {
    /// The page that begins at `from`, and whether it holds everything behind `from`.
    ///
    /// Pages first copy the keys that have not `changed` since the move began; these only become fewer, so the copy ends.
    /// Then come the changed keys, each with its value of now. A key that changes after it was sent gets a later stamp,
    /// and is sent again.
    pub(crate) fn export(
        &self,
        slots: &Slots,
        changed: &DirtyKeys<Bytes>,
        from: Cursor,
        page_bytes: u32,
    ) -> (Page, bool) {
        let (mut room, mut to) = (Room::new(page_bytes), from.clone());
        let (sessions, has_all_sessions) =
            self.sessions.export(slots, &mut to.sessions_stamp, room.0);
        let mut records: Vec<(Bytes, Option<Bytes>, Option<u64>)> = Vec::new();
        if !from.is_copied {
            let rest = self.store.records(slots.clone(), from.copied_through.as_deref());
            let mut rest = rest.filter(|(key, _)| !changed.contains(*key)).peekable();
            while let Some((key, value)) = rest.next_if(|(k, v)| room.take(k.len() + v.len())) {
                records.push((key.into(), Some(value.into()), self.store.millis_left(key)));
            }
            to.is_copied = rest.peek().is_none();
            to.copied_through = records.last().map(|(key, ..)| key.clone());
        }
        let mut backlog = 0;
        if to.is_copied {
            for (stamp, key) in changed.since(from.keys_stamp) {
                let value = self.store.value(key);
                if !room.take(key.len() + value.map_or(0, <[u8]>::len)) {
                    break;
                }
                if value.is_some() || !mistake!(SkipsDeletions) {
                    records.push((
                        key.clone(),
                        value.map(Bytes::from),
                        self.store.millis_left(key),
                    ));
                }
                to.keys_stamp = stamp;
            }
            backlog = changed.since(to.keys_stamp).count() as u64;
        }
        // A key that has expired here may still live in the copy. It is noted as changed when it is swept.
        let is_complete =
            to.is_copied && backlog == 0 && has_all_sessions && !self.store.has_unswept_keys();
        (
            Page { from, to, records, sessions, backlog, is_last: false, fencing_number: 0 },
            is_complete,
        )
    }

    pub(crate) fn install(&mut self, page: Page) {
        let write = |(key, value, millis_left): (_, _, Option<u64>)| match value {
            Some(value) => {
                let expiry = millis_left.map_or(Expiry::Never, Expiry::AfterMillis);
                Op::SetExpiring { key, value, condition: Condition::Always, get: false, expiry }
            }
            None => Op::Del { keys: vec![key] },
        };
        self.store.execute_at(self.index, &page.records.into_iter().map(write).collect::<Vec<_>>());
        self.sessions.merge(page.sessions);
    }

    /// Deletes a page of the keys behind `after`. Returns the last of them, if more follow.
    pub(crate) fn delete(
        &mut self,
        slots: &Slots,
        after: Option<&[u8]>,
        page_bytes: u32,
    ) -> Option<Bytes> {
        let (mut room, mut keys, mut last) = (Room::new(page_bytes), Vec::new(), None);
        for (key, _) in self.store.records(slots.clone(), after) {
            if !room.take(key.len()) {
                last = keys.last().cloned();
                break;
            }
            keys.push(Bytes::from(key));
        }
        self.store.execute_at(self.index, &[Op::Del { keys }]);
        last
    }
}

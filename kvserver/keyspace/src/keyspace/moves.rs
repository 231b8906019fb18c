//! The keyspace's part in migrating slots between groups. A cluster with several groups has only database 0.
//!
//! A migration copies the *records* of its slots: keys, chunks of collections, leases and the garbage list. It does not
//! interpret the records, and installing or deleting one record never changes another. So the new group ends up with
//! exactly the records of the old group, in whichever order they are sent. It also means that a large collection can be
//! copied chunk by chunk while clients write to it.
//!
//! While a slot is being received or deleted, a collection may lack chunks, and two keys may point to the same chunks.
//! Such a slot is *foreign*, and only the migration may change its records:
//!
//! - Its garbage is not collected, and its expired leases do not return their elements.
//! - An expired key is not deleted, because the old group may have renamed it or extended its life. The expiry sweep
//!   lists the key in the space [`OVERDUE`], and checks it again once the slot has arrived.
//!
//! A slot also becomes foreign to the old group when that group releases it, which means that it stops serving the
//! slot. So a key expires in only one group. Either it expires in the old group before the release, and its deletion is
//! migrated, or it expires in the new group. The event `expired` is therefore published exactly once.

use std::ops::Range;

use oarlock_storage::StorageError;
use serde::{Deserialize, Serialize};

use super::{Keyspace, Sharding};
use crate::activity::changes::Change;
use crate::bytes::Bytes;
use crate::clock::unix_time_in;
use crate::collection::field_times::FieldTimes;
use crate::collection::garbage::Garbage;
use crate::key::{
    CHUNKS, DATABASES, GARBAGE, Key, KeyRef, Kind, LEASE_GRACE, LEASES, OVERDUE, Record, SLOTS,
    Value, slot_begin, slot_positions,
};
use crate::listing::Listing;

/// The spaces whose records move with their slot, in ascending order.
const MOVING_SPACES: [u8; 4] = [0, GARBAGE, LEASES, CHUNKS];

/// The value of a record on its way to another group. `B` is the type of the bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct MovingValue<B = Bytes> {
    /// The type.
    pub kind: Kind,
    /// The bytes, or one piece of them.
    pub bytes: B,
    /// The remaining time to live, rounded up. It is relative because the two groups have different clocks. An absolute
    /// deadline is sent unchanged.
    pub millis_left: Option<u64>,
}

/// A write that brings a record of the new group up to date, or deletes one of the old group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MovingRecord {
    /// The record's key.
    pub key: Key,
    /// `None` deletes the record.
    pub value: Option<MovingValue>,
    /// Whether the bytes are a continuation, to be appended to the record's current value.
    pub is_continued: bool,
}

impl MovingRecord {
    /// The write that deletes the record of `key`.
    pub fn deletion(key: Key) -> Self {
        Self { key, value: None, is_continued: false }
    }
}

/// The `converted` time, or the `original` if that is an absolute deadline.
fn unless_absolute(original: u64, converted: u64) -> u64 {
    unix_time_in(original).map_or(converted, |_| original)
}

/// Exporting, installing and deleting.
impl Keyspace {
    /// The records of `slots`, in an order that is the same on every replica: first the clients' keys, and then the
    /// internal records. If `after` is given, only the records after that key are returned.
    pub fn moving_records(
        &self,
        slots: Range<u16>,
        after: Option<Key>,
    ) -> impl Iterator<Item = (KeyRef<'_>, MovingValue<&[u8]>)> {
        let first_position = after.as_ref().map_or(0, Key::position);
        let ranges = MOVING_SPACES.map(|space| slot_positions(space, &slots));
        ranges
            .into_iter()
            .flatten()
            .flat_map(move |it| self.tree.iter_range(first_position.max(*it.start())..=*it.end()))
            .skip_while(move |record| Some(record.key) <= after.as_ref().map(Key::borrowed))
            .filter_map(|Record { key, value }| Some((key, self.as_moving(key, value?)?)))
    }

    /// Verifies the checksums of the [`moving_records`](Self::moving_records) from `after` to `through`. If a bound is
    /// `None`, the range extends to the first or the last record of `slots`.
    pub fn verify_moving_records(
        &self,
        slots: &Range<u16>,
        after: Option<&Key>,
        through: Option<&Key>,
    ) -> Result<(), StorageError> {
        let first = after.map_or(0, Key::position);
        let last = through.map_or(u64::MAX, Key::position);
        let mut ranges = MOVING_SPACES.into_iter().filter_map(|space| slot_positions(space, slots));
        ranges.try_for_each(|it| {
            self.tree.verify_range(&(first.max(*it.start())..=last.min(*it.end())))
        })
    }

    /// Verifies the checksums of the spilled values that have been read.
    pub fn verify_spilled(&self) -> Result<(), StorageError> {
        self.tree.spill().map_or(Ok(()), |spill| spill.verify_spilled())
    }

    /// The value of one of the [`moving_records`](Self::moving_records).
    pub fn moving_value(&self, key: &Key) -> Option<MovingValue<&[u8]>> {
        self.as_moving(key.borrowed(), self.tree.get(key)?)
    }

    /// Prepares the first `piece` of a value for sending to another group. A long value is sent in several pieces.
    ///
    /// If the value is a hash with expiring fields, their expiry times are made relative to the current time and
    /// rounded up, as a key's expiry is. The two groups have different clocks.
    pub fn first_moving_piece(&self, kind: Kind, piece: &[u8]) -> Bytes {
        let shifted = FieldTimes::shift(kind, piece, 1 - self.clock.millis().cast_signed());
        shifted.map_or_else(|| piece.into(), Bytes::from)
    }

    /// The form in which a record migrates, or `None` if it stays behind.
    ///
    /// An expired string stays behind for this group to delete, unless its deletion is deferred until the end of the
    /// migration (see `is_expiry_deferred`). An expired collection migrates like a live one, because its key and its
    /// chunks must stay together.
    fn as_moving<'a>(
        &self,
        key: KeyRef<'_>,
        value: Value<&'a [u8]>,
    ) -> Option<MovingValue<&'a [u8]>> {
        let Value { kind, bytes, deadline, .. } = value;
        let stays = match key.space() {
            0 => {
                kind == Kind::String
                    && !self.is_alive(&value)
                    && !self.is_expiry_deferred(key.slot(), kind)
            }
            // The garbage list may still have collections of other databases, from before the store was sharded.
            GARBAGE => Garbage::database_of(key) != 0,
            _ => false,
        };

        // A lease that was nacked has the deadline 0.
        let has_grace = key.space() == LEASES && deadline != Some(0);
        let deadline = if has_grace { deadline.max(self.number_in(LEASE_GRACE)) } else { deadline };
        let now = self.clock.millis();
        let millis_left =
            deadline.map(|it| unless_absolute(it, it.saturating_sub(now).saturating_add(1)));
        (!stays).then_some(MovingValue { kind, bytes, millis_left })
    }

    /// Writes one migrated record, for the entry at `index`. This frees no chunks and publishes no notifications.
    ///
    /// `maxmemory` never refuses the record, because the other group deletes its copy.
    pub fn install(&mut self, index: u64, record: MovingRecord) {
        let MovingRecord { key, value, is_continued } = record;
        if !MOVING_SPACES.contains(&key.space())
            || (value.is_none() && self.moving_value(&key).is_none())
        {
            return;
        }

        let value = value.map(|MovingValue { kind, mut bytes, millis_left }| {
            if is_continued {
                bytes = [self.tree.get(&key).unwrap_or_default().bytes, &bytes].concat().into();
            } else if let Some(shifted) =
                FieldTimes::shift(kind, &bytes, self.clock.millis().cast_signed())
            {
                bytes = shifted.into();
            }
            let now = self.clock.millis();
            let deadline = millis_left.map(|it| unless_absolute(it, now.saturating_add(it)));
            Value::new(kind, bytes, deadline)
        });

        if key.is_of_client() {
            let changed = self.index_to_note(index);
            // Migration does not change a key's value, so clients' caches need no invalidation for this write.
            let notes_changes = std::mem::take(&mut self.activity.changes.is_on);
            self.write_keeping_chunks(&key, value.map(|value| Value { changed, ..value }));
            self.activity.changes.is_on = notes_changes;
        } else if key.space() == LEASES {
            self.write_lease(&key, value);
        } else {
            self.write_internal(&key, value);
        }
    }

    /// The highest number that a collection or a lease has had.
    pub fn last_collection_number(&self) -> u64 {
        self.last_collection_number
    }

    /// Skips the numbers up to `last`, which another group has given to collections and leases.
    pub fn skip_collection_numbers(&mut self, last: u64) {
        self.last_collection_number = self.last_collection_number.max(last);
    }

    /// The first database other than 0 that holds keys, or to which a lease may return.
    pub fn other_database(&self) -> Option<u8> {
        let totals = self.tree.totals();
        (1..DATABASES).find(|db| totals[*db].records > 0 || !self.leases_of(*db).is_empty())
    }

    /// Makes the transactions that `WATCH` keys of `slots` fail. Keys that are watched from now on get numbers (see
    /// `watches`) of at least `first`.
    pub fn reset_watches(&mut self, slots: Range<u16>, first: u64) {
        self.activity.changes.note(Change::SlotsMoved);
        self.watches.reset(slot_begin(0, slots.start)..slot_begin(0, slots.end), first);
    }

    /// The records that were written or swept since the last call. Empty if there is only one
    /// group.
    pub fn take_written_keys(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.written_keys)
    }

    pub(super) fn note_written(&mut self, key: &Key) {
        if self.sharding.is_on && MOVING_SPACES.contains(&key.space()) {
            self.written_keys.push(key.clone().detached());
        }
    }
}

/// Foreign slots.
impl Keyspace {
    /// The slots that this keyspace holds, if there are several groups.
    pub fn sharding(&self) -> &Sharding {
        &self.sharding
    }

    /// Tells the keyspace which slots it holds.
    pub fn set_sharding(&mut self, sharding: Sharding) {
        // Leases that have arrived may be overdue.
        if sharding.foreign_slots != self.sharding.foreign_slots {
            self.first_lease_deadline = 0;
        }
        self.sharding = sharding;
    }

    /// Tells the keyspace the number of its group.
    pub fn set_group(&mut self, group: u64) {
        self.group = group;
    }

    /// Tells the keyspace which slots the group has released, and has not begun to delete.
    pub fn set_released_slots(&mut self, slots: Vec<Range<u16>>) {
        self.released_slots = slots;
    }

    pub(crate) fn is_foreign(&self, slot: u16) -> bool {
        self.foreign_range_of(slot).is_some()
    }

    /// The range of foreign slots that `slot` lies in.
    fn foreign_range_of(&self, slot: u16) -> Option<&Range<u16>> {
        let released =
            self.released_slots.iter().filter(|_| self.level.rules().expires_only_at_owner);
        self.sharding.foreign_slots.iter().chain(released).find(|slots| slots.contains(&slot))
    }

    /// Whether deleting an expired key of this `kind` in `slot` is deferred until the migration is over.
    fn is_expiry_deferred(&self, slot: u16, kind: Kind) -> bool {
        self.is_foreign(slot) && (kind != Kind::String || self.level.rules().expires_only_at_owner)
    }

    /// The first record of one of the store's own spaces that is not in a foreign slot.
    pub(super) fn first_outside_foreign_slots(&self, space: u8) -> Option<Record<'_>> {
        // This count is exact, because `write_internal` turns counting on.
        if self.tree.counted()[space].records == 0 {
            return None;
        }

        let mut slots = 0..SLOTS;
        loop {
            let record = self.tree.iter_range(slot_positions(space, &slots)?).next()?;
            match self.foreign_range_of(record.key.slot()) {
                Some(foreign) => slots.start = foreign.end,
                None => return Some(record),
            }
        }
    }

    /// Adds the expired `key` to the overdue list if its deletion is deferred, and returns whether it is.
    pub(crate) fn postpone_expiry(&mut self, key: &Key) -> bool {
        let is_postponed = self.is_foreign(key.slot())
            && self
                .tree
                .get(key)
                .is_some_and(|value| self.is_expiry_deferred(key.slot(), value.kind));
        if is_postponed {
            self.list_as_overdue(key);
        }
        is_postponed
    }

    /// Lets a sweep look at `key`, and at its fields, once its slot is no longer foreign.
    pub(crate) fn list_as_overdue(&mut self, key: &Key) {
        self.write_internal(&key.in_space(OVERDUE), Some(Value::default()));
    }

    /// Processes up to `limit` keys that expired while their slot was migrating, and were listed in the space
    /// `OVERDUE`. Removes the keys that are still expired, and returns how many keys it processed.
    ///
    /// The caller has already swept the expired keys in the ordinary expiry index.
    pub(super) fn sweep_overdue(&mut self, limit: usize) -> usize {
        let mut swept = 0;
        while swept < limit
            && let Some(record) = self.first_outside_foreign_slots(OVERDUE)
        {
            let listed = record.key.to_key();
            self.write_internal(&listed, None);

            let key = listed.in_space(0);
            self.relist(&key, Listing::default(), self.tree.get(&key).map_or_default(Listing::of));
            if self.tree.get(&key).is_some_and(|value| self.has_passed(value.deadline)) {
                self.remove_expired(&key);
            }
            swept += 1;
        }
        swept
    }

    /// Whether the next sweep has overdue keys to look at.
    pub(super) fn has_overdue_keys(&self) -> bool {
        self.first_outside_foreign_slots(OVERDUE).is_some()
    }
}

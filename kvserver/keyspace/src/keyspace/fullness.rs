//! Decides whether the store is full, and how much its data may still grow.
//!
//! There are two limits: the setting `maxmemory`, and the *disk limit*, which the leader derives from the members'
//! disks. The disk limit leaves space for the log and for compaction, so a full store can still delete data.
//!
//! Above each limit is a *reserve*: extra space of about a fifth of the limit. Queue consumers may use the reserve,
//! because they must write in order to drain the store. The reserve normally begins at the limit. If the limit has been
//! lowered below the size of the data, the reserve begins instead at the smallest size that the store has had since
//! then.

use super::Keyspace;
use crate::key::{DATA_WHEN_FULL, DISK_LIMIT, FULL_SINCE, PIECES, SCRIPTS, SLOTS};
use crate::operation::OpError;
use crate::tree::totals::RECORD_HEAD_BYTES;

/// A full store frees this many chunks of deleted collections before it checks a command against its limits.
const FREED_CHUNKS: usize = 256;

/// A command that begins below `maxmemory` may end this far above it, however small that limit is.
const CROSSING_BYTES_MIN: u64 = 128 << 10;

/// The reserve is a percentage of the limit, or of this size if the limit is lower. That gives a small store a usable
/// reserve.
const BASE_BYTES_MIN: u64 = 1 << 20;

/// The role of a command or transaction, which determines how much of the reserve it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriterRole {
    /// An ordinary writer, which may add no data to a full store. If its command starts below a limit, it may end
    /// slightly above that limit.
    Producer,
    /// Adds elements on a connection that takes none, but comes from the same host as a consumer. It is probably a
    /// worker's child process that retries a job. A producer on that host looks the same, so this role has the smallest
    /// part of the reserve.
    Requeuer,
    /// Has recently taken elements, or has another claim to the reserve that the operator does not control. A producer
    /// can get this role with one unrelated `SREM`, so its part ends below that of `Designated`.
    Consumer,
    /// Writes only keys in `reserve-keys`, or is a user in `reserve-users`.
    Designated,
    /// A consumer that removes elements in this very command or transaction. Part of the reserve is kept for this role,
    /// so that the store can be drained however much other consumers have added.
    Taker,
    /// Adds no new data: it moves or claims elements, renames a key, or sets an expiry.
    Mover,
}

impl WriterRole {
    /// The size up to which this role may grow the data, if the reserve above `maxmemory` begins at `bytes`.
    fn bytes_max_above(self, bytes: u64) -> u64 {
        let per_mille = match self {
            Self::Producer => 20,
            Self::Requeuer => 80,
            Self::Consumer => 150,
            Self::Designated => 170,
            Self::Taker => 200,
            Self::Mover => 220,
        };
        plus_per_mille(bytes, per_mille)
    }

    /// Like `bytes_max_above`, for the disk limit. This reserve is smaller, because compaction needs the rest of the
    /// disk.
    fn disk_bytes_max_above(self, bytes: u64) -> u64 {
        match self {
            Self::Producer | Self::Requeuer | Self::Consumer => self.bytes_max_above(bytes),
            Self::Designated => plus_per_mille(bytes, 155),
            Self::Taker => plus_per_mille(bytes, 160),
            Self::Mover => plus_per_mille(bytes, 170),
        }
    }
}

fn plus_per_mille(bytes: u64, per_mille: u64) -> u64 {
    let extra_bytes = u128::from(bytes.max(BASE_BYTES_MIN)) * u128::from(per_mille) / 1000;
    bytes.saturating_add(extra_bytes as u64)
}

/// Returns the size at which the reserve begins. `limit` is the memory limit, and `bytes` is the size that the store
/// had when it became full.
///
/// The reserve normally begins at the limit itself, even if a write has overshot the limit slightly. If `bytes` is
/// further above the limit than an ordinary write could have taken it, for example because the limit was lowered, the
/// reserve begins at `bytes`.
fn base_of(limit: u64, bytes: u64) -> u64 {
    let crossed_bytes =
        WriterRole::Producer.bytes_max_above(limit).max(limit.saturating_add(CROSSING_BYTES_MIN));
    if bytes > crossed_bytes { bytes } else { limit }
}

/// The sizes that are compared with the limits: `state_bytes` with the disk limit, and `content_bytes` with
/// `maxmemory`.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_field_names, reason = "a name ends with its unit")]
pub(crate) struct Sizes {
    state_bytes: u64,
    content_bytes: u64,
    /// The size of the script cache. It counts towards the disk limit, but its growth is never refused, because the
    /// cache has its own limit.
    scripts_bytes: u64,
}

/// The size limits that apply to the next command or transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fullness {
    /// The error for producers, if the data has exceeded a limit.
    pub(crate) exceeded: Option<OpError>,
    /// Where the reserve above the disk limit begins, if there is that limit.
    state_base: Option<u64>,
    /// The data size at which the reserve above `maxmemory` begins. `None` if `maxmemory` is not set, or if eviction
    /// will free space.
    data_base: Option<u64>,
}

impl Fullness {
    /// How many bytes a producer may add to a store of these `sizes`, and the error that it gets if it adds more.
    pub(crate) fn producer_headroom(self, sizes: Sizes) -> (u64, OpError) {
        let on_disks = self.state_bytes_max(WriterRole::Producer).saturating_sub(sizes.state_bytes);
        let in_memory =
            self.data_bytes_max(WriterRole::Producer).saturating_sub(sizes.content_bytes);
        match self.exceeded {
            Some(error) => (0, error),
            None if on_disks < in_memory => (on_disks, OpError::DisksAreFull),
            None => (in_memory, OpError::OutOfMemory),
        }
    }

    fn state_bytes_max(self, role: WriterRole) -> u64 {
        self.state_base.map_or(u64::MAX, |base| role.disk_bytes_max_above(base))
    }

    fn data_bytes_max(self, role: WriterRole) -> u64 {
        let crossing_bytes = if self.exceeded.is_some() { 0 } else { CROSSING_BYTES_MIN };
        let end = |base: u64| role.bytes_max_above(base).max(base.saturating_add(crossing_bytes));
        self.data_base.map_or(u64::MAX, end)
    }
}

impl Keyspace {
    /// The total size of all records above which the store is full. `None` if the disks are large enough to need no
    /// limit.
    pub fn disk_limit(&self) -> Option<u64> {
        self.number_in(DISK_LIMIT)
    }

    /// Sets the [`disk_limit`](Self::disk_limit).
    pub fn set_disk_limit(&mut self, bytes: Option<u64>) {
        self.set_number_in(DISK_LIMIT, bytes);
    }

    /// The size of all records, which is compared with the disk limit. It is exact only while the tree keeps its totals
    /// up to date (`LsmTree::set_counting`).
    pub fn state_bytes(&self) -> u64 {
        self.tree.counted().record_bytes() - self.tree.counted()[PIECES].bytes
    }

    /// The size of what clients store: keys, values and functions. It is exact only while the tree keeps its totals up
    /// to date (`LsmTree::set_counting`).
    pub(crate) fn content_bytes(&self) -> u64 {
        self.tree.counted().data_bytes() + self.settings.libraries().bytes() as u64
    }

    pub(crate) fn sizes(&self) -> Sizes {
        let scripts = self.tree.counted()[SCRIPTS];
        Sizes {
            state_bytes: self.state_bytes(),
            content_bytes: self.content_bytes(),
            scripts_bytes: scripts.bytes + RECORD_HEAD_BYTES * scripts.records,
        }
    }

    /// Whether the store was full when its latest write began. Unlike [`exceeded_limit`](Self::exceeded_limit), this is
    /// also available to a read.
    pub(crate) fn was_full(&self) -> bool {
        self.number_in(FULL_SINCE).is_some()
    }

    /// Whether the store has either limit.
    pub(crate) fn is_limited(&self) -> bool {
        self.settings.maxmemory() > 0 || self.tree.counted()[DISK_LIMIT].records > 0
    }

    /// The size limits for the next command, or `None` if it may add any amount. If there are limits, this makes the
    /// tree keep exact totals from now on.
    pub(crate) fn fullness(&mut self) -> Option<Fullness> {
        if !self.is_limited() && self.tree.counted()[FULL_SINCE].records == 0 {
            return None;
        }
        let exceeded = self.exceeded_limit_after_freeing();
        let (state_bytes, data_bytes) =
            self.sizes_when_full(exceeded.is_some()).unwrap_or_default();

        // The disk limit changes over time. If it falls, the reserve must not move down with it, because consumers may
        // already have used part of the reserve.
        let state_base = self.disk_limit().map(|limit| limit.max(state_bytes));
        let is_binding =
            |share: &u64| !self.will_make_room(*share) || self.exceeds_maxmemory(*share);
        // The functions have a limit of their own.
        let libraries_bytes = self.settings.libraries().bytes() as u64;
        let share = self.share_of_maxmemory().filter(is_binding);
        let data_base = share.map(|it| base_of(it.saturating_add(libraries_bytes), data_bytes));
        state_base.or(data_base).map(|_| Fullness { exceeded, state_base, data_base })
    }

    /// Checks a command or transaction that has just been executed, and returns an error if it has added more data than
    /// its `role` allows.
    ///
    /// `fullness` and `before` are the limits and sizes from before the command. The command may have replaced a
    /// collection, whose old chunks count as data until they are freed. So garbage is freed before the command is
    /// refused: `FREED_CHUNKS`, plus the `written_chunks` that the command wrote.
    pub(crate) fn refusal(
        &mut self,
        fullness: Fullness,
        role: WriterRole,
        before: Sizes,
        written_chunks: usize,
    ) -> Option<OpError> {
        let mut error = self.growth_error(fullness, role, before);
        if error.is_some() && self.collect_garbage(FREED_CHUNKS + written_chunks) > 0 {
            error = self.growth_error(fullness, role, before);
        }

        // A consumer that crosses a limit is already using the reserve. Record the sizes from before it ran, so that
        // its growth does not raise the start of the reserve.
        let may_have_crossed = error.is_none() && fullness.exceeded.is_none();
        if may_have_crossed && role != WriterRole::Producer && self.exceeded_limit().is_some() {
            self.note_sizes_when_full(Some((before.state_bytes, before.content_bytes)));
        }
        error
    }

    fn growth_error(&self, fullness: Fullness, role: WriterRole, before: Sizes) -> Option<OpError> {
        let after = self.sizes();
        let has_more_content = after.content_bytes > before.content_bytes;
        let has_more_state =
            after.state_bytes - after.scripts_bytes > before.state_bytes - before.scripts_bytes;
        // A unit that grows the records but not the content, for example by setting an expiry, adds no new data.
        let state_role = if has_more_content { role } else { WriterRole::Mover };
        // Overwritten values stay on disk until compaction drops them, and the lost space lowers the disk limit. So
        // when the store is far above that limit, a producer may not even overwrite a value. The remaining disk space
        // is needed for deletions.
        let is_far_above = self
            .disk_limit()
            .is_some_and(|limit| after.state_bytes > WriterRole::Mover.disk_bytes_max_above(limit));

        if role == WriterRole::Producer && fullness.exceeded.is_some() && has_more_content {
            fullness.exceeded
        } else if (has_more_state && after.state_bytes > fullness.state_bytes_max(state_role))
            || (role == WriterRole::Producer
                && is_far_above
                && after.content_bytes >= before.content_bytes)
        {
            Some(OpError::DisksAreFull)
        } else {
            let is_evictable = || {
                let share = self.share_of_maxmemory();
                fullness.exceeded.is_none() && share.is_some_and(|it| self.will_make_room(it))
            };
            let is_beyond = has_more_content
                && after.content_bytes > fullness.data_bytes_max(role)
                && !is_evictable();
            is_beyond.then_some(OpError::OutOfMemory)
        }
    }

    /// Records whether the store `is_full`. If it is, returns the smallest state size and content size since it became
    /// full.
    fn sizes_when_full(&mut self, is_full: bool) -> Option<(u64, u64)> {
        let noted = self.number_in(FULL_SINCE).zip(self.number_in(DATA_WHEN_FULL));
        let sizes = is_full.then(|| {
            let (state_bytes, content_bytes) = noted.unwrap_or((u64::MAX, u64::MAX));
            (state_bytes.min(self.state_bytes()), content_bytes.min(self.content_bytes()))
        });

        // Feature level 3 wrote only `FULL_SINCE`, so that record may exist without `DATA_WHEN_FULL`.
        if sizes != noted || (!is_full && self.number_in(FULL_SINCE).is_some()) {
            self.note_sizes_when_full(sizes);
        }
        sizes
    }

    fn note_sizes_when_full(&mut self, sizes: Option<(u64, u64)>) {
        let (state_bytes, content_bytes) = sizes.unzip();
        self.set_number_in(FULL_SINCE, state_bytes);
        self.set_number_in(DATA_WHEN_FULL, content_bytes);
    }

    /// Like [`exceeded_limit`](Self::exceeded_limit), after a full store has freed some garbage.
    pub(crate) fn exceeded_limit_after_freeing(&mut self) -> Option<OpError> {
        let error = self.exceeded_limit();
        if error.is_none() || !self.has_garbage() {
            return error;
        }
        self.collect_garbage(FREED_CHUNKS);
        self.exceeded_limit()
    }

    /// The error for the limit that the data exceeds, if any. This makes the tree keep exact totals only if there is a
    /// limit, because replaying the log is faster without them.
    pub(crate) fn exceeded_limit(&mut self) -> Option<OpError> {
        if let Some(limit) = self.disk_limit() {
            self.tree.set_counting(true);
            if self.state_bytes() > limit {
                return Some(OpError::DisksAreFull);
            }
        }
        let limit = self.share_of_maxmemory()?;
        self.tree.set_counting(true);
        self.exceeds_maxmemory(limit).then_some(OpError::OutOfMemory)
    }

    fn exceeds_maxmemory(&self, share: u64) -> bool {
        (self.tree.counted().data_bytes() > share && !self.will_make_room(share))
            || self.settings.libraries().exceed(self.settings.maxmemory())
    }

    /// This group's share of `maxmemory`, or `None` if that is not set.
    ///
    /// The limit applies to all groups together, so each group gets a share in proportion to its slots. During a
    /// migration, both the slots that it had before and those that it will have afterwards count.
    pub(crate) fn share_of_maxmemory(&self) -> Option<u64> {
        let limit = self.settings.maxmemory();
        let slots = || self.sharding.slots_held.max(self.settings.slots_in_motion(self.group));
        let slots = if self.sharding.is_on { slots() } else { SLOTS };
        let share = || u128::from(limit) * u128::from(slots) / u128::from(SLOTS);
        (limit > 0).then(|| share().try_into().unwrap_or(u64::MAX))
    }
}

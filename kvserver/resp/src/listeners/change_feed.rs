//! A group's change feed: the events of its recent log entries (written keys and pub/sub messages).
//! Nodes and gateways read the feed to wake blocked clients, deliver messages and invalidate
//! client-side caches.
//!
//! Each replica keeps the feed of the last minute, up to 16 MiB. All replicas produce the same feed, so a reader can
//! continue at another replica from the log index that it has reached. A replica keeps no state for its readers. It
//! only holds a reader's long poll until there are events, or for a gateway, until there are events in its
//! [`Selection`].

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use oarlock_keyspace::{Change, Message};
use oarlock_raft::Index;
use oarlock_rpc::codec::{self, CodecError, Wire};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::interest::Mark;
pub use super::selection::Selection;

/// The longest time that a long poll waits for events. It then gets an empty reply, which shows the reader that the
/// replica is alive.
pub const HOLD: Duration = Duration::from_millis(500);

/// How long the feed retains events. `BYTES_MAX` also limits their size, not counting the latest entry.
pub const FEED_AGE_MAX: Duration = Duration::from_secs(60);
const BYTES_MAX: usize = 16 << 20;

/// An active reader is expected to poll again within this time, even after an outage.
const READERS_RETURN_WITHIN: Duration = Duration::from_secs(10);

/// A batch ends with the entry that takes it past this size.
const BATCH_BYTES: usize = 1 << 20;

/// The approximate memory overhead of one `EntryEvents` or one message.
const OVERHEAD_BYTES: usize = 192;

/// The events of one log entry.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EntryEvents {
    pub index: Index,
    /// The pub/sub messages that the entry published, in order.
    pub messages: Vec<Arc<[Message]>>,
    /// The positions of the written keys on which clients may be blocked. A *position* is a 64-bit
    /// number that is derived from the key, like a hash, so several keys may share one.
    pub(crate) positions: Vec<u64>,
    pub has_flushed: bool,
    /// The changes that concern client-side caches, or `None` if the replica did not record them. They are encoded
    /// separately, with the [`FeedBatch`].
    #[serde(skip)]
    pub(crate) changes: Option<Vec<Change>>,
    /// The version (change count) of the group's settings after this entry. It is encoded separately, with the
    /// [`FeedBatch`].
    #[serde(skip)]
    pub settings_changes: u64,
    #[serde(skip)]
    pub(crate) filter_summary: OnceLock<FilterSummary>,
}

/// A summary of one entry's events, for matching them against the gateways' filters. It is computed once and shared by
/// all polls.
#[derive(Debug)]
pub(crate) struct FilterSummary {
    /// The Bloom filter elements (`Mark`s) for the entry's keys and channels, without duplicates.
    marks: Box<[Mark]>,
    bytes: usize,
}

impl EntryEvents {
    /// Creates the signal that tells a gateway that messages up to the entry `index` were withheld
    /// from it, because its user may not receive them.
    ///
    /// The signal is an empty message list, which no real entry has.
    pub(super) fn withheld_messages(index: Index) -> Self {
        Self { index, messages: vec![Arc::default()], ..Self::default() }
    }

    fn has_any_for(&self, Selection { interest, wants_changes, .. }: &Selection) -> bool {
        self.has_flushed
            || (*wants_changes && !self.changes().is_empty())
            || self.filter_summary().marks.iter().any(|mark| interest.has(*mark))
            || (interest.has_patterns() && self.all_messages().any(|it| interest.has_message(it)))
    }

    fn filter_summary(&self) -> &FilterSummary {
        self.filter_summary.get_or_init(|| {
            let channels = self.all_messages().map(|it| Mark::from_channel(&it.channel));
            let marks: BTreeSet<_> =
                self.positions.iter().copied().map(Mark::from_key).chain(channels).collect();
            FilterSummary { marks: marks.into_iter().collect(), bytes: self.bytes() }
        })
    }

    pub(super) fn all_messages(&self) -> impl Iterator<Item = &Message> {
        self.messages.iter().flat_map(|it| it.iter())
    }

    pub fn changes(&self) -> &[Change] {
        self.changes.as_deref().unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.positions.is_empty()
            && !self.has_flushed
            && self.changes().is_empty()
    }

    fn bytes(&self) -> usize {
        let message_bytes: usize = self.messages.iter().map(|it| bytes_of(it)).sum();
        let change_bytes: usize = self.changes().iter().map(Change::bytes).sum();
        OVERHEAD_BYTES + message_bytes + change_bytes + size_of_val(&*self.positions)
    }
}

/// About how much memory `messages` take.
fn bytes_of(messages: &[Message]) -> usize {
    messages.iter().map(|it| OVERHEAD_BYTES + it.channel.len() + it.payload.len()).sum()
}

/// The length of the longest payload in `messages` if it exceeds `VALUE_BYTES_MAX`, and otherwise 0.
///
/// Only machines with much memory accept such a large message, and one of them may fill a message
/// queue by itself. So the returned length is not counted towards the queue's size limit. Otherwise
/// the next message would overflow the queue, and all subscribers would miss messages.
pub(crate) fn exempt_bytes_of(messages: &[Message]) -> usize {
    let lens = messages.iter().map(|it| it.payload.len());
    lens.filter(|len| *len > oarlock_keyspace::VALUE_BYTES_MAX).max().unwrap_or(0)
}

/// The events of all entries after the index `after`, up to and including `through`.
#[derive(Debug, Serialize, Deserialize)]
pub struct FeedBatch {
    /// The index after which the batch begins. It is above the requested index if the feed does not reach back that
    /// far.
    pub after: Index,
    pub through: Index,
    pub events: Vec<Arc<EntryEvents>>,
    /// Whether the batch was truncated: the replica has applied entries after `through`.
    pub is_cut_short: bool,
    /// The changed keys are complete only for the entries after this index. A reader whose cursor is lower must
    /// invalidate all caches.
    #[serde(skip)]
    pub changes_after: Index,
    /// The version of the group's settings at the last entry in `events`, or 0 if the sender does not report it.
    ///
    /// In a reply to a gateway, the field has another meaning. If the node has withheld messages,
    /// it is the version of the ACL that forbade them. Otherwise it is 0.
    #[serde(skip)]
    pub settings_changes: u64,
}

impl Wire for FeedBatch {
    const IS_LONG: bool = true;
}

/// The encoding of a batch from feature level 3 on. It appends the settings version, `changes_after`, and the changed
/// keys of each entry.
#[derive(Serialize, Deserialize)]
struct WithChanges<B = FeedBatch, C = Vec<Change>>(B, u64, Index, Vec<C>);

impl Wire for WithChanges {
    const IS_LONG: bool = true;
}

impl FeedBatch {
    /// Whether the node has withheld messages that the gateway's user may not receive.
    pub fn withholds_messages(&self) -> bool {
        self.events.last().is_some_and(|events| events.messages.iter().any(|it| it.is_empty()))
    }

    /// A batch without events that advances the reader's cursor to just before the first entry of this one, unless the
    /// cursor is already there.
    pub fn before_first_entry(&self) -> Option<Self> {
        let through = self.events.first()?.index - 1;
        let advance = Self { through, events: Vec::new(), is_cut_short: true, ..*self };
        (through > self.after).then_some(advance)
    }

    /// A shorter batch, for a reader that has no memory for this one. Returns `None` if this one has no events.
    ///
    /// Only the last entry can be much larger than `BATCH_BYTES`, so that entry is left for the next poll. If it is
    /// the only one, the result begins after it, like the batch of a feed that has discarded the entry. The reader then
    /// skips the entry, and tells its listeners that they have missed events.
    pub fn without_last_entry(&self) -> Option<Self> {
        let (last, earlier) = self.events.split_last()?;
        let Some(previous) = earlier.last() else {
            return Some(Self { after: self.through, events: Vec::new(), ..*self });
        };
        Some(Self {
            through: last.index - 1,
            events: earlier.to_vec(),
            is_cut_short: true,
            settings_changes: previous.settings_changes,
            ..*self
        })
    }

    /// Encodes the reply of a replica. The settings version and the changed keys follow the other fields.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let changes: Vec<_> = self.events.iter().map(|events| events.changes()).collect();
        codec::encode_as::<WithChanges>(&WithChanges(
            self,
            self.settings_changes,
            self.changes_after,
            changes,
        ))
    }

    /// Decodes the reply of a replica.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let WithChanges(mut batch, settings_changes, changes_after, changes): WithChanges =
            codec::decode(bytes)?;
        for (events, changes) in batch.events.iter_mut().zip(changes) {
            Arc::get_mut(events).expect("decoded events are not shared").changes = Some(changes);
        }
        Ok(Self { changes_after, settings_changes, ..batch })
    }
}

/// The callback that receives a poll's batch. It must not block, because it may run on the applier. It may also run on
/// the thread that expires polls, or inside [`ChangeFeed::follow`] if the poll gets its reply at once.
pub(crate) type Reader = Box<dyn FnOnce(FeedBatch) + Send>;

/// The change feed of one replica.
#[derive(Default)]
pub struct ChangeFeed {
    /// No other lock is taken under this one, and no reader is called.
    state: Mutex<State>,
    /// Whether `changes_wanted_at` is set. It lets the applier skip the lock.
    wants_changes: AtomicBool,
    /// Whether this replica is the leader. Only the leader reports the commands of scripts to `MONITOR`, so that each
    /// appears once.
    pub is_of_leader: AtomicBool,
}

impl std::fmt::Debug for ChangeFeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChangeFeed").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    /// `events` is complete for the entries after this one, up to `applied`.
    after: Index,
    applied: Index,
    /// The index of the last entry that has no command, such as a new leader's first entry. A poll
    /// whose cursor is below this index gets its reply at once; `pass` explains why.
    passed: Index,
    events: VecDeque<(Instant, Arc<EntryEvents>)>,
    bytes: usize,
    /// See [`exempt_bytes_of`].
    exempt_bytes: usize,
    held: Vec<Poll>,
    /// See [`FeedBatch::changes_after`].
    changes_after: Index,
    /// When a reader last asked for the changed keys, which only client-side caches need.
    changes_wanted_at: Option<Instant>,
    /// No events expire by age before this time.
    kept_until: Option<Instant>,
}

struct Poll {
    after: Index,
    /// The entries up to this index have no events in the `selection`, so the feed need not retain them for this poll.
    skips_to: Index,
    /// The total size of the events that this poll has skipped because they are outside its
    /// selection.
    ///
    /// Above `BATCH_BYTES`, the poll gets a reply although there is nothing to deliver, which
    /// advances the reader's cursor. The reader may have to continue at another replica, and that
    /// replica's feed must still reach back to the cursor.
    skipped_bytes: usize,
    selection: Option<Arc<Selection>>,
    since: Instant,
    reader: Reader,
}

impl Poll {
    /// Whether the poll should get its reply because of `events`. An entry outside the selection is recorded as
    /// skipped.
    fn is_answered_by(&mut self, events: &EntryEvents) -> bool {
        if events.index <= self.skips_to {
            return false;
        }
        if self.selection.as_ref().is_none_or(|it| events.has_any_for(it)) {
            return true;
        }
        self.skips_to = events.index;
        self.skipped_bytes += events.filter_summary().bytes;
        self.skipped_bytes > BATCH_BYTES
    }
}

impl ChangeFeed {
    /// Appends the events of an applied entry, and replies to the polls that were waiting for them.
    pub(crate) fn append(&self, events: EntryEvents) {
        let mut state = self.state.lock();
        state.applied = events.index;
        if events.changes.is_none() {
            state.changes_after = events.index;
        }
        if events.is_empty() {
            return;
        }

        while state.bytes > BYTES_MAX + state.exempt_bytes {
            state.forget_oldest();
        }
        if state.bytes <= BYTES_MAX {
            state.exempt_bytes =
                events.messages.iter().map(|it| exempt_bytes_of(it)).max().unwrap_or(0);
        }
        state.bytes += events.bytes();
        let events = Arc::new(events);
        state.events.push_back((Instant::now(), Arc::clone(&events)));
        drop(state);
        self.answer(|poll| poll.is_answered_by(&events));
    }

    /// Records that the replica has applied an entry without a command, and replies to all polls so that their cursors
    /// move past it.
    ///
    /// Such an entry marks an election or a membership change. Afterwards, a replica may restart
    /// its feed from a snapshot that ends at exactly this entry. A reader whose cursor was still
    /// below the entry would then see a gap, although it has missed no event.
    pub fn pass(&self, index: Index) {
        let mut state = self.state.lock();
        state.applied = state.applied.max(index);
        state.passed = index;
        drop(state);
        self.answer(|poll| poll.after < index);
    }

    /// Makes the replica record changed keys for the next 10 s. Returns whether it has already recorded them for all
    /// entries after the index `after`.
    pub fn ask_for_changes(&self, after: Option<Index>, now: Instant) -> bool {
        let mut state = self.state.lock();
        state.changes_wanted_at = Some(now);
        self.wants_changes.store(true, Ordering::SeqCst);
        Some(state.changes_after) <= after
    }

    pub(crate) fn wants_changes(&self) -> bool {
        self.wants_changes.load(Ordering::SeqCst)
    }

    /// Clears the feed and restarts it after `index`, where a restored snapshot ends.
    pub(crate) fn skip_to(&self, index: Index) {
        let mut state = self.state.lock();
        let held = mem::take(&mut state.held);
        *state = State {
            after: index,
            applied: index,
            held,
            changes_wanted_at: state.changes_wanted_at,
            ..State::default()
        };
        drop(state);
        self.answer(|poll| poll.skips_to < index);
    }

    /// Returns the events after the index `after`. Without an index, the batch only tells where the feed ends.
    pub fn read(&self, after: Option<Index>) -> FeedBatch {
        self.state.lock().batch(after)
    }

    /// The long poll: like [`read`](Self::read), but waits for events in the `selection`, for at most [`HOLD`].
    ///
    /// If an earlier poll from the same gateway connection is still waiting, the new poll replaces
    /// it.
    pub fn follow(&self, after: Option<Index>, selection: Option<Arc<Selection>>, reader: Reader) {
        let mut state = self.state.lock();
        let Some(after) = after.filter(|after| state.after <= *after) else {
            let batch = state.batch(None);
            drop(state);
            return reader(batch);
        };

        let id_of = |selection: &Option<Arc<Selection>>| selection.as_ref().map(|it| it.reader);
        let id = id_of(&selection);
        let earlier = state.held.iter().position(|it| id.is_some() && id_of(&it.selection) == id);
        let replaced = earlier.map(|at| state.held.swap_remove(at));
        let since = replaced.as_ref().map_or_else(Instant::now, |it| it.since);
        let mut poll = Poll { after, skips_to: after, skipped_bytes: 0, selection, since, reader };

        let begin = state.position_after(after);
        let has_events = state.events.range(begin..).any(|(_, events)| poll.is_answered_by(events));
        if has_events || after < state.passed {
            let batch = state.batch_for(&poll);
            drop(state);
            (poll.reader)(batch);
        } else {
            state.held.push(poll);
            drop(state);
        }
        drop(replaced);
    }

    /// Suspends the expiry of old events until the readers have had time to return. They cannot poll while the replica
    /// has no leader or its process is paused.
    pub fn await_readers(&self, now: Instant) {
        self.state.lock().kept_until = Some(now + READERS_RETURN_WITHIN);
    }

    /// Discards expired events, and replies to the long polls that have timed out.
    pub fn expire(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.changes_wanted_at.take_if(|at| *at + READERS_RETURN_WITHIN <= now).is_some() {
            self.wants_changes.store(false, Ordering::SeqCst);
        }
        let awaits_readers = state.kept_until.is_some_and(|until| now < until);
        while !awaits_readers
            && state.events.front().is_some_and(|(time, _)| *time + FEED_AGE_MAX <= now)
        {
            state.forget_oldest();
        }
        drop(state);
        self.answer(|poll| poll.since + HOLD <= now);
    }

    /// Drops the waiting polls, because the replica has stopped.
    pub fn close(&self) {
        let held = mem::take(&mut self.state.lock().held);
        drop(held);
    }

    fn answer(&self, is_due: impl Fn(&mut Poll) -> bool) {
        let mut state = self.state.lock();
        let due: Vec<Poll> = state.held.extract_if(.., is_due).collect();
        let answer = |poll: Poll| (state.batch_for(&poll), poll.reader);
        let answers: Vec<_> = due.into_iter().map(answer).collect();
        drop(state);

        for (batch, reader) in answers {
            reader(batch);
        }
    }
}

impl State {
    /// The position in `events` of the first entry after the index `after`.
    ///
    /// Most readers lack only the newest entries, so those are checked first. A binary search of the whole feed would
    /// miss the CPU cache at each step.
    fn position_after(&self, after: Index) -> usize {
        const NEWEST: usize = 4;

        let is_known = |(_, events): &(Instant, Arc<EntryEvents>)| events.index <= after;
        let lacking = self.events.iter().rev().take(NEWEST).position(is_known);
        lacking.map_or_else(
            || self.events.partition_point(is_known),
            |count| self.events.len() - count,
        )
    }

    fn forget_oldest(&mut self) {
        if let Some((_, events)) = self.events.pop_front() {
            self.bytes -= events.bytes();
            self.after = events.index;
        }
    }

    fn batch_for(&self, poll: &Poll) -> FeedBatch {
        let batch = self.batch(Some(poll.skips_to));
        let is_complete = batch.after == poll.skips_to;
        FeedBatch { after: if is_complete { poll.after } else { batch.after }, ..batch }
    }

    fn batch(&self, after: Option<Index>) -> FeedBatch {
        let after = after.filter(|after| *after >= self.after).unwrap_or(self.applied);
        let mut batch = FeedBatch {
            after,
            through: self.applied,
            events: Vec::new(),
            is_cut_short: false,
            changes_after: self.changes_after,
            settings_changes: 0,
        };

        let begin = self.position_after(after);
        let mut bytes = 0;
        for (_, events) in self.events.range(begin..) {
            if bytes > BATCH_BYTES {
                batch.through = events.index - 1;
                batch.is_cut_short = true;
                break;
            }
            bytes += events.bytes();
            batch.events.push(Arc::clone(events));
            batch.settings_changes = events.settings_changes;
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use super::*;
    use crate::listeners::interest::Interest;

    fn written(index: Index, positions: usize) -> EntryEvents {
        EntryEvents { index, positions: vec![7; positions], ..EntryEvents::default() }
    }

    fn follow(change_feed: &ChangeFeed, after: Index) -> Receiver<FeedBatch> {
        let (sender, receiver) = channel();
        change_feed.follow(Some(after), None, Box::new(move |batch| _ = sender.send(batch)));
        receiver
    }

    fn span(batch: &FeedBatch) -> (Index, Vec<Index>, Index) {
        (batch.after, batch.events.iter().map(|events| events.index).collect(), batch.through)
    }

    #[virtual_time::test]
    fn a_long_poll_waits_until_there_are_newer_events_or_it_times_out() {
        let change_feed = ChangeFeed::default();
        let level_reader = follow(&change_feed, 0);
        let reader_ahead = follow(&change_feed, 5);
        change_feed.append(written(1, 0));
        assert!(level_reader.try_recv().is_err());

        change_feed.append(written(2, 1));
        assert_eq!(span(&level_reader.try_recv().unwrap()), (0, vec![2], 2));
        assert!(reader_ahead.try_recv().is_err());

        change_feed.expire(Instant::now() + HOLD);
        assert_eq!(span(&reader_ahead.try_recv().unwrap()), (5, vec![], 2));
    }

    #[virtual_time::test]
    fn an_entry_without_a_command_advances_the_cursor_of_every_reader_at_once() {
        let change_feed = ChangeFeed::default();
        let early = follow(&change_feed, 0);
        change_feed.pass(1);
        assert_eq!(span(&early.try_recv().unwrap()), (0, vec![], 1));

        change_feed.append(written(3, 0));
        change_feed.pass(2);
        assert_eq!(span(&follow(&change_feed, 1).try_recv().unwrap()), (1, vec![], 3));
        assert!(follow(&change_feed, 2).try_recv().is_err());
    }

    #[virtual_time::test]
    fn a_gateways_poll_waits_for_events_in_its_filter_and_sees_no_gap() {
        let registry = crate::listeners::interest::InterestRegistry::default();
        registry.start(|| {});
        registry.add_keys([8].into_iter());
        let change_feed = ChangeFeed::default();
        let ask = || {
            let selection =
                Selection { reader: 1, interest: registry.get().0, wants_changes: false };
            let (sender, receiver) = channel();
            change_feed.follow(
                Some(0),
                Some(selection.into()),
                Box::new(move |it| _ = sender.send(it)),
            );
            receiver
        };

        change_feed.append(written(1, 1));
        let [replaced, held] = [ask(), ask()];
        assert!(replaced.recv().is_err());
        (2..=40).for_each(|index| change_feed.append(written(index, 1)));
        assert!(held.try_recv().is_err());

        change_feed.append(EntryEvents { positions: vec![8], ..written(41, 0) });
        assert_eq!(span(&held.try_recv().unwrap()), (0, vec![41], 41));
    }

    fn selection_of_nothing() -> Arc<Selection> {
        Arc::new(Selection { reader: 1, interest: Interest::default(), wants_changes: false })
    }

    #[virtual_time::test]
    fn a_gateways_cursor_advances_past_filtered_events_before_they_are_discarded() {
        let change_feed = ChangeFeed::default();
        let (sender, held) = channel();
        change_feed.follow(
            Some(0),
            Some(selection_of_nothing()),
            Box::new(move |it| _ = sender.send(it)),
        );
        change_feed.append(written(1, BATCH_BYTES / 8));
        assert_eq!(span(&held.try_recv().unwrap()), (0, vec![], 1));
    }

    #[virtual_time::test]
    fn old_events_are_retained_after_an_outage_until_readers_can_return() {
        let change_feed = ChangeFeed::default();
        change_feed.append(written(1, 1));
        let end = Instant::now() + 2 * FEED_AGE_MAX;
        change_feed.await_readers(end);
        change_feed.expire(end);
        assert_eq!(span(&change_feed.read(Some(0))), (0, vec![1], 1));

        change_feed.expire(end + READERS_RETURN_WITHIN);
        assert_eq!(span(&change_feed.read(Some(0))), (1, vec![], 1));
    }

    #[virtual_time::test]
    fn a_reader_sees_a_gap_after_events_expire_or_a_snapshot_is_restored() {
        let change_feed = ChangeFeed::default();
        change_feed.append(written(3, 1));
        change_feed.expire(Instant::now() + FEED_AGE_MAX);
        change_feed.append(written(4, 1));
        assert_eq!(span(&change_feed.read(Some(3))), (3, vec![4], 4));
        assert_eq!(span(&change_feed.read(Some(2))), (4, vec![], 4));

        let reader = follow(&change_feed, 4);
        change_feed.skip_to(9);
        assert_eq!(span(&reader.try_recv().unwrap()), (9, vec![], 9));
    }

    #[virtual_time::test]
    fn one_message_above_the_feeds_size_limit_causes_no_gap() {
        let payload = vec![0; BYTES_MAX + 1].into();
        let long: Arc<[_]> = [Message::new("c".into(), payload)].into();
        let change_feed = ChangeFeed::default();
        for index in [1, 3] {
            change_feed
                .append(EntryEvents { messages: vec![Arc::clone(&long)], ..written(index, 0) });
            change_feed.append(written(index + 1, 1));
            assert_eq!(change_feed.read(Some(0)).after == 0, index == 1);
        }
    }

    #[virtual_time::test]
    fn a_batch_carries_the_settings_version() {
        let change_feed = ChangeFeed::default();
        change_feed.append(EntryEvents { settings_changes: 5, ..written(1, 0) });
        change_feed.append(EntryEvents { settings_changes: 6, ..written(2, 1) });

        let batch = FeedBatch::decode(&change_feed.read(Some(0)).encode().unwrap()).unwrap();
        assert_eq!(span(&batch), (0, vec![2], 2));
        assert_eq!(batch.settings_changes, 6);
    }

    #[virtual_time::test]
    fn changed_keys_are_recorded_on_demand_and_a_reader_learns_which_entries_lack_them() {
        let change_feed = ChangeFeed::default();
        let now = Instant::now();
        change_feed.append(written(1, 0));
        assert!(!change_feed.ask_for_changes(Some(0), now) && change_feed.wants_changes());
        change_feed
            .append(EntryEvents { changes: Some(vec![Change::Everything]), ..written(2, 0) });

        let batch = FeedBatch::decode(&change_feed.read(Some(0)).encode().unwrap()).unwrap();
        assert_eq!(batch.changes_after, 1);
        assert_eq!(batch.events[0].changes().len(), 1);

        change_feed.expire(now + READERS_RETURN_WITHIN);
        assert!(!change_feed.wants_changes());
    }

    #[virtual_time::test]
    fn many_events_are_split_into_batches_and_use_bounded_memory() {
        let change_feed = ChangeFeed::default();
        (1..=40).for_each(|index| change_feed.append(written(index, BATCH_BYTES / 8)));
        assert_ne!(change_feed.read(Some(20)).after, 20);

        let batch = change_feed.read(Some(30));
        assert_eq!(span(&batch), (30, vec![31], 31));
        assert!(batch.is_cut_short && !change_feed.read(Some(39)).is_cut_short);
    }
}

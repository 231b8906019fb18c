//! A leader's record of one follower (`nextIndex` and `matchIndex` of Figure 2), and the decision
//! of what to send to that follower and when.
//!
//! The leader replicates to each follower in one of three modes ([`ReplicationMode`]):
//!
//! | mode | entered when | the leader sends |
//! |---|---|---|
//! | `Probe` | the leader is elected or the member is added; entries are lost or rejected; a snapshot transfer ends | one small message to find where the logs match, and the next after the reply or a heartbeat interval |
//! | `Replicate` | the follower accepts a probe | new entries, without waiting for replies (pipelining) |
//! | `Snapshot` | the follower needs entries that the leader has compacted | one chunk of the snapshot at a time |
//!
//! Pipelining is limited by a window of unacknowledged messages and bytes (`Options::in_flight_max`
//! and `Options::in_flight_bytes_max`; by default 1,024 messages and 8 MiB). While the window is
//! full, the follower gets only messages without entries.
//!
//! Only `match_index` and `round_acked` affect safety. A wrong value in any other field costs time
//! or bandwidth, because the follower checks every message against its own log.

use std::time::{Duration, Instant};

use super::snapshot_transfer::SnapshotTransfer;
use crate::mistake;
use crate::rules::due::Due;
use crate::types::{Entry, EntryId, Index, PeerId, Snapshot};

/// A snapshot transfer starts over with the newest snapshot if it has been stuck for this long, because the follower
/// does not reply or has no disk space for the next chunk. The leader can then release the files of the older snapshot.
const TRANSFER_RESUMABLE_FOR: Duration = Duration::from_secs(10);

/// With a non-blocking persister, the leader delays entries for at most this long to batch them.
const INSTANT_HOLD_MAX: Duration = Duration::from_millis(2);
/// That delay ends early once more than this many entries are waiting.
const INSTANT_HELD_MAX: Index = 200;

/// How the leader replicates to a follower.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "simulation", derive(Hash))]
pub(crate) enum ReplicationMode {
    /// The follower may be down, or the point where the logs match is unknown. The leader sends one
    /// message per heartbeat interval until the follower accepts one.
    Probe,
    /// The logs match. The leader pipelines messages without waiting for replies.
    Replicate,
    /// The follower needs compacted entries. The leader sends a snapshot, chunk by chunk.
    Snapshot(SnapshotTransfer),
}

/// A copy of the leader's state and options, taken when a thread asks what to send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderView {
    pub(crate) now: Instant,
    /// The entry before the oldest one that the leader can send.
    pub(crate) base: EntryId,
    pub(crate) last_index: Index,
    /// The last entry that the log writer has taken.
    pub(crate) taken_index: Index,
    /// Whether group commit is waiting for more commands before it writes the later entries.
    pub(crate) is_batching: bool,
    /// Until when entries that the log writer has not taken may be held back from followers.
    pub(crate) held_until: Option<Instant>,
    /// Whether the persister is non-blocking. There is then no sync during which entries would
    /// accumulate into a batch.
    pub(crate) is_instant: bool,
    pub(crate) applied_index: Index,
    pub(crate) commit_index: Index,
    /// The latest round of read confirmations.
    pub(crate) read_round: u64,
    /// No message is sent only to confirm reads before this moment.
    pub(crate) round_after: Instant,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) commit_news_delay: Duration,
    /// A message that is not answered for this long counts as lost.
    pub(crate) reply_timeout: Duration,
    pub(crate) in_flight_max: usize,
    pub(crate) in_flight_bytes_max: usize,
    /// A follower whose disk is full is sent entries only if its `next_index` is at least this.
    pub(crate) sent_without_room: Index,
}

/// The kind of message that is due for a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextMessage {
    /// An `AppendEntries` with the next entries; a `probe` carries fewer bytes.
    Append { probe: bool },
    /// An `AppendEntries` without entries, whose preceding entry is at `prev_index`. If `prev_index` is the last index
    /// that was sent, the reply shows whether the entries in flight have arrived. The follower sends that reply without
    /// waiting for its disk.
    Heartbeat { prev_index: Index },
    /// The next chunk of the snapshot.
    Chunk,
    /// The current snapshot, from its beginning.
    BeginSnapshot,
}

/// The leader's record of an `AppendEntries`, kept to interpret the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SentAppend {
    /// The time just before the message was sent.
    pub(crate) at: Instant,
    /// The follower's [`Progress::epoch`] at that time.
    pub(crate) epoch: u64,
    /// The leader's latest read round when the message was sent. A reply to the message confirms the leadership for the
    /// reads of that round (`rules/reads.rs`).
    pub(crate) round: u64,
    pub(crate) prev: EntryId,
    pub(crate) last_index: Index,
    pub(crate) with_entries: bool,
    /// The payload bytes of the entries.
    pub(crate) bytes: usize,
}

/// One follower, as its leader sees it.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "simulation", derive(Hash))]
pub(crate) struct Progress {
    /// The highest index up to which the follower has confirmed that its log matches the leader's
    /// and is on its disk. The commit index is computed from these values, so this one must never
    /// be too high.
    ///
    /// It therefore starts at 0 in every term, and only a reply to a request of that term raises
    /// it. It is taken from the reply, and not from `next_index` or the leader's last index,
    /// because those may have advanced since the request was sent. Replies can arrive out of order,
    /// so a lower value in a reply is ignored.
    ///
    /// Only [`reset`](Self::reset) lowers it, when the follower may have lost its data.
    pub(crate) match_index: Index,
    /// The index of the next entry to send. It is an optimistic guess, and always greater than
    /// `match_index`.
    ///
    /// In `Replicate` mode it advances when entries are sent, and not when they are acknowledged;
    /// otherwise each message would repeat all entries in flight. The entries between `match_index`
    /// and `next_index` may thus be on the network, waiting for the follower's disk, or lost. After
    /// a loss it returns to `match_index + 1`, and after a conflict to the index that the
    /// follower's hint suggests.
    ///
    /// In `Probe` mode, sending does not advance it.
    pub(crate) next_index: Index,
    pub(crate) mode: ReplicationMode,
    /// A counter that identifies which messages the leader still tracks as in flight. Each message records the epoch in
    /// which it was sent. The epoch increases whenever the leader stops tracking the messages in flight, for example on
    /// a change of `mode`.
    ///
    /// The epoch is needed because, when a pipelined message is lost, the follower rejects every later message. Only
    /// the first rejection may restart probing; each of the others would undo the progress made since then. So a
    /// rejection or a loss from an earlier epoch changes neither the count of messages in flight nor the mode. A
    /// successful reply from an earlier epoch still raises `match_index`.
    ///
    /// The exception is a learner's rejection at or below `match_index`. The learner may have lost
    /// its data, so the leader calls [`reset`](Self::reset) whatever the epoch.
    epoch: u64,
    /// The number of unanswered messages with entries in this epoch.
    in_flight: usize,
    /// Their payload bytes.
    in_flight_bytes: usize,
    /// Since when entries have been in flight without any sign of their arrival.
    unanswered_since: Option<Instant>,
    /// When the last message without entries was sent.
    last_heartbeat: Instant,
    /// The number of consecutive failed calls.
    losses: u32,
    /// Only heartbeats are sent before this moment.
    send_after: Instant,
    /// The number of probes with entries that are in flight.
    probes: usize,
    last_sent: Instant,
    /// When the follower last replied; initially, when this record was created.
    pub(crate) last_contact: Instant,
    /// Whether the follower has replied to this leader at all.
    pub(crate) has_answered: bool,
    /// The greatest `leader_commit` sent.
    commit_sent: Index,
    /// No message is sent only to announce a new commit index before this moment.
    announce_commit_after: Instant,
    /// The latest round of read confirmations sent to the follower.
    round_sent: u64,
    /// The latest read round (`rules/reads.rs`) in which the follower has confirmed this peer's leadership. The
    /// follower confirms a round by replying, in this term, to a message that was sent in that round. A reply that
    /// rejects the entries counts too, since it also shows that the follower had not moved to a later term.
    pub(crate) round_acked: u64,
    /// Whether the follower's disk has room, according to its last reply.
    pub(crate) room: Option<bool>,
}

impl Progress {
    /// The record for a follower about which nothing is known. `next_index` assumes that the
    /// follower is caught up, and an immediate probe tests that assumption.
    pub(crate) fn new(next_index: Index, now: Instant) -> Self {
        Self {
            match_index: 0,
            next_index,
            mode: ReplicationMode::Probe,
            epoch: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            unanswered_since: None,
            last_heartbeat: now,
            losses: 0,
            send_after: now,
            probes: 0,
            last_sent: now,
            last_contact: now,
            has_answered: false,
            commit_sent: 0,
            announce_commit_after: now,
            round_sent: 0,
            round_acked: 0,
            room: None,
        }
    }

    /// Whether entries are withheld because the follower's disk has no room.
    pub(crate) fn is_held_back(&self, view: &LeaderView) -> bool {
        self.room == Some(false) && self.next_index < view.sent_without_room
    }

    /// The leader's best estimate of the index after which the follower still needs entries.
    pub(crate) fn needs_entries_after(&self) -> Index {
        match &self.mode {
            ReplicationMode::Snapshot(transfer) => transfer.snapshot.meta.last_included.index,
            _ if self.match_index == 0 => self.next_index - 1,
            _ => self.match_index,
        }
    }

    /// Whether the limit of unanswered messages or bytes is reached.
    pub(crate) fn is_window_full(&self, view: &LeaderView) -> bool {
        self.in_flight >= view.in_flight_max || self.in_flight_bytes >= view.in_flight_bytes_max
    }

    /// What to send now, or when to ask again.
    pub(crate) fn next_message(&mut self, view: &LeaderView) -> Due<NextMessage> {
        if self.unanswered_since.is_some_and(|since| view.now >= since + view.reply_timeout) {
            self.probe_from(self.match_index + 1, view.now);
        }

        if self.next_index <= view.base.index {
            return self.next_when_snapshot_is_needed(view);
        }

        match self.mode {
            // The last probe's entries may still be in flight. On a slow link, sending them again
            // would only add to the delay.
            ReplicationMode::Probe if view.now >= self.send_after && self.probes > 0 => {
                Due::Now(NextMessage::Heartbeat { prev_index: self.next_index - 1 })
            }
            ReplicationMode::Probe if view.now >= self.send_after => {
                Due::Now(NextMessage::Append { probe: true })
            }
            ReplicationMode::Probe => Due::At(self.send_after),
            ReplicationMode::Replicate => self.next_when_replicating(view),
            ReplicationMode::Snapshot(_) => {
                // The log holds the follower's next entry after all, so it needs no snapshot.
                self.probe_from(self.next_index, view.now);
                Due::Now(NextMessage::Append { probe: true })
            }
        }
    }

    /// Until when the next entries are delayed, so that later ones can share their message.
    ///
    /// Entries that the log writer has not taken yet are delayed while group commit waits for more commands, or while
    /// this follower has unacknowledged messages. The delay has a deadline, so that a slow disk at the leader does not
    /// keep the entries from the followers.
    ///
    /// A non-blocking persister writes entries at once, so no batch accumulates during a sync. In that case, entries
    /// are delayed while this follower has unacknowledged messages, or while the applier is returning results. The
    /// callers that get those results are likely to submit their next commands right away.
    fn batching_until(&self, view: &LeaderView) -> Option<Instant> {
        if view.is_instant && self.next_index <= view.taken_index {
            let is_busy = self.in_flight > 0 || view.applied_index < view.commit_index;
            let waits = is_busy && view.last_index < self.next_index + INSTANT_HELD_MAX;
            return Some(self.last_sent + INSTANT_HOLD_MAX)
                .filter(|&until| waits && view.now < until);
        }
        let waits = self.next_index > view.taken_index && (view.is_batching || self.in_flight > 0);
        view.held_until.filter(|&until| waits && view.now < until)
    }

    /// Whether the follower needs a message before the next heartbeat.
    pub(crate) fn has_unsent_updates(&self, view: &LeaderView) -> bool {
        let pending = self.next_index <= view.last_index;
        let held = pending && self.batching_until(view).is_some();
        let entries = pending && !held && !self.is_window_full(view) && !self.is_held_back(view);
        let commit = self.has_unsent_commit(view) && self.in_flight == 0 && !held;
        let round = self.wants_round(view) && view.now >= view.round_after;
        entries || commit || round || !matches!(self.mode, ReplicationMode::Replicate)
    }

    /// Whether a message can go out at once to a responsive follower whose log matches.
    pub(crate) fn is_ready(&self, view: &LeaderView) -> bool {
        matches!(self.mode, ReplicationMode::Replicate)
            && self.next_index > view.base.index
            && view.now >= self.send_after
            && self.unanswered_since.is_none_or(|since| view.now < since + view.reply_timeout)
            && self.has_unsent_updates(view)
    }

    /// Whether a message should be sent to confirm the latest read round. That is the case if the follower has not been
    /// sent that round yet, and has replied to the last round that it was sent.
    fn wants_round(&self, view: &LeaderView) -> bool {
        self.round_sent < view.read_round && self.round_sent == self.round_acked
    }

    /// Whether the new commit index needs a message of its own. It normally travels with the next
    /// entries, and is sent alone only if no entries have followed for a while.
    pub(crate) fn has_unsent_commit(&self, view: &LeaderView) -> bool {
        self.commit_sent < view.commit_index && view.now >= self.announce_commit_after
    }

    /// Allows a new commit index to be sent at once, without waiting for entries to carry it.
    pub(crate) fn end_commit_update_delay(&mut self, now: Instant) {
        self.announce_commit_after = self.announce_commit_after.min(now);
    }

    fn next_when_replicating(&self, view: &LeaderView) -> Due<NextMessage> {
        // If replies are overdue, the follower may just be waiting for its disk, and resending the entries would slow
        // that disk further. So send a heartbeat instead, whose reply shows whether the entries have arrived.
        let inquire_at = self
            .unanswered_since
            .map(|since| since.max(self.last_heartbeat) + view.heartbeat_interval);
        if inquire_at.is_some_and(|inquire_at| view.now >= inquire_at) {
            return Due::Now(NextMessage::Heartbeat { prev_index: self.next_index - 1 });
        }

        let is_message_due = self.has_unsent_updates(view);
        let heartbeat_at = self.last_sent + view.heartbeat_interval;
        if (is_message_due && view.now >= self.send_after) || view.now >= heartbeat_at {
            return Due::Now(NextMessage::Append { probe: false });
        }

        // Nothing is due now: sleep until the earliest of all deadlines.
        let lost_at = self.unanswered_since.map(|since| since + view.reply_timeout);
        let retry_at = is_message_due.then_some(self.send_after);
        let batch_at = self.batching_until(view).filter(|_| self.next_index <= view.last_index);

        // Wake at `announce_commit_after`, because the entries in flight may be committed by then, and the new commit
        // index must be sent. If they are committed later, that commit wakes the thread.
        let update_at = Some(self.announce_commit_after)
            .filter(|&update_at| view.now < update_at && self.commit_sent + 1 < self.next_index);
        let round_at = Some(view.round_after)
            .filter(|&round_at| view.now < round_at && self.wants_round(view));
        let earliest =
            [inquire_at, lost_at, retry_at, batch_at, update_at, round_at].into_iter().flatten();
        Due::At(earliest.fold(heartbeat_at, Instant::min))
    }

    /// Records that an `AppendEntries` is sent with `entries`, which follow `prev`.
    pub(crate) fn on_send(
        &mut self,
        prev: EntryId,
        entries: &[Entry],
        view: &LeaderView,
    ) -> SentAppend {
        let with_entries = !entries.is_empty();
        let last_index = prev.index + entries.len() as Index;
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.last_sent = view.now;
        self.commit_sent = view.commit_index;
        self.round_sent = view.read_round;
        if !with_entries {
            self.last_heartbeat = view.now;
        }

        match self.mode {
            ReplicationMode::Probe => {
                self.send_after = view.now + view.heartbeat_interval;
                self.probes += usize::from(with_entries);
            }
            ReplicationMode::Replicate if with_entries => {
                self.announce_commit_after = view.now + view.commit_news_delay;
                if !mistake!(SendsAllAgain) {
                    self.next_index = last_index + 1;
                }
                self.in_flight += 1;
                self.in_flight_bytes += bytes;
                self.unanswered_since.get_or_insert(view.now);
            }
            ReplicationMode::Replicate | ReplicationMode::Snapshot(_) => {}
        }

        let epoch = self.epoch;
        let round = view.read_round;
        SentAppend { at: view.now, epoch, round, prev, last_index, with_entries, bytes }
    }

    /// Handles a reply that the follower's log matches up to `index`.
    pub(crate) fn on_match(&mut self, sent: &SentAppend, index: Index, now: Instant) {
        self.answered(sent, now);
        if !sent.with_entries && sent.epoch == self.epoch {
            // The reply to a heartbeat shows that everything sent before it has arrived.
            self.unanswered_since = self.unanswered_since.map(|since| since.max(sent.at));
        }

        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        if matches!(self.mode, ReplicationMode::Probe) && sent.epoch == self.epoch {
            self.mode = ReplicationMode::Replicate;
            self.send_after = now;
            // The follower's log holds the entries, though perhaps not on disk yet.
            self.next_index = self.next_index.max(sent.last_index + 1);
            self.forget_in_flight();
        }
    }

    /// Handles a reply that the follower lacks `sent.prev`. The next probe starts at `next_index`.
    pub(crate) fn on_conflict(&mut self, sent: &SentAppend, next_index: Index, now: Instant) {
        self.answered(sent, now);
        let stale = sent.epoch != self.epoch || sent.prev.index <= self.match_index;
        if !stale && !matches!(self.mode, ReplicationMode::Snapshot(_)) {
            self.probe_from(next_index, now);
        }
    }

    /// Handles a reply that the follower is too far behind in applying its log to accept entries.
    /// The leader probes again after `pause`.
    pub(crate) fn on_backlog(&mut self, sent: &SentAppend, pause: Duration, now: Instant) {
        self.answered(sent, now);
        if sent.epoch == self.epoch && !matches!(self.mode, ReplicationMode::Snapshot(_)) {
            self.probe_from(sent.prev.index + 1, now);
            self.send_after = now + pause;
        }
    }

    /// Forgets what the follower has acknowledged, and probes from `next_index`.
    pub(crate) fn reset(&mut self, next_index: Index, now: Instant) {
        self.match_index = 0;
        self.probe_from(next_index, now);
    }

    /// Handles an `AppendEntries` that got no reply.
    pub(crate) fn on_lost(&mut self, sent: &SentAppend, retry_after: Duration, view: &LeaderView) {
        if sent.epoch != self.epoch {
            return;
        }

        self.losses = self.losses.saturating_add(1);
        // One loss may be chance; several in a row mean that the follower is gone.
        let pause = if self.losses == 1 { retry_after } else { view.heartbeat_interval };
        self.round_sent = self.round_acked;

        // `probes` counts only probes with entries, so a lost heartbeat must not decrement it. Heartbeats can pile up
        // behind a long queue, and then fail one by one.
        self.probes = self.probes.saturating_sub(usize::from(sent.with_entries));
        if matches!(self.mode, ReplicationMode::Replicate) && sent.with_entries {
            self.probe_from(self.match_index + 1, view.now);
        }
        self.send_after = view.now + pause;
    }

    /// Records that the follower's node is receiving a large message, behind which later messages
    /// are queued.
    ///
    /// The follower then counts as responsive, and the entries that it was sent count as still in flight, since
    /// resending them would only add to the congestion.
    ///
    /// The report is ignored if the last call to the follower failed. The node may be up and receiving data for other
    /// Raft groups while this follower is not running, so only a reply from the follower counts then.
    pub(crate) fn on_transfer(&mut self, now: Instant) {
        if self.losses == 0 {
            self.last_contact = now;
            self.unanswered_since = self.unanswered_since.map(|_| now);
        }
    }

    /// Switches to `Probe` mode at `next_index`, but not below `match_index + 1`, and forgets the
    /// messages in flight.
    pub(crate) fn probe_from(&mut self, next_index: Index, now: Instant) {
        self.mode = ReplicationMode::Probe;
        self.next_index = next_index.max(self.match_index + 1);
        self.send_after = now;
        self.forget_in_flight();
    }

    fn forget_in_flight(&mut self) {
        self.epoch += 1;
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.unanswered_since = None;
        self.probes = 0;
    }

    fn answered(&mut self, sent: &SentAppend, now: Instant) {
        self.last_contact = now;
        self.has_answered = true;
        self.losses = 0;
        self.round_acked = self.round_acked.max(sent.round);
        self.round_sent = self.round_sent.max(self.round_acked);
        if sent.epoch == self.epoch
            && sent.with_entries
            && matches!(self.mode, ReplicationMode::Replicate)
        {
            self.in_flight = self.in_flight.saturating_sub(1);
            self.in_flight_bytes = self.in_flight_bytes.saturating_sub(sent.bytes);
            self.unanswered_since = (self.in_flight > 0).then_some(now);
        }
    }

    fn next_when_snapshot_is_needed(&mut self, view: &LeaderView) -> Due<NextMessage> {
        let heartbeat_at = self.last_sent + view.heartbeat_interval;
        if view.now >= heartbeat_at {
            return Due::Now(NextMessage::Heartbeat { prev_index: view.base.index });
        }

        let (next_message, ready_at) = match &self.mode {
            ReplicationMode::Snapshot(transfer) => {
                // A chunk is large, so it gets twice the timeout of other messages.
                let lost_at = transfer
                    .sent_at
                    .map(|sent| sent + view.reply_timeout * 2 * transfer.timeout_factor);
                let stuck_since = transfer.first_sent_at.filter(|_| self.room == Some(false));
                let is_resumable =
                    view.now < stuck_since.unwrap_or(self.last_contact) + TRANSFER_RESUMABLE_FOR;
                let next_message =
                    if is_resumable { NextMessage::Chunk } else { NextMessage::BeginSnapshot };
                (next_message, lost_at.unwrap_or(self.send_after))
            }
            ReplicationMode::Probe | ReplicationMode::Replicate => {
                (NextMessage::BeginSnapshot, self.send_after)
            }
        };
        if view.now >= ready_at {
            Due::Now(next_message)
        } else {
            Due::At(ready_at.min(heartbeat_at))
        }
    }

    /// Handles the reply to a snapshot chunk. `wants` is the next offset, or `None` if the follower
    /// needs no more.
    pub(crate) fn on_chunk_reply(
        &mut self,
        last_included: Index,
        wants: Option<u64>,
        now: Instant,
    ) {
        self.last_contact = now;
        self.has_answered = true;
        self.losses = 0;
        if wants.is_none() {
            self.match_index = self.match_index.max(last_included);
            self.probe_from(self.next_index.max(self.match_index + 1), now);
        } else if let (ReplicationMode::Snapshot(transfer), Some(offset)) = (&mut self.mode, wants)
            && transfer.snapshot.meta.last_included.index == last_included
        {
            let offset = offset.min(transfer.snapshot.len() as u64);
            // If the follower asks for the same offset again, it is replying to a duplicate of the previous chunk. The
            // chunk that it wants is already in flight, so nothing is sent.
            if offset != transfer.offset {
                transfer.offset = offset;
                transfer.first_sent_at = None;
                transfer.sent_at = None;
                self.send_after = now;
            }
        }
    }

    /// Handles a snapshot chunk that got no reply.
    pub(crate) fn on_chunk_lost(&mut self, last_included: Index, now: Instant, pause: Duration) {
        if let ReplicationMode::Snapshot(transfer) = &mut self.mode
            && transfer.snapshot.meta.last_included.index == last_included
        {
            transfer.sent_at = None;
            self.send_after = now + pause;
        }
    }

    /// Begins to send `snapshot`.
    pub(crate) fn begin_transfer(&mut self, snapshot: Snapshot) {
        self.mode = ReplicationMode::Snapshot(SnapshotTransfer {
            snapshot,
            offset: 0,
            sent_at: None,
            first_sent_at: None,
            timeout_factor: 1,
        });
        self.forget_in_flight();
    }

    pub(crate) fn check_invariants(&self, peer: PeerId, last_index: Index) {
        let matched = self.match_index;
        let next = self.next_index;
        assert!(matched < next, "4: S{peer} match_index {matched}, next_index {next}");
        assert!(next <= last_index + 1, "4: S{peer} next_index {next}, last {last_index}");
    }
}

#[cfg(feature = "simulation")]
mod model;
#[cfg(test)]
mod tests;

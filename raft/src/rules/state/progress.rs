//! What a leader knows of one follower (`nextIndex` and `matchIndex` of Figure 2), and when it has
//! something to send there.

use std::time::{Duration, Instant};

use super::snapshot_transfer::SnapshotTransfer;
use crate::mistake;
use crate::rules::due::Due;
use crate::types::{Entry, EntryId, Index, PeerId, Snapshot};

/// A follower that has not answered for so long is sent the newest snapshot when it is back, not the rest of an older one, which is
/// not kept for it.
const SNAPSHOT_KEPT_FOR: Duration = Duration::from_secs(10);

/// How a follower is being fed.
#[derive(Debug)]
pub(crate) enum ReplicationMode {
    /// Where its log meets ours is not known, or it may not be there: one message at a time, at
    /// the heartbeat's pace, until it answers.
    Probe,
    /// Its log matches: messages follow each other without waiting for replies.
    Replicate,
    /// It needs entries we no longer have: a snapshot is on its way, piece by piece.
    Snapshot(SnapshotTransfer),
}

/// What the leader's state says at the moment a replication thread asks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderView {
    pub(crate) now: Instant,
    pub(crate) base: EntryId,
    pub(crate) last_index: Index,
    /// The last entry that the log writer has taken.
    pub(crate) taken_index: Index,
    /// Whether the entries behind it wait for more, and how long they may be held back.
    pub(crate) gathers: bool,
    pub(crate) held_until: Option<Instant>,
    pub(crate) commit_index: Index,
    pub(crate) read_round: u64,
    /// No message for a round of read confirmations alone before this moment.
    pub(crate) round_after: Instant,
    pub(crate) heartbeat_interval: Duration,
    pub(crate) commit_news_delay: Duration,
    /// A message that is not answered for this long counts as lost.
    pub(crate) patience: Duration,
    pub(crate) in_flight_max: usize,
    pub(crate) in_flight_bytes_max: usize,
    /// A follower without room is sent entries from this index on.
    pub(crate) sent_without_room: Index,
}

/// What to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextMessage {
    /// `AppendEntries`; `probe` limits its size.
    Append { probe: bool },
    /// `AppendEntries` without entries, behind this index. If it is the last that was sent, the answer says whether that has
    /// arrived, and needs no disk.
    Heartbeat { behind: Index },
    /// The next piece of the snapshot.
    Chunk,
    /// The current snapshot, from its beginning.
    BeginSnapshot,
}

/// A message that was sent, to be compared when the reply comes. The term is the sender's of that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentAppend {
    /// Before it left.
    pub(crate) at: Instant,
    pub(crate) epoch: u64,
    pub(crate) round: u64,
    pub(crate) prev: EntryId,
    pub(crate) last_index: Index,
    pub(crate) with_entries: bool,
    /// The payload bytes of the entries.
    pub(crate) bytes: usize,
}

/// One follower, as its leader sees it.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) match_index: Index,
    pub(crate) next_index: Index,
    pub(crate) mode: ReplicationMode,
    /// Messages sent before this many changes of `mode` say nothing about the present.
    epoch: u64,
    /// Messages with entries, of this epoch, that are not answered.
    in_flight: usize,
    /// Their payload bytes.
    in_flight_bytes: usize,
    /// Since when entries are under way without any sign that they have arrived.
    unanswered_since: Option<Instant>,
    /// When the last message without entries left.
    questioned: Instant,
    /// Losses in a row.
    losses: u32,
    /// Nothing but heartbeats before this moment.
    send_after: Instant,
    /// How many probes with entries are under way.
    probes: usize,
    last_sent: Instant,
    /// When the follower last answered anything; at first, when this leader began to speak to it.
    pub(crate) last_contact: Instant,
    /// Whether it has answered this leader, which does not know at first which members run.
    pub(crate) has_answered: bool,
    /// The greatest `leader_commit` sent.
    commit_sent: Index,
    /// No message for the news of a commit alone before this moment.
    news_after: Instant,
    /// The latest round of read confirmations sent, and the latest answered.
    round_sent: u64,
    pub(crate) round_acked: u64,
    /// Whether its disk has room, by its last answer to this leader.
    pub(crate) room: Option<bool>,
}

impl Progress {
    /// A follower as a new leader assumes it: up to date, to be probed at once.
    pub(crate) fn new(next_index: Index, now: Instant) -> Self {
        Self {
            match_index: 0,
            next_index,
            mode: ReplicationMode::Probe,
            epoch: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            unanswered_since: None,
            questioned: now,
            losses: 0,
            send_after: now,
            probes: 0,
            last_sent: now,
            last_contact: now,
            has_answered: false,
            commit_sent: 0,
            news_after: now,
            round_sent: 0,
            round_acked: 0,
            room: None,
        }
    }

    /// Whether entries are kept from a follower without room for them.
    pub(crate) fn is_held_back(&self, at: &LeaderView) -> bool {
        self.room == Some(false) && self.next_index < at.sent_without_room
    }

    /// Whether as much is under way as may be.
    pub(crate) fn is_window_full(&self, at: &LeaderView) -> bool {
        self.in_flight >= at.in_flight_max || self.in_flight_bytes >= at.in_flight_bytes_max
    }

    /// What to send now, or when to ask again.
    pub(crate) fn wanted(&mut self, at: &LeaderView) -> Due<NextMessage> {
        if self.unanswered_since.is_some_and(|since| at.now >= since + at.patience) {
            self.probe_from(self.match_index + 1, at.now);
        }
        if self.next_index <= at.base.index {
            return self.wanted_of_snapshot(at);
        }
        match self.mode {
            // Its entries may be on their way still: over a slow link, others would only make it wait longer.
            ReplicationMode::Probe if at.now >= self.send_after && self.probes > 0 => {
                Due::Now(NextMessage::Heartbeat { behind: self.next_index - 1 })
            }
            ReplicationMode::Probe if at.now >= self.send_after => {
                Due::Now(NextMessage::Append { probe: true })
            }
            ReplicationMode::Probe => Due::At(self.send_after),
            ReplicationMode::Replicate => self.wanted_of_log(at),
            ReplicationMode::Snapshot(_) => {
                // The log reaches back to it after all.
                self.probe_from(self.next_index, at.now);
                Due::Now(NextMessage::Append { probe: true })
            }
        }
    }

    /// How long the next message with entries should wait for more of them: as long as the log
    /// writer gathers, or is busy while this follower is too. Then both go together; if our disk
    /// is slow, followers do not wait for it.
    fn gathers_until(&self, at: &LeaderView) -> Option<Instant> {
        let waits = self.next_index > at.taken_index && (at.gathers || self.in_flight > 0);
        at.held_until.filter(|&until| waits && at.now < until)
    }

    /// Whether there is something to say before the next heartbeat.
    pub(crate) fn has_news(&self, at: &LeaderView) -> bool {
        let pending = self.next_index <= at.last_index;
        let held = pending && self.gathers_until(at).is_some();
        let entries = pending && !held && !self.is_window_full(at) && !self.is_held_back(at);
        let commit = self.has_commit_news(at) && self.in_flight == 0 && !held;
        let round = self.wants_round(at) && at.now >= at.round_after;
        entries || commit || round || !matches!(self.mode, ReplicationMode::Replicate)
    }

    /// Whether there is something to say at once, to a follower whose log matches and that answers.
    pub(crate) fn is_ready(&self, at: &LeaderView) -> bool {
        matches!(self.mode, ReplicationMode::Replicate)
            && self.next_index > at.base.index
            && at.now >= self.send_after
            && self.unanswered_since.is_none_or(|since| at.now < since + at.patience)
            && self.has_news(at)
    }

    /// Whether it is to confirm a round, and no other is under way.
    fn wants_round(&self, at: &LeaderView) -> bool {
        self.round_sent < at.read_round && self.round_sent == self.round_acked
    }

    /// Whether the follower should be told what is committed. The news travels with entries, or
    /// alone when none have been for a while: where one command follows another, it is free.
    pub(crate) fn has_commit_news(&self, at: &LeaderView) -> bool {
        self.commit_sent < at.commit_index && at.now >= self.news_after
    }

    fn wanted_of_log(&self, at: &LeaderView) -> Due<NextMessage> {
        // Answers may only wait for a disk, and to send all entries again would make that slower. So the follower is asked
        // whether they have arrived.
        let question_at =
            self.unanswered_since.map(|since| since.max(self.questioned) + at.heartbeat_interval);
        if question_at.is_some_and(|question_at| at.now >= question_at) {
            return Due::Now(NextMessage::Heartbeat { behind: self.next_index - 1 });
        }
        let news = self.has_news(at);
        let heartbeat_at = self.last_sent + at.heartbeat_interval;
        if (news && at.now >= self.send_after) || at.now >= heartbeat_at {
            return Due::Now(NextMessage::Append { probe: false });
        }
        let lost_at = self.unanswered_since.map(|since| since + at.patience);
        let retry_at = news.then_some(self.send_after);
        let more_at = self.gathers_until(at).filter(|_| self.next_index <= at.last_index);
        // By then, the entries under way may be committed. If that takes longer, the commit wakes us.
        let news_at = Some(self.news_after)
            .filter(|&news_at| at.now < news_at && self.commit_sent + 1 < self.next_index);
        let round_at =
            Some(at.round_after).filter(|&round_at| at.now < round_at && self.wants_round(at));
        let earliest =
            [question_at, lost_at, retry_at, more_at, news_at, round_at].into_iter().flatten();
        Due::At(earliest.fold(heartbeat_at, Instant::min))
    }

    /// An `AppendEntries` leaves with `entries`, which follow `prev`.
    pub(crate) fn on_send(
        &mut self,
        prev: EntryId,
        entries: &[Entry],
        at: &LeaderView,
    ) -> SentAppend {
        let with_entries = !entries.is_empty();
        let last_index = prev.index + entries.len() as Index;
        let bytes = entries.iter().map(|entry| entry.data.len()).sum();
        self.last_sent = at.now;
        self.commit_sent = at.commit_index;
        self.round_sent = at.read_round;
        if !with_entries {
            self.questioned = at.now;
        }
        match self.mode {
            ReplicationMode::Probe => {
                self.send_after = at.now + at.heartbeat_interval;
                self.probes += usize::from(with_entries);
            }
            ReplicationMode::Replicate if with_entries => {
                self.news_after = at.now + at.commit_news_delay;
                if !mistake!(SendsAllAgain) {
                    self.next_index = last_index + 1;
                }
                self.in_flight += 1;
                self.in_flight_bytes += bytes;
                self.unanswered_since.get_or_insert(at.now);
            }
            ReplicationMode::Replicate | ReplicationMode::Snapshot(_) => {}
        }
        let (epoch, round) = (self.epoch, at.read_round);
        SentAppend { at: at.now, epoch, round, prev, last_index, with_entries, bytes }
    }

    /// A follower's log matches up to `index`.
    pub(crate) fn on_match(&mut self, sent: &SentAppend, index: Index, now: Instant) {
        self.answered(sent, now);
        if !sent.with_entries && sent.epoch == self.epoch {
            // All that was sent before it has arrived.
            self.unanswered_since = self.unanswered_since.map(|since| since.max(sent.at));
        }
        self.match_index = self.match_index.max(index);
        self.next_index = self.next_index.max(self.match_index + 1);
        if matches!(self.mode, ReplicationMode::Probe) && sent.epoch == self.epoch {
            self.mode = ReplicationMode::Replicate;
            self.send_after = now;
            // Its log holds the entries, though perhaps not on disk yet.
            self.next_index = self.next_index.max(sent.last_index + 1);
            self.forget_in_flight();
        }
    }

    /// A follower's log does not hold what came before the entries; `next_index` is the best guess where it does.
    pub(crate) fn on_conflict(&mut self, sent: &SentAppend, next_index: Index, now: Instant) {
        self.answered(sent, now);
        let stale = sent.epoch != self.epoch || sent.prev.index <= self.match_index;
        if !stale && !matches!(self.mode, ReplicationMode::Snapshot(_)) {
            self.probe_from(next_index, now);
        }
    }

    /// Nothing is known any more of what the follower has.
    pub(crate) fn reset(&mut self, next_index: Index, now: Instant) {
        self.match_index = 0;
        self.probe_from(next_index, now);
    }

    /// Nothing came back for this message.
    pub(crate) fn on_lost(&mut self, sent: &SentAppend, retry_after: Duration, at: &LeaderView) {
        if sent.epoch != self.epoch {
            return;
        }
        self.losses = self.losses.saturating_add(1);
        // One loss may be chance; several in a row mean that the follower is gone.
        let pause = if self.losses == 1 { retry_after } else { at.heartbeat_interval };
        self.round_sent = self.round_acked;
        // Of those without entries many are under way: behind a long queue all are given up, one by one.
        self.probes = self.probes.saturating_sub(usize::from(sent.with_entries));
        if matches!(self.mode, ReplicationMode::Replicate) && sent.with_entries {
            self.probe_from(self.match_index + 1, at.now);
        }
        self.send_after = at.now + pause;
    }

    /// Starts over from `next_index`, in probes.
    fn probe_from(&mut self, next_index: Index, now: Instant) {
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
        (self.last_contact, self.has_answered) = (now, true);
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

    fn wanted_of_snapshot(&mut self, at: &LeaderView) -> Due<NextMessage> {
        let heartbeat_at = self.last_sent + at.heartbeat_interval;
        if at.now >= heartbeat_at {
            return Due::Now(NextMessage::Heartbeat { behind: at.base.index });
        }
        let (wanted, ready_at) = match &self.mode {
            ReplicationMode::Snapshot(transfer) => {
                // A piece is large: it gets twice the patience of a message.
                let lost_at =
                    transfer.sent_at.map(|sent| sent + at.patience * 2 * transfer.patience);
                let is_kept = at.now < self.last_contact + SNAPSHOT_KEPT_FOR;
                let wanted = if is_kept { NextMessage::Chunk } else { NextMessage::BeginSnapshot };
                (wanted, lost_at.unwrap_or(self.send_after))
            }
            ReplicationMode::Probe | ReplicationMode::Replicate => {
                (NextMessage::BeginSnapshot, self.send_after)
            }
        };
        if at.now >= ready_at { Due::Now(wanted) } else { Due::At(ready_at.min(heartbeat_at)) }
    }

    /// The follower's answer to a piece: the offset it wants next, or nothing more.
    pub(crate) fn on_chunk_reply(
        &mut self,
        last_included: Index,
        wants: Option<u64>,
        now: Instant,
    ) {
        (self.last_contact, self.has_answered) = (now, true);
        self.losses = 0;
        if wants.is_none() {
            self.match_index = self.match_index.max(last_included);
            self.probe_from(self.next_index.max(self.match_index + 1), now);
        } else if let (ReplicationMode::Snapshot(transfer), Some(offset)) = (&mut self.mode, wants)
            && transfer.snapshot.meta.last_included.index == last_included
        {
            let offset = offset.min(transfer.snapshot.len() as u64);
            // Else it is the answer to one that was sent twice, and what it asks for is on its way.
            if offset != transfer.offset {
                (transfer.offset, transfer.sent_at) = (offset, None);
                self.send_after = now;
            }
        }
    }

    /// Nothing came back for a piece.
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
            patience: 1,
        });
        self.forget_in_flight();
    }

    pub(crate) fn check_invariants(&self, peer: PeerId, last_index: Index) {
        let (matched, next) = (self.match_index, self.next_index);
        assert!(matched < next, "4: S{peer} match_index {matched}, next_index {next}");
        assert!(next <= last_index + 1, "4: S{peer} next_index {next}, last {last_index}");
    }
}

#[cfg(test)]
mod tests;

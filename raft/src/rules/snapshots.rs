//! Snapshots (section 7): log compaction, and both sides of `InstallSnapshot`.
//!
//! A snapshot replaces the log up to one entry, the log's *base*. It keeps that entry's index and
//! term, which the consistency check of the next `AppendEntries` needs. It also keeps the
//! configuration that was in force at that entry. Storing the latest configuration instead would be
//! wrong, because that one may be uncommitted and later be truncated.
//!
//! # Taking a snapshot
//!
//! Each peer takes its own snapshots, of applied entries only. `state/snapshots.rs` lists the
//! steps, and `replicated/sink.rs` and `state/unsaved.rs` decide when one is due. The in-memory log
//! is compacted before the log writer has made the snapshot durable. Until it has,
//! [`Rules::newest_snapshot`] returns `None`, and any work that needs the snapshot waits.
//!
//! Sending a snapshot to a follower costs far more than sending entries, so a leader avoids it in two ways. First, it
//! postpones its own snapshot while a responsive follower still needs the log, but only until the log has reached three
//! times its normal size limit. Second, if it takes a snapshot early to limit memory use or restart time, it retains
//! the compacted entries for a lagging follower (`state/kept_log.rs`).
//!
//! # Sending a snapshot
//!
//! A follower that needs compacted entries receives the snapshot in chunks, one at a time. Each
//! reply names the offset that the follower wants next, so a lost or duplicated chunk does no harm.
//! The follower observes these rules:
//! - It combines only chunks of the same term and the same last entry. Two leaders' snapshots of
//!   the same state need not have the same bytes.
//! - It ignores a snapshot that does not reach beyond its commit index. Installing that could move
//!   its state backwards.
//! - If its log has the snapshot's last entry, it keeps the entries after it, because it may have
//!   acknowledged them. Otherwise it discards its whole log.
//! - It replies to the last chunk only once the snapshot is durable, because the leader then raises
//!   the follower's `match_index`.

use std::mem::take;
use std::time::Instant;

use oarlock_storage::{Snapshot, SnapshotMeta, StagedSnapshot};

use super::state::kept_log::KeptLog;
use super::state::progress::{LeaderView, ReplicationMode};
use super::state::snapshots::Incoming;
use super::{Due, Outgoing, Role, Rules, SentChunk, SnapshotReason};
use crate::message::{InstallSnapshotArgs, InstallSnapshotReply};
use crate::mistake;
use crate::mutation::{AfterDurable, WriteStep};
use crate::types::{Index, PeerId, SnapshotFile};

/// The upper limit of a snapshot transfer's `timeout_factor`.
const TIMEOUT_FACTOR_MAX: u32 = 16;

/// A leader lets its log grow to this many times the limit while a follower still needs entries
/// from it.
const LOG_LIMIT_FACTOR_MAX: u64 = 3;

/// A transfer of an older snapshot to a follower keeps that snapshot's files from being deleted. The transfer is
/// aborted if those files take more than the free disk space divided by this number.
const FREE_PER_PINNED_BYTE: u64 = 2;

/// A value that may be slow to drop. The caller drops it after releasing the peer's lock.
pub(crate) type Garbage = Box<dyn std::any::Any + Send>;

impl Rules {
    /// The metadata for a snapshot up to `index`; `None` if an existing snapshot already covers
    /// that index. The state machine must have applied everything up to `index`.
    pub(crate) fn snapshot_meta(&self, index: Index) -> Option<SnapshotMeta> {
        assert!(index <= self.commit_index, "snapshot {index}, commit {}", self.commit_index);
        let last_included = self.log.id_at(index).filter(|id| id.index > self.log.base().index)?;
        Some(SnapshotMeta { last_included, configuration: self.configurations.at(index).encode() })
    }

    /// Discards the entries that `staged` covers, and queues it to become the current snapshot.
    ///
    /// Returns the discarded entries as garbage, or `staged` itself if a newer snapshot has arrived
    /// in the meantime.
    pub(crate) fn compact(&mut self, staged: StagedSnapshot) -> AfterDurable<Garbage> {
        self.compact_keeping(staged, 0)
    }

    /// Like [`compact`](Self::compact), but a leader retains the discarded entries in memory if a follower still needs
    /// them. It retains none if they would exceed `kept_bytes_max`.
    fn compact_keeping(
        &mut self,
        staged: StagedSnapshot,
        kept_bytes_max: u64,
    ) -> AfterDurable<Garbage> {
        let last_included = staged.meta.last_included;
        if last_included.index <= self.log.base().index || mistake!(NeverCompacts) {
            return self.mutations.after_durable(Box::new(staged));
        }

        let old_base = self.log.base();
        let may_keep = kept_bytes_max > 0 && self.is_needed_by_a_follower(last_included.index);
        let (held, mut discarded) = self.log.compact(last_included);
        assert!(held, "the snapshot at {last_included} is of another log");
        self.applied.on_compacted(&self.log);
        if may_keep {
            self.kept.extend(old_base, take(&mut discarded));
        }
        let memory_bytes_max = self.unsaved.bounds.unsaved_bytes_max / 4;
        let is_kept = may_keep && !self.kept.exceeds(kept_bytes_max, memory_bytes_max);
        let unkept = (!is_kept).then(|| take(&mut self.kept));

        self.configurations.compacted(last_included.index);
        self.space.log_bytes = 0;
        self.abandon_incoming();
        self.mutations.push(WriteStep::Compact(staged));
        self.wake.log_writer = true;
        crate::trace!(self, "SNAP", "compacts up to {last_included}");
        self.mutations.after_durable(Box::new((discarded, unkept)))
    }

    /// Whether a follower still needs entries up to `index`, and can catch up from the entries that
    /// this leader has.
    fn is_needed_by_a_follower(&self, index: Index) -> bool {
        let Role::Leader { progress } = &self.role else { return false };
        let sendable = self.log_after(0).base().index..index;
        progress.values().any(|follower| sendable.contains(&follower.needs_entries_after()))
    }

    /// Handles one chunk of a leader's snapshot (Figure 13, receiver).
    pub(crate) fn handle_install_snapshot(
        &mut self,
        args: InstallSnapshotArgs,
        now: Instant,
    ) -> AfterDurable<InstallSnapshotReply> {
        let wants = if args.term < self.current_term
            || self.detect_second_leader(args.term, args.leader_id)
        {
            Some(args.offset)
        } else {
            self.follow(args.term, args.leader_id, now);
            self.stall_watch.hear(args.last_included.index, self.commit_index, now);
            self.receive_chunk(args, now)
        };
        self.mutations.after_durable(InstallSnapshotReply { term: self.current_term, wants })
    }

    /// Discards the partly received snapshot, if there is one.
    pub(super) fn abandon_incoming(&mut self) {
        if self.snapshots.incoming.take().is_some() {
            self.mutations.push(WriteStep::Abandon);
            self.wake.log_writer = true;
        }
    }

    /// Accepts a chunk if it is the next one. Returns the offset that this peer wants next, or
    /// `None` if it needs no more of this snapshot.
    fn receive_chunk(&mut self, args: InstallSnapshotArgs, now: Instant) -> Option<u64> {
        let last_included = args.last_included;
        if last_included.index <= self.commit_index {
            return None;
        }

        let is_same_snapshot = |incoming: &Incoming| {
            (incoming.term, incoming.last_included) == (args.term, last_included)
        };
        let wants =
            self.snapshots.incoming.as_ref().filter(|i| is_same_snapshot(i)).map_or(0, |i| i.wants);
        if args.offset != wants {
            return Some(wants);
        }

        if args.offset == 0 {
            self.abandon_incoming();
        }

        let configuration = args.configuration().expect("checked where messages come in");
        let meta = args.meta();
        let wants = wants + args.data.len() as u64;
        let first = args.offset == 0;
        let data = args.data;
        self.mutations.push(WriteStep::Receive { meta, first, data });
        self.wake.log_writer = true;
        self.snapshots.incoming = Some(Incoming { term: args.term, last_included, wants });
        if !args.done {
            return Some(wants);
        }

        // That was the last chunk: the snapshot replaces the log.
        self.snapshots.incoming = None;
        let (log_kept, replaced) = self.log.compact(last_included);
        self.applied.on_compacted(&self.log);
        self.kept = KeptLog::default();
        if mistake!(InstallDropsTail) && self.log.last().index > last_included.index {
            self.log.truncate_from(last_included.index + 1);
            self.mutations.truncate_from(last_included.index + 1);
            self.configurations.truncated_from(last_included.index + 1);
        }

        // If the log was discarded, the disk still has the old log until the snapshot is written. Only its committed
        // entries are known to match the leader's, so only those still count as durable.
        let same_through = (!log_kept).then_some(self.commit_index);
        self.mutations.install(last_included.index, same_through, replaced);
        self.configurations.installed(last_included.index, configuration, log_kept);
        self.configuration_changed(now);

        // The applier restores the snapshot once the log writer has made it current.
        self.set_commit_index(last_included.index, now);
        crate::trace!(self, "SNAP", "installs {last_included} log kept={log_kept}");
        None
    }

    /// Handles a follower's reply to a snapshot chunk; `None` means that the call failed.
    pub(crate) fn on_chunk_reply(
        &mut self,
        peer: PeerId,
        sent: &SentChunk,
        reply: Option<&InstallSnapshotReply>,
        now: Instant,
    ) {
        if reply.is_some_and(|reply| reply.wants.is_none() && reply.term == sent.term) {
            self.record_acknowledgement(peer, sent.term, sent.last_included, false);
        }

        if let Some(reply) = reply.filter(|reply| reply.term > self.current_term) {
            return self.advance_to_term(reply.term, now);
        }

        if sent.term != self.current_term {
            return;
        }

        let pause = self.options.heartbeat_interval;
        let Role::Leader { progress } = &mut self.role else { return };
        let Some(follower) = progress.get_mut(&peer) else { return };
        match reply {
            Some(reply) => follower.on_chunk_reply(sent.last_included, reply.wants, now),
            None => follower.on_chunk_lost(sent.last_included, now, pause),
        }
        self.wake.entries_to_send = true;
        self.advance_commit(now);
    }

    /// Aborts each transfer of an older snapshot whose files take too much of the disk's
    /// `free_bytes`. That follower is sent the newest snapshot instead.
    ///
    /// A transfer keeps the old files from being deleted, and a leader whose disk filled up could
    /// not even accept commands that delete data. Returns the old snapshots, for the caller to drop
    /// outside the lock.
    pub(crate) fn abort_oversized_transfers(
        &mut self,
        free_bytes: u64,
        now: Instant,
    ) -> Vec<Snapshot> {
        let mut ended = Vec::new();
        let (Role::Leader { progress }, Some(current)) = (&mut self.role, &self.snapshots.current)
        else {
            return ended;
        };
        for follower in progress.values_mut() {
            let ReplicationMode::Snapshot(transfer) = &follower.mode else { continue };
            let is_pinned = |file: &&SnapshotFile| !current.files().iter().any(|it| it.is(file));
            let pinned = transfer.snapshot.files().iter().filter(is_pinned);
            if pinned.map(|file| file.len() as u64).sum::<u64>() > free_bytes / FREE_PER_PINNED_BYTE
            {
                ended.push(transfer.snapshot.clone());
                follower.probe_from(follower.next_index, now);
            }
        }
        ended
    }

    pub(super) fn begin_snapshot_to(&mut self, peer: PeerId, view: &LeaderView) -> Due<Outgoing> {
        // The newest snapshot may not be on disk yet, and an older one would not reach the start of
        // the log. The log writer wakes this thread when the snapshot is ready.
        let Some(snapshot) = self.newest_snapshot() else {
            return Due::At(view.now + view.heartbeat_interval);
        };
        crate::trace!(self, "SNAP", "→ S{peer} begins {}", snapshot.meta.last_included);
        self.progress_of(peer).begin_transfer(snapshot);
        self.record_snapshot_copy(peer);
        Due::Now(self.chunk_to(peer, view.now))
    }

    pub(super) fn chunk_to(&mut self, peer: PeerId, now: Instant) -> Outgoing {
        let term = self.current_term;
        let leader_id = self.me;
        let len_max = self.options.snapshot_chunk_bytes;
        let ReplicationMode::Snapshot(transfer) = &mut self.progress_of(peer).mode else {
            panic!("a chunk is only sent during a snapshot transfer");
        };

        transfer.first_sent_at.get_or_insert(now);
        // If the chunk is sent again after a timeout, wait twice as long for its reply.
        if transfer.sent_at.replace(now).is_some() {
            transfer.timeout_factor = (transfer.timeout_factor * 2).min(TIMEOUT_FACTOR_MAX);
        }

        let last_included = transfer.snapshot.meta.last_included.index;
        let sent = SentChunk { term, leader_id, last_included, offset: transfer.offset, len_max };
        let snapshot = transfer.snapshot.clone();
        Outgoing::Chunk(snapshot, sent, self.header_for(peer))
    }

    /// Begins a snapshot up to `applied`, if one is due and none is under way. The caller must end
    /// it with [`Rules::snapshot_written`], [`Rules::snapshot_failed`] or [`Rules::snapshot_yielded`].
    ///
    /// Returns the new snapshot's metadata, and the current snapshot, whose files the new one may reuse. The reuse is
    /// safe because the new snapshot either directly succeeds the current one, or is discarded.
    ///
    /// The current snapshot is not returned while it is not on disk yet. Nor is it returned if damage in its files may
    /// have caused the last attempt to fail.
    pub(crate) fn begin_snapshot(
        &mut self,
        applied: Index,
        why: SnapshotReason,
        now: Instant,
    ) -> Option<(SnapshotMeta, Option<Snapshot>)> {
        let is_due = self.snapshots.own.may_begin(why, now) && self.is_snapshot_due(applied, why);
        let is_postponed = is_due && self.is_log_needed(applied, why, now);
        let again_at = now + self.options.heartbeat_interval;
        self.snapshots.own.postponed = is_postponed.then_some((why, again_at));
        if !is_due || is_postponed {
            return None;
        }
        let meta = self.snapshot_meta(applied)?;
        let may_build_on_current = self.snapshots.own.begin(applied, why);
        self.unsaved.begin_saving();
        let current = self.newest_snapshot().filter(|_| may_build_on_current);
        Some((meta, current))
    }

    /// Completes a snapshot that this peer has taken itself, and discards the log entries that
    /// `staged` covers. If `tell` is true, the state machine is notified later, once the log writer
    /// has made `staged` the current snapshot in storage.
    ///
    /// Returns the discarded entries as garbage, or `staged` itself if it is no longer wanted.
    pub(crate) fn snapshot_written(
        &mut self,
        staged: StagedSnapshot,
        why: SnapshotReason,
        tell: bool,
    ) -> Garbage {
        let index = staged.meta.last_included.index;
        self.wake.committed |= self.unsaved.outruns_disk();
        let is_wanted = self.wants_snapshot(index) && self.is_snapshot_due(index, why);
        self.snapshots.own.written(index, tell && is_wanted);
        match (is_wanted, tell) {
            (false, _) => self.unsaved.not_saved(),
            (true, false) => self.unsaved.saved(),
            (true, true) => {}
        }
        self.wake.committed |= self.unsaved.is_costly();
        if !is_wanted {
            return Box::new(staged);
        }

        // A `Costly` snapshot may be taken long before the log has reached its size limit. Retain the compacted entries
        // in that case. Otherwise a follower that lags only a little would have to be sent the whole snapshot.
        let kept_bytes_max = match why {
            SnapshotReason::Costly { limit, .. } => limit.saturating_mul(LOG_LIMIT_FACTOR_MAX),
            _ => 0,
        };
        let AfterDurable { value, .. } = self.compact_keeping(staged, kept_bytes_max);
        value
    }

    /// Ends this peer's own snapshot without a result: the write failed, or a newer snapshot
    /// arrived.
    pub(crate) fn snapshot_failed(&mut self, now: Instant) {
        self.wake.committed |= self.unsaved.outruns_disk();
        self.snapshots.own.failed(self.log.base().index, now);
        self.unsaved.not_saved();
        self.wake.committed |= self.unsaved.is_costly();
    }

    /// Abandons this peer's own snapshot because it blocks the applier for too long, and requests two more snapshots.
    /// The first is a quicker one, which begins at once. The second starts the background compactions of snapshot
    /// files. Those compactions reclaim the disk space that the abandoned snapshot would have reclaimed.
    pub(crate) fn snapshot_yielded(&mut self) {
        self.snapshots.own.end();
        self.unsaved.not_saved();
        self.unsaved.request_early_snapshots(2);
        self.wake.committed = true;
    }

    /// Requests a snapshot of everything that is committed now. Returns the index that the snapshot must cover, and the
    /// number of consecutive snapshots that have failed so far. Pass this pair to [`Rules::asked_snapshot`] to poll for
    /// the result.
    pub(crate) fn ask_for_snapshot(&mut self) -> (Index, u32) {
        if self.commit_index > self.log.base().index {
            self.snapshots.own.asked = Some(self.commit_index);
            self.wake.committed = true;
        }
        (self.commit_index, self.snapshots.own.failures)
    }

    /// The result of a requested snapshot: the index that it covers, or `Err` if it could not be
    /// written. Returns `None` while it is pending.
    pub(crate) fn asked_snapshot(&self, asked: (Index, u32)) -> Option<Result<Index, ()>> {
        let (index, failures) = asked;
        let covered = self.newest_snapshot().map_or(0, |s| s.meta.last_included.index);
        if covered >= index {
            return Some(Ok(covered));
        }
        (self.snapshots.own.failures > failures).then_some(Err(()))
    }

    /// Whether a snapshot up to `index` would still be the newest.
    pub(crate) fn wants_snapshot(&self, index: Index) -> bool {
        index > self.log.base().index
    }

    /// The snapshot at the log's base; `None` if there is none, or it is not on disk yet.
    pub(crate) fn newest_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.current.clone().filter(|s| s.meta.last_included == self.log.base())
    }

    /// How many bytes the current snapshot has.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.current.as_ref().map_or(0, |snapshot| snapshot.len() as u64)
    }

    /// Takes the snapshot that has just become current, if the state machine wants to be notified.
    pub(super) fn take_published(&mut self) -> Option<Snapshot> {
        let index = self.snapshots.own.publishing_index()?;
        let current =
            self.snapshots.current.as_ref().filter(|s| s.meta.last_included.index >= index)?;
        let is_ours = current.meta.last_included.index == index;
        let current = is_ours.then(|| current.clone());
        self.snapshots.own.end();
        self.unsaved.saved();
        current
    }

    /// Whether to postpone a snapshot up to `applied`, because a responsive follower with free disk
    /// space still needs entries that it would discard.
    ///
    /// If those entries were discarded, the follower would have to be sent the snapshot. Sending a large snapshot can
    /// take so long that the leader takes its next snapshot in the meantime, and then the follower never catches up. A
    /// leader that is short of memory or disk space does not postpone its snapshot.
    fn is_log_needed(&self, applied: Index, why: SnapshotReason, now: Instant) -> bool {
        let Role::Leader { progress } = &self.role else { return false };
        let is_urgent = self.unsaved.is_urgent() || self.unsaved.outruns_disk();
        let Some(limit) = why.log_limit().filter(|_| !is_urgent) else {
            return false;
        };
        let silence_limit = now.checked_sub(self.election_timeout_max());
        self.log_bytes() <= limit.saturating_mul(LOG_LIMIT_FACTOR_MAX)
            && progress.values().any(|follower| {
                follower.next_index <= applied
                    && follower.room != Some(false)
                    && Some(follower.last_contact) >= silence_limit
            })
    }

    /// The size of the log in memory or on disk, whichever is greater. On disk each write occupies
    /// whole blocks.
    fn log_bytes(&self) -> u64 {
        self.log.entries_bytes().max(self.space.log_bytes)
    }

    fn is_snapshot_due(&self, applied: Index, why: SnapshotReason) -> bool {
        match why {
            SnapshotReason::LogIsLong { limit } => self.log_bytes() > limit,
            SnapshotReason::DiskIsFull => self.log.last().index == applied,
            SnapshotReason::Costly { .. } | SnapshotReason::Asked => true,
        }
    }
}

#[cfg(test)]
mod tests;

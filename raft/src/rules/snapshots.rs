//! Snapshots (section 7): log compaction, and both sides of `InstallSnapshot`.

use std::time::Instant;

use oarlock_storage::{Snapshot, SnapshotMeta, StagedSnapshot};

use super::state::progress::{LeaderView, ReplicationMode};
use super::state::snapshots::Incoming;
use super::{Due, Outgoing, Role, Rules, SentChunk, SnapshotReason};
use crate::message::{InstallSnapshotArgs, InstallSnapshotReply};
use crate::mistake;
use crate::mutation::{AfterDurable, WriteStep};
use crate::types::{Index, PeerId};

/// The most of [`SnapshotTransfer::patience`](super::state::snapshot_transfer::Transfer).
const PATIENCE_MAX: u32 = 16;

/// A leader's log may become so many times as long as it should for the sake of a follower that needs it.
const LENIENCE: u64 = 3;

/// To be dropped without the lock, since that may take long.
pub(crate) type Garbage = Box<dyn std::any::Any + Send>;

impl Rules {
    /// What a snapshot of everything up to `index` stands for; `None` if there is one already that
    /// reaches as far. The state machine must have been given everything up to `index`.
    pub(crate) fn snapshot_meta(&self, index: Index) -> Option<SnapshotMeta> {
        assert!(index <= self.commit_index, "snapshot {index}, commit {}", self.commit_index);
        let last_included = self.log.id_at(index).filter(|id| id.index > self.log.base().index)?;
        Some(SnapshotMeta { last_included, configuration: self.configurations.at(index).encode() })
    }

    /// Discards the log that `staged` covers. Returns what is to be dropped without the lock: that, or `staged`, if a
    /// newer snapshot has come meanwhile.
    pub(crate) fn compact(&mut self, staged: StagedSnapshot) -> AfterDurable<Garbage> {
        let last_included = staged.meta.last_included;
        if last_included.index <= self.log.base().index || mistake!(NeverCompacts) {
            return self.mutations.after_durable(Box::new(staged));
        }
        if self.is_leader() {
            self.applied.discount_up_to(last_included.index, &self.log);
        }
        let (held, discarded) = self.log.compact(last_included);
        assert!(held, "the snapshot at {last_included} is of another log");
        self.configurations.compacted(last_included.index);
        self.space.log_bytes = 0;
        self.abandon_incoming();
        self.mutations.push(WriteStep::Compact(staged));
        self.wake.log_writer = true;
        crate::trace!(self, "SNAP", "compacts up to {last_included}");
        self.mutations.after_durable(Box::new(discarded))
    }

    /// A piece of a leader's snapshot (Figure 13, receiver).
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
            self.receive_chunk(args, now)
        };
        self.mutations.after_durable(InstallSnapshotReply { term: self.current_term, wants })
    }

    /// No more pieces come of the snapshot that a leader was sending, if one was.
    pub(super) fn abandon_incoming(&mut self) {
        if self.snapshots.incoming.take().is_some() {
            self.mutations.push(WriteStep::Abandon);
            self.wake.log_writer = true;
        }
    }

    /// Takes a piece if it is the next one; returns the offset wanted then, if any.
    fn receive_chunk(&mut self, args: InstallSnapshotArgs, now: Instant) -> Option<u64> {
        let last_included = args.last_included;
        if last_included.index <= self.commit_index {
            return None;
        }
        let same = |incoming: &Incoming| {
            (incoming.term, incoming.last_included) == (args.term, last_included)
        };
        let wants = self.snapshots.incoming.as_ref().filter(|i| same(i)).map_or(0, |i| i.wants);
        if args.offset != wants {
            return Some(wants);
        }
        if args.offset == 0 {
            self.abandon_incoming();
        }
        let configuration = args.configuration().expect("checked where messages come in");
        let meta = args.meta();
        let wants = wants + args.data.len() as u64;
        let (first, data) = (args.offset == 0, args.data);
        self.mutations.push(WriteStep::Receive { meta, first, data });
        self.wake.log_writer = true;
        self.snapshots.incoming = Some(Incoming { term: args.term, last_included, wants });
        if !args.done {
            return Some(wants);
        }
        self.snapshots.incoming = None;
        let (log_kept, replaced) = self.log.compact(last_included);
        if mistake!(InstallDropsTail) && self.log.last().index > last_included.index {
            self.log.truncate_from(last_included.index + 1);
            self.mutations.truncate_from(last_included.index + 1);
            self.configurations.truncated_from(last_included.index + 1);
        }
        // Only committed entries are known to be the same in the replaced log and in the new one.
        let same_through = (!log_kept).then_some(self.commit_index);
        self.mutations.install(last_included.index, same_through, replaced);
        self.configurations.installed(last_included.index, configuration, log_kept);
        self.configuration_changed(now);
        // The applier gets it from `snapshot` once the log writer has published it.
        self.set_commit_index(last_included.index, now);
        crate::trace!(self, "SNAP", "installs {last_included} log kept={log_kept}");
        None
    }

    /// The follower answered a piece, or nothing came back.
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

    pub(super) fn begin_snapshot_to(&mut self, peer: PeerId, at: &LeaderView) -> Due<Outgoing> {
        // While the newest snapshot is on its way to the disk there is nothing to send that would
        // bring the follower as far as our log goes back: the log writer wakes us.
        let Some(snapshot) = self.newest_snapshot() else {
            return Due::At(at.now + at.heartbeat_interval);
        };
        crate::trace!(self, "SNAP", "→ S{peer} begins {}", snapshot.meta.last_included);
        self.progress_of(peer).begin_transfer(snapshot);
        Due::Now(self.chunk_to(peer, at.now))
    }

    pub(super) fn chunk_to(&mut self, peer: PeerId, now: Instant) -> Outgoing {
        let (term, leader_id) = (self.current_term, self.me);
        let len_max = self.options.snapshot_chunk_bytes;
        let ReplicationMode::Snapshot(transfer) = &mut self.progress_of(peer).mode else {
            panic!("a piece of a snapshot is only sent while one is under way");
        };
        if transfer.sent_at.replace(now).is_some() {
            transfer.patience = (transfer.patience * 2).min(PATIENCE_MAX);
        }
        let last_included = transfer.snapshot.meta.last_included.index;
        let sent = SentChunk { term, leader_id, last_included, offset: transfer.offset, len_max };
        let snapshot = transfer.snapshot.clone();
        Outgoing::Chunk(snapshot, sent, self.header_for(peer))
    }

    /// Begins a snapshot of everything up to `applied`, if it is due and none is under way. Returns what it stands for, and
    /// the newest there is, which it may go on from: the next current one is this one, or it is not wanted. That is
    /// `None` while the newest is on its way to the disk, and where it may be the reason that the last attempt failed. It ends with [`Rules::snapshot_written`] or [`Rules::snapshot_failed`].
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
        let may_go_on = self.snapshots.own.begin(applied);
        let current = self.newest_snapshot().filter(|_| may_go_on);
        Some((meta, current))
    }

    /// Discards the log that `staged` covers. Returns what is to be dropped without the lock: that, or
    /// `staged`, if it is not wanted any more. With `tell`, the state machine is told when it is current.
    pub(crate) fn snapshot_written(
        &mut self,
        staged: StagedSnapshot,
        why: SnapshotReason,
        tell: bool,
    ) -> Garbage {
        let index = staged.meta.last_included.index;
        let is_wanted = self.wants_snapshot(index) && self.is_snapshot_due(index, why);
        self.snapshots.own.written(index, tell && is_wanted);
        if !is_wanted {
            return Box::new(staged);
        }
        let AfterDurable { value, .. } = self.compact(staged);
        value
    }

    /// The snapshot under way could not be written, or a newer one came.
    pub(crate) fn snapshot_failed(&mut self, now: Instant) {
        self.snapshots.own.failed(self.log.base().index, now);
    }

    /// Has a snapshot taken of everything that is committed now. Returns the index it must cover, and how many attempts
    /// in a row have failed so far.
    pub(crate) fn ask_for_snapshot(&mut self) -> (Index, u32) {
        if self.commit_index > self.log.base().index {
            self.snapshots.own.asked = Some(self.commit_index);
            self.wake.committed = true;
        }
        (self.commit_index, self.snapshots.own.failures)
    }

    /// What became of a snapshot that was asked for: the index it covers, `Err` if it could not be written, `None` if it
    /// is still to come.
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

    /// The snapshot that the log begins behind, unless it is on its way to the disk.
    pub(crate) fn newest_snapshot(&self) -> Option<Snapshot> {
        self.snapshots.current.clone().filter(|s| s.meta.last_included == self.log.base())
    }

    /// How many bytes the current snapshot has.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshots.current.as_ref().map_or(0, |snapshot| snapshot.len() as u64)
    }

    /// The snapshot that the state machine is to be told of, once.
    pub(super) fn take_published(&mut self) -> Option<Snapshot> {
        let index = self.snapshots.own.on_its_way()?;
        let current =
            self.snapshots.current.as_ref().filter(|s| s.meta.last_included.index >= index)?;
        let is_ours = current.meta.last_included.index == index;
        let current = is_ours.then(|| current.clone());
        self.snapshots.own.told();
        current
    }

    /// Whether a follower that answers is still to be sent something that a snapshot up to `applied` would take out of
    /// the log. It would have to be sent that snapshot instead, which takes long if it is large; by then there might
    /// be the next, and so on.
    fn is_log_needed(&self, applied: Index, why: SnapshotReason, now: Instant) -> bool {
        let Role::Leader { progress } = &self.role else { return false };
        let SnapshotReason::LogIsLong { limit } = why else { return false };
        let lately = now.checked_sub(self.election_timeout_max());
        self.log_bytes() <= limit.saturating_mul(LENIENCE)
            && progress.values().any(|follower| {
                follower.next_index <= applied && Some(follower.last_contact) >= lately
            })
    }

    /// How long the log is: on disk, where each write takes whole blocks, or in memory.
    fn log_bytes(&self) -> u64 {
        self.log.entries_bytes().max(self.space.log_bytes)
    }

    fn is_snapshot_due(&self, applied: Index, why: SnapshotReason) -> bool {
        match why {
            SnapshotReason::LogIsLong { limit } => self.log_bytes() > limit,
            SnapshotReason::DiskIsFull => self.log.last().index == applied,
            SnapshotReason::Asked => true,
        }
    }
}

#[cfg(test)]
mod tests;

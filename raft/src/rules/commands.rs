//! How a leader appends entries, both its clients' commands and its own, and when it refuses
//! commands.
//!
//! A refusal always happens before the command is appended, so a refused command has no effect and
//! can safely be retried. The leader refuses commands:
//! - during the bootstrap, during a leadership transfer, and in quarantine;
//! - while its own disk is full, or the voters with free disk space are not a majority;
//! - while too many of its entries are not applied yet (`unsaved.rs`).

use std::time::Instant;

use oarlock_storage::Payload;

use super::{Progress, Role, Rules};
use crate::error::SubmitError;
use crate::types::{Entry, EntryId, EntryKind, Index};

/// The maximum size of the entries that are sent to a follower whose disk is full. The follower
/// writes them to the space that its storage keeps in reserve, which is much larger than this.
const FROM_RESERVE_BYTES_MAX: u64 = 1 << 20;

impl Rules {
    /// Appends commands in order until the limit of unapplied bytes is reached; the remaining ones
    /// stay in `commands`.
    ///
    /// Returns the id of the first new entry, or `None` if this peer appended nothing.
    pub(crate) fn start(
        &mut self,
        commands: &mut impl Iterator<Item = Payload>,
        now: Instant,
    ) -> Option<EntryId> {
        if self.refusal().is_some() {
            return None;
        }

        let first = EntryId::new(self.log.last().index + 1, self.current_term);
        while !self.is_overloaded()
            && let Some(command) = commands.next()
        {
            let entry = self.append(EntryKind::Command, command);
            self.uncommitted.note(entry.id.index, &entry.data, now);
        }

        let count = self.log.last().index + 1 - first.index;
        if count > 0 {
            self.appended_as_leader(count, now);
        }
        (count > 0).then_some(first)
    }

    /// Whether this peer's disk has room for new entries.
    pub(crate) fn has_room(&self) -> bool {
        self.space.has_room()
    }

    /// Why this peer refuses all commands regardless of the load; `None` if it accepts them.
    ///
    /// A leader returns `NotLeader` during the bootstrap, and when another peer is about to lead:
    /// during a leadership transfer, in quarantine, or when its own disk is full while a majority
    /// has free space.
    pub(crate) fn refusal(&self) -> Option<SubmitError> {
        let Role::Leader { progress } = &self.role else {
            return Some(SubmitError::NotLeader { leader: self.leader() });
        };

        let retry_elsewhere = Some(SubmitError::NotLeader { leader: None });
        if self.transfers_leadership() || !self.is_bootstrapped() || self.is_quarantined() {
            return retry_elsewhere;
        }

        // A follower that has not replied yet is assumed to have room.
        let may_have_room = |follower: &Progress| follower.room != Some(false);
        let leader_has_room = self.space.has_room();
        if leader_has_room && progress.values().all(may_have_room) {
            return None;
        }

        let majority_has_room = self.configuration().has_majority(|peer| {
            if peer == self.me {
                leader_has_room
            } else {
                progress.get(&peer).is_some_and(may_have_room)
            }
        });

        match (majority_has_room, leader_has_room) {
            (true, true) => None,
            (true, false) => retry_elsewhere,
            (false, _) => Some(SubmitError::NoSpace),
        }
    }

    /// Limits the entries that are sent to a follower whose disk is full. Such a follower is sent
    /// entries only if its `next_index` is at least the returned index.
    ///
    /// While the leader accepts commands, the index is beyond the end of the log, so the follower
    /// gets no entries. Once the leader refuses commands, the log stops growing. Its last few
    /// entries, such as a new leader's no-op, may then need this follower in order to be committed.
    /// So those entries are sent, and the follower writes them to its reserved disk space.
    pub(super) fn sent_without_room(&self) -> Index {
        // This runs very often, on followers too, so search the log only if a disk is full.
        let is_full = |follower: &Progress| follower.room == Some(false);
        if !matches!(&self.role, Role::Leader { progress } if progress.values().any(is_full)) {
            return self.log.last().index + 1;
        }
        let bytes_max = if self.refusal().is_none() { 0 } else { FROM_RESERVE_BYTES_MAX };
        self.log.first_index_of_last_bytes(bytes_max)
    }

    /// Appends an entry of the leader's own: a no-op or a configuration.
    pub(super) fn append_as_leader(
        &mut self,
        kind: EntryKind,
        data: Payload,
        now: Instant,
    ) -> EntryId {
        let entry = self.append(kind, data);
        if self.configurations.appended(&entry).expect("a leader appends what it encoded") {
            self.configuration_changed(now);
        }
        self.appended_as_leader(1, now);
        entry.id
    }

    fn append(&mut self, kind: EntryKind, data: Payload) -> Entry {
        debug_assert!(self.is_leader(), "only a leader appends of its own accord");
        let id = EntryId::new(self.log.last().index + 1, self.current_term);
        let entry = Entry { id, tag: kind.tag(), data };
        self.log.append(entry.clone());
        self.mutations.append([entry.clone()]);
        entry
    }

    /// Tells the group commit logic that `entries` new entries are queued. If that logic asks for
    /// it, wakes the log writer and has the entries sent to the followers.
    ///
    /// While more commands are expected for the same batch, no wake-up is needed, because the
    /// threads sleep with a deadline. If `Options::linger` is set, sending starts only when the log
    /// writer takes the entries.
    fn appended_as_leader(&mut self, entries: Index, now: Instant) {
        let must_wake = self.group_commit.arrived(entries, now);
        self.wake.log_writer |= must_wake;
        self.wake.entries_to_send |= must_wake && self.options.linger.is_zero();
    }
}

#[cfg(test)]
mod tests;

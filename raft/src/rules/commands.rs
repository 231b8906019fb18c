//! What a leader appends: clients' commands, and entries of its own; and when it refuses commands.

use std::time::Instant;

use oarlock_storage::Payload;

use super::{Progress, Role, Rules};
use crate::error::SubmitError;
use crate::types::{Entry, EntryId, EntryKind, Index};

/// The most that is sent to the reserve of one follower, in logical bytes: well below what it holds.
const FROM_RESERVE_BYTES_MAX: u64 = 1 << 20;

impl Rules {
    /// Appends clients' commands, one behind the other, if this peer leads and refuses none: as many as there is room for.
    /// Returns the first one's id. The others stay in `commands`.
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
            self.append(EntryKind::Command, command);
        }
        let count = self.log.last().index + 1 - first.index;
        if count > 0 {
            self.appended_as_leader(count, now);
        }
        (count > 0).then_some(first)
    }

    /// Whether this leader holds as much that is not applied as it may.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.is_leader() && self.applied.pending_bytes > self.options.unapplied_bytes_max
    }

    /// Whether this peer's disk has room for new entries.
    pub(crate) fn has_room(&self) -> bool {
        self.space.has_room()
    }

    /// Why this peer takes no commands, if it does not, however few wait. Another peer is about to lead if this one passes
    /// its leadership on, or has no room on its disk while a majority of the others have.
    pub(crate) fn refusal(&self) -> Option<SubmitError> {
        let Role::Leader { progress } = &self.role else {
            return Some(SubmitError::NotLeader { leader: self.leader() });
        };
        let gives_way = Some(SubmitError::NotLeader { leader: None });
        if self.transfers_leadership() || !self.is_bootstrapped() {
            return gives_way;
        }
        let own = self.space.has_room();
        if own && progress.values().all(|follower| follower.room != Some(false)) {
            return None;
        }
        // A follower that has not answered yet is taken to have room.
        let other = |peer| progress.get(&peer).is_some_and(|p: &Progress| p.room != Some(false));
        let suffice = |own: bool| {
            self.configuration()
                .has_majority(|peer| if peer == self.me { own } else { other(peer) })
        };
        match (own, suffice(false)) {
            (false, true) => gives_way,
            _ if own && suffice(true) => None,
            _ => Some(SubmitError::NoSpace),
        }
    }

    /// From which index on entries are sent even to a follower without room for them: none while new
    /// ones are taken. Once none are, little is left to send, a new leader's no-op among it; it may
    /// be needed for a majority, and the follower's reserve is there for it.
    pub(super) fn sent_without_room(&self) -> Index {
        let bytes_max = if self.refusal().is_none() { 0 } else { FROM_RESERVE_BYTES_MAX };
        self.log.first_index_of_last_bytes(bytes_max)
    }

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
        self.applied.add(&entry);
        self.log.append(entry.clone());
        self.mutations.append([entry.clone()]);
        entry
    }

    /// So many entries are on their way to the disk. While others are expected, the threads look again by
    /// themselves; where commands linger, those that send are woken once the log writer has taken them.
    fn appended_as_leader(&mut self, entries: Index, now: Instant) {
        let is_first = self.group_commit.arrived(entries, now);
        self.wake.log_writer |= is_first;
        self.wake.entries_to_send |= is_first && self.options.linger.is_zero();
    }
}

#[cfg(test)]
mod tests;

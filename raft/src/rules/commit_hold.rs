//! Lets a leader briefly freeze its commit index, so that a backup can find a consistent point in
//! time across the logs of several Raft groups.
//!
//! During the hold, entries are still appended, sent and synced, and reads are served. Committing
//! later is always safe, because it is indistinguishable from a delay of the followers' replies.
//! The hold has a deadline, so a backup that fails cannot block writes.

use std::time::Instant;

use super::Rules;
use crate::types::EntryId;

impl Rules {
    /// Freezes the commit index until `until`, and returns the last committed entry. An existing
    /// hold is not extended.
    ///
    /// Does nothing and returns `None` unless this peer has a [read index](Self::read_index), that
    /// is, unless it leads and has committed an entry in its term.
    pub(crate) fn hold_commits(&mut self, until: Instant, now: Instant) -> Option<EntryId> {
        let last = self.read_index()?;
        self.commits_held_until.get_or_insert(until);
        self.announce_commit(now);
        self.wake.election = true;
        Some(last)
    }

    /// Ends the hold, if there is one. Returns the read index from just before the release.
    pub(crate) fn release_commits(&mut self, now: Instant) -> Option<EntryId> {
        let last = self.read_index();
        if self.commits_held_until.take().is_some() {
            self.advance_commit(now);
        }
        last
    }

    /// Ends the hold if its deadline has passed.
    pub(super) fn expire_commit_hold(&mut self, now: Instant) {
        if self.commits_held_until.is_some_and(|until| until <= now) {
            self.release_commits(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::rules::elected::{answer, leader_of, send, write};
    use crate::types::{EntryKind, PeerId};

    /// Stores the leader's entries on a majority.
    fn replicate(rules: &mut Rules, now: Instant) {
        write(rules, now);
        let sent = send(rules, PeerId(1), now).expect("there is something to send");
        answer(rules, PeerId(1), &sent, now);
    }

    #[test]
    fn commits_resume_when_a_hold_is_released_or_expires() {
        for is_released in [true, false] {
            let (mut rules, now) = leader_of(3);
            let until = now + Duration::from_millis(1);
            assert_eq!(rules.hold_commits(until, now), None, "its first entry is not committed");
            replicate(&mut rules, now);

            let held = rules.hold_commits(until, now).unwrap();
            rules.hold_commits(until + Duration::from_secs(9), now);
            rules.append_as_leader(EntryKind::Command, vec![7].into(), now);
            replicate(&mut rules, now);
            assert_eq!(rules.election_due(now).deadline(), Some(until));
            assert_eq!(rules.commit_index, held.index);

            if is_released {
                assert_eq!(rules.release_commits(now), Some(held));
            } else {
                rules.election_due(until);
            }
            assert_eq!(rules.commit_index, held.index + 1);
        }
    }
}

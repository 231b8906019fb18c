//! Detects that a follower has stopped receiving the entries that its leader has committed.
//!
//! A follower *stalls* when its disk is full, when it rejects entries, and while it receives a snapshot. It still gets
//! heartbeats in these cases, so its election timeout never expires, although its state is becoming stale. A follower
//! whose commit index keeps rising is not stalled, however far behind it is.

use std::time::{Duration, Instant};

use crate::types::Index;

/// A follower that has had no message from a leader for this long is considered to have been partitioned. If the next
/// message shows that the follower is behind, its stall counts from the last message before the partition.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

/// A period in which a follower's commit index has not advanced, although the leader's is higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// How long it has lasted.
    pub duration: Duration,
    /// The highest commit index that any leader has reported.
    pub leader_commit: Index,
}

/// The state that a follower keeps to detect a [`Stall`].
#[derive(Debug, Default)]
pub(crate) struct StallWatch {
    leader_commit: Index,
    /// The follower's commit index when it was last found to be behind the leader, and the time at which that stall
    /// began. The stall is over as soon as the commit index has a different value.
    behind: Option<(Index, Instant)>,
    /// The follower's commit index after the last message from a leader, and the time of that message.
    heard: Option<(Index, Instant)>,
}

impl StallWatch {
    /// Records a message from a leader with `leader_commit`. `commit_index` is the follower's own, after handling the
    /// message.
    pub(crate) fn hear(&mut self, leader_commit: Index, commit_index: Index, now: Instant) {
        self.leader_commit = self.leader_commit.max(leader_commit);
        let heard = self.heard.replace((commit_index, now));
        if leader_commit > commit_index && self.since(commit_index).is_none() {
            let cut =
                heard.filter(|&(index, at)| index == commit_index && now - at >= CUT_OFF_AFTER);
            self.behind = cut.or(self.heard);
        }
    }

    /// The current stall, if any, given the follower's current `commit_index`.
    pub(crate) fn stall(&self, commit_index: Index, now: Instant) -> Option<Stall> {
        let duration = now.saturating_duration_since(self.since(commit_index)?);
        Some(Stall { duration, leader_commit: self.leader_commit })
    }

    fn since(&self, commit_index: Index) -> Option<Instant> {
        self.behind.filter(|(index, _)| *index == commit_index).map(|(_, since)| since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_begins_when_the_leader_is_ahead_and_ends_with_any_progress() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut watch = StallWatch::default();
        watch.hear(5, 5, at(9));
        assert_eq!(watch.stall(5, at(10)), None);

        watch.hear(7, 5, at(10));
        watch.hear(9, 5, at(11));
        watch.hear(8, 5, at(12));
        let stall = Stall { duration: Duration::from_secs(3), leader_commit: 9 };
        assert_eq!(watch.stall(5, at(13)), Some(stall));
        assert_eq!(watch.stall(6, at(13)), None);

        watch.hear(9, 6, at(14));
        assert_eq!(watch.stall(6, at(15)).map(|it| it.duration), Some(Duration::from_secs(1)));
    }

    #[test]
    fn a_follower_that_comes_back_behind_has_stalled_since_it_was_cut_off() {
        let start = Instant::now();
        let back = start + 3 * CUT_OFF_AFTER;
        let mut watch = StallWatch::default();
        watch.hear(5, 5, start);
        watch.hear(90, 5, back);
        assert_eq!(watch.stall(5, back).map(|it| it.duration), Some(back - start));
    }
}

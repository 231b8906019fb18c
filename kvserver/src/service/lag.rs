//! Whether a peer applies committed entries too late, even though it makes progress.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use oarlock_raft::Index;

/// A peer lags if it has not applied an entry this long after it has heard of its commit.
const LAG_MAX: Duration = Duration::from_secs(2);

/// Samples of the leader's commit index.
#[derive(Default)]
pub(super) struct LagWatch {
    /// The samples that are not due yet, the oldest first.
    recent: VecDeque<(Instant, Index)>,
    due: Index,
}

impl LagWatch {
    /// Notes what is `committed` by `now`. Returns the highest index that has been committed for [`LAG_MAX`].
    pub(super) fn sample(&mut self, committed: Index, now: Instant) -> Index {
        self.recent.push_back((now, committed));
        while let Some(&(at, index)) = self.recent.front()
            && now - at >= LAG_MAX
        {
            self.due = self.due.max(index);
            self.recent.pop_front();
        }
        self.due
    }
}

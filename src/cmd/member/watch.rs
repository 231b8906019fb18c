//! Tracks a membership change: decides which progress lines to print, and when to time out.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oarlock_raft::ChangeState;
use oarlock_shards::admin::messages::{COPY_TIME_MAX, is_copying};
use oarlock_shards::admin::retry::Retry;
use oarlock_shards::node::Overview;

/// How long a change may take without progress, unless the operator gives a time.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to keep retrying while the leader reports too few reachable voters.
///
/// The leader decides which voters are reachable from its most recent contact with each. It therefore needs a moment to
/// notice a node that has just started.
const UNREACHABLE_FOR_MAX: Duration = Duration::from_secs(2);

const NO_LEADER: &str =
    "waiting for a leader, which needs a majority of the nodes; see `oarlock health`";

pub(super) struct Watch {
    began: Instant,
    /// The operator's `--timeout`. Unlike the default timeout, it is not extended by progress.
    timeout: Option<Duration>,
    retry: Retry,
    /// The progress lines that describe the most recently observed state.
    lines: Vec<String>,
    /// All progress lines seen so far. Only a line that has not been seen before counts as progress.
    seen: BTreeSet<String>,
    last_progress_at: Instant,
    /// If the change is waiting for groups other than group 1, a description of what each is waiting for. Otherwise
    /// empty.
    waits: Vec<String>,
    /// Since when the leader has been saying that too few voters answer.
    unreachable_since: Option<Instant>,
}

impl Watch {
    pub(super) fn new(timeout: Option<Duration>, now: Instant) -> Self {
        let mut retry = Retry::new(timeout.unwrap_or(DEFAULT_TIMEOUT));
        retry.note_progress(now);
        Self {
            began: now,
            timeout,
            retry,
            lines: Vec::new(),
            seen: BTreeSet::new(),
            last_progress_at: now,
            waits: Vec::new(),
            unreachable_since: None,
        }
    }

    /// Records the `state` of the change and, with several groups, the cluster's `overview`. Returns the lines to
    /// print.
    pub(super) fn observe(
        &mut self,
        state: &ChangeState,
        overview: Option<&Overview>,
        now: Instant,
    ) -> Vec<String> {
        self.unreachable_since = None;

        // While group 1 waits for the other groups to move their replicas, it reports `Committing` with its unchanged
        // configuration, which is not a joint one.
        let is_of_others = matches!(state, ChangeState::Committing(nodes) if !nodes.is_joint());
        let overview = overview.filter(|overview| is_of_others && !overview.nodes_of.is_empty());
        self.waits = overview.map_or_default(|overview| overview.waits.clone());
        let lines = overview.map_or_else(|| vec![state.to_string()], |_| self.waits.clone());

        if lines.iter().any(|line| !self.seen.contains(line)) {
            self.last_progress_at = now;
        }
        let is_alive = |it| {
            self.last_progress_at == now
                || (is_copying(it) && now < self.last_progress_at + COPY_TIME_MAX)
        };
        if self.timeout.is_none() && overview.is_some_and(is_alive) {
            self.retry.note_progress(now);
        }
        self.seen.extend(lines.iter().cloned());

        let earlier = std::mem::replace(&mut self.lines, lines);
        self.lines.iter().filter(|line| !earlier.contains(line)).cloned().collect()
    }

    /// Records a reply that there is no leader. Returns the line to print, unless it was just printed.
    pub(super) fn observe_no_leader(&mut self) -> Option<&'static str> {
        let earlier = std::mem::replace(&mut self.lines, vec![NO_LEADER.to_owned()]);
        (earlier != self.lines).then_some(NO_LEADER)
    }

    /// Records the leader's reply that too few voters are reachable. Returns whether to give up.
    pub(super) fn observe_unreachable(&mut self, now: Instant) -> bool {
        let since = *self.unreachable_since.get_or_insert(now);
        now >= since + UNREACHABLE_FOR_MAX || self.is_over(now)
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.retry.is_over(now)
    }

    /// Pauses before the next request.
    pub(super) fn pause(&self) {
        self.retry.pause();
    }

    /// The total time that the change was allowed, in seconds.
    pub(super) fn seconds(&self) -> u64 {
        self.retry.end().duration_since(self.began).as_secs()
    }

    /// Returns the timeout message for a change that is still waiting for groups other than group 1, or `None` if it is
    /// not waiting for them.
    pub(super) fn unfinished(&self) -> Option<String> {
        (!self.waits.is_empty()).then(|| {
            format!(
                "not done within {} s: {}. The change continues in the background: `oarlock group \
                 list` shows its progress, and `oarlock group cancel` keeps a node that is being \
                 drained",
                self.seconds(),
                self.waits.join("; ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use oarlock_raft::{Configuration, PeerId};
    use oarlock_shards::GroupId;

    use super::*;

    const COPY: &str = "group 2 is being copied to node 4";
    const LEADER: &str = "group 2 waits for a leader";

    /// Lets `watch` see a change that waits for `wait`.
    fn observe(watch: &mut Watch, wait: &str, now: Instant) -> Vec<String> {
        let mut overview = Overview::default();
        overview.nodes_of.insert(GroupId(2), [PeerId(4)].into());
        overview.waits.push(wait.to_owned());
        let state = ChangeState::Committing(Configuration::of_voters([PeerId(1)]));
        watch.observe(&state, Some(&overview), now)
    }

    #[test]
    fn a_change_fails_only_if_too_many_voters_stay_unreachable() {
        let began = Instant::now();
        let later = began + UNREACHABLE_FOR_MAX;
        let mut watch = Watch::new(None, began);
        assert!(!watch.observe_unreachable(began));
        observe(&mut watch, COPY, began);
        assert!(!watch.observe_unreachable(later));
        assert!(watch.observe_unreachable(later + UNREACHABLE_FOR_MAX));

        assert!(Watch::new(Some(Duration::ZERO), began).observe_unreachable(began));
    }

    #[test]
    fn copying_replicas_extends_the_default_timeout_but_not_an_explicit_one() {
        let began = Instant::now();
        let later = began + 10 * DEFAULT_TIMEOUT;
        let mut watch = Watch::new(None, began);
        assert_eq!(observe(&mut watch, COPY, began), [COPY]);
        assert!(observe(&mut watch, COPY, later).is_empty() && !watch.is_over(later));
        observe(&mut watch, COPY, began + COPY_TIME_MAX);
        assert!(watch.is_over(began + COPY_TIME_MAX));

        let mut watch = Watch::new(None, began);
        observe(&mut watch, LEADER, later);
        observe(&mut watch, LEADER, later + DEFAULT_TIMEOUT);
        assert!(watch.is_over(later + DEFAULT_TIMEOUT));
        let error = watch.unfinished().unwrap();
        assert!(error.contains(LEADER) && error.contains("oarlock group cancel"), "{error}");

        let mut watch = Watch::new(Some(DEFAULT_TIMEOUT), began);
        observe(&mut watch, COPY, began);
        assert!(watch.is_over(began + DEFAULT_TIMEOUT));
    }
}

//! Keeps enough history from earlier rounds to distinguish a persistent fault from a transient one.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use oarlock_kvserver::MemberRole;
use oarlock_shards::node::Overview;

use super::view::{ClusterView, Reconciliation, Release, Trend};

/// A member lags if it has not applied what another member had applied this long ago.
const LAG_MAX: Duration = Duration::from_secs(3);

/// During the first [`LAG_MAX`] after this node starts observing a group, it has no history to measure lag in time. A
/// member then counts as lagging if it is this many entries behind.
const LAG_ENTRIES_MAX: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Trends {
    groups: BTreeMap<u64, GroupHistory>,
    /// During a slot migration: the number of slots of each group, and since when those numbers have not changed.
    moving: Option<(BTreeMap<u64, usize>, Instant)>,
    /// The slot ranges that, in the last round, a migration's source group had released but no group had taken over.
    /// Each comes with the time since which that has been so.
    open_releases: Vec<(Release, Instant)>,
    /// The controller's latest overview, and since when it has been waiting for the same things.
    reconciliation: Option<(Overview, Instant)>,
}

#[derive(Debug, Default)]
struct GroupHistory {
    /// For each recent round of reports, its start time and the highest applied index among the group's replicas,
    /// oldest first. Only the first element may be older than [`LAG_MAX`].
    applied: VecDeque<(Instant, u64)>,
    due_index: u64,
    changing_since: Option<Instant>,
    leaderless_since: BTreeMap<u64, Instant>,
}

impl Trends {
    /// Records the cluster view from the round of reports that started at `began`.
    pub(super) fn observe(&mut self, view: &ClusterView, is_moving: bool, began: Instant) {
        let slots = view.slots();
        self.groups.retain(|group, _| slots.contains_key(group));
        for &group in slots.keys() {
            self.groups.entry(group).or_default().observe(view, group, began);
        }

        let with_beginning = |release: Release| {
            let since = self.open_since(&release).unwrap_or(began);
            (release, since)
        };
        self.open_releases = view.open_releases().into_iter().map(with_beginning).collect();

        let unchanged = self.moving.take().filter(|(earlier, _)| *earlier == slots);
        self.moving = is_moving.then(|| unchanged.unwrap_or((slots, began)));
    }

    fn open_since(&self, release: &Release) -> Option<Instant> {
        self.open_releases.iter().find(|(open, _)| open == release).map(|(_, since)| *since)
    }

    /// Records the `overview` from the round that started at `began`. It is `None` if the controller manages no
    /// replicas.
    pub(super) fn observe_reconciliation(&mut self, overview: Option<Overview>, began: Instant) {
        let earlier = self.reconciliation.take();
        self.reconciliation = overview.map(|overview| {
            let unchanged = earlier.filter(|(earlier, _)| earlier.waits == overview.waits);
            (overview, unchanged.map_or(began, |(_, since)| since))
        });
    }

    /// Adds the trends to a view that was taken at `now`.
    pub(super) fn add_to(&self, view: &mut ClusterView, now: Instant) {
        let age = |since: Instant| now.saturating_duration_since(since);
        let trend = |past: &GroupHistory| Trend {
            due_index: past.due_index,
            changing_for: past.changing_since.map_or_default(age),
            leaderless_for: past.leaderless_since.iter().map(|(it, at)| (*it, age(*at))).collect(),
        };
        view.trends = self.groups.iter().map(|(group, past)| (*group, trend(past))).collect();
        view.move_stalled_for = self.moving.as_ref().map_or_default(|it| age(it.1));
        let with_age =
            |release: Release| self.open_since(&release).map(|since| (release, age(since)));
        view.ownerless_for = view.open_releases().into_iter().filter_map(with_age).collect();
        view.reconciliation = self.reconciliation.as_ref().map(|(overview, since)| {
            Reconciliation { overview: overview.clone(), unchanged_for: age(*since) }
        });
    }
}

impl GroupHistory {
    fn observe(&mut self, view: &ClusterView, group: u64, began: Instant) {
        let statuses = || view.statuses(group);
        let is_old = |(at, _): &(Instant, u64)| began.saturating_duration_since(*at) >= LAG_MAX;
        let applied = statuses().map(|status| status.last_applied).max().unwrap_or(0);
        // A round in which no other member replied says nothing about the group's progress.
        if statuses().count() > 1 {
            self.applied.push_back((began, applied));
        }
        while self.applied.get(1).is_some_and(is_old) {
            self.applied.pop_front();
        }

        self.due_index = match self.applied.front() {
            Some(oldest) if is_old(oldest) => oldest.1,
            _ => applied.saturating_sub(LAG_ENTRIES_MAX),
        };

        let leader = statuses().find(|status| status.leader == Some(status.id));
        let is_changing =
            leader.is_some_and(|it| it.members.iter().any(|it| it.role != MemberRole::Voter));
        self.changing_since = is_changing.then(|| self.changing_since.unwrap_or(began));

        // If this node cannot reach the leader, it learns about it only from the other voters. Learners are ignored,
        // because they may keep naming a leader that is gone.
        let has_leader = leader.is_some()
            || statuses().any(|status| {
                let own = status.members.iter().find(|member| member.id == status.id);
                status.leader.is_some() && own.is_some_and(|own| own.role != MemberRole::Learner)
            });
        let leaderless = statuses().filter(|status| has_leader && status.leader.is_none());
        let since = |node| (node, self.leaderless_since.get(&node).copied().unwrap_or(began));
        self.leaderless_since = leaderless.map(|status| since(status.id.0)).collect();
    }
}

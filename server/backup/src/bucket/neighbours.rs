//! Detects other live clusters that write to the same bucket prefix. That is the sign of a split brain: a standby was
//! promoted or a backup was restored, and the old site has come back.
//!
//! A cluster counts as live if its head objects change between two checks. No clocks are compared.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::layout::ClusterFolder;
use crate::error::Error;

/// The time between two checks while the prefix has no other cluster, and while it has one.
const INTERVAL_ALONE: Duration = Duration::from_secs(600);
const INTERVAL_SHARED: Duration = Duration::from_secs(120);

/// How long a cluster counts as live after a change. An idle cluster updates its heads every five minutes.
const LIVE_FOR: Duration = Duration::from_secs(600);

/// The name and the `ETag` of each head object of one cluster.
type Heads = Vec<(String, String)>;

#[derive(Default)]
pub(crate) struct Neighbours {
    checked_at: Option<Instant>,
    /// When a check last succeeded.
    recorded_at: Option<Instant>,
    /// The other clusters by their ids, with their heads and the time at which those were last seen to change.
    clusters: BTreeMap<u64, (Heads, Option<Instant>)>,
}

impl Neighbours {
    /// Checks the other clusters at the prefix of `own` if that is due, which it is at least once per `period`.
    pub(crate) fn check_if_due(&mut self, own: &ClusterFolder, period: Duration) {
        let interval = if self.clusters.is_empty() { INTERVAL_ALONE } else { INTERVAL_SHARED };
        if self.checked_at.is_some_and(|at| at.elapsed() < interval.min(period)) {
            return;
        }
        self.checked_at = Some(Instant::now());
        match heads_of_others(own) {
            Ok(found) => self.record(found, Instant::now()),
            Err(error) => log::debug!("cannot check the bucket for other clusters: {error}"),
        }
    }

    fn record(&mut self, found: BTreeMap<u64, Heads>, now: Instant) {
        let mut earlier = std::mem::take(&mut self.clusters);
        // Only one node checks at a time. After a long pause, a change may come from a cluster that has since stopped.
        if self.recorded_at.replace(now).is_some_and(|at| now.duration_since(at) > LIVE_FOR) {
            earlier.clear();
        }
        for (id, heads) in found {
            let changed_at = earlier.get(&id).and_then(|(known, changed_at)| {
                // A head that has disappeared is no sign of life: the operator may be deleting the folder.
                let has_events = heads.iter().any(|head| !known.contains(head));
                if has_events { Some(now) } else { *changed_at }
            });
            self.clusters.insert(id, (heads, changed_at));
        }
    }

    /// The ids of the other clusters that have recently written to the prefix.
    pub(crate) fn live(&self) -> Vec<u64> {
        let is_recent = |at: Instant| at.elapsed() < LIVE_FOR;
        let live = self.clusters.iter().filter(|(_, (_, at))| at.is_some_and(is_recent));
        live.map(|(id, _)| *id).collect()
    }
}

fn heads_of_others(own: &ClusterFolder) -> Result<BTreeMap<u64, Heads>, Error> {
    let mut found = BTreeMap::new();
    for other in ClusterFolder::all_at(&own.place)? {
        if other.cluster_id != own.cluster_id {
            let heads = other.heads().objects()?.into_iter().map(|it| (it.name, it.tag));
            found.insert(other.cluster_id, heads.collect());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_whose_heads_change_is_live() {
        let heads = |tag: &str| vec![("group-1".to_owned(), tag.to_owned())];
        let mut neighbours = Neighbours::default();
        let now = Instant::now();
        neighbours.record([(7, heads("a")), (8, heads("a")), (9, heads("a"))].into(), now);
        assert!(neighbours.live().is_empty());

        for _ in 0..2 {
            neighbours.record([(7, heads("a")), (8, heads("b")), (9, Vec::new())].into(), now);
            assert_eq!(neighbours.live(), [8]);
        }
    }

    #[test]
    fn a_change_during_a_long_pause_between_checks_is_not_a_sign_of_life() {
        let found = |tag: &str| BTreeMap::from([(7, vec![("group-1".to_owned(), tag.to_owned())])]);
        let mut neighbours = Neighbours::default();
        let now = Instant::now();
        neighbours.record(found("a"), now);
        neighbours.record(found("b"), now + 2 * LIVE_FOR);
        assert!(neighbours.live().is_empty());
    }
}

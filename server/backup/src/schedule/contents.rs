//! What each node's backup destination contains, and what can be restored from all destinations together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use oarlock_bucket::Bucket;
use serde::{Deserialize, Serialize};

use crate::schedule::restorable::{BackupPlace, Restorable};

/// A `DestinationContents` lists at most this many backups.
const BACKUPS_MAX: usize = 64;

/// The end time of a log that is still being written.
pub(super) const GOES_ON: u64 = u64::MAX;

/// An inventory of one node's backup directory or bucket. The times are Unix times in seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationContents {
    /// The directory on the node's machine, or the bucket's address.
    pub(crate) place: String,
    pub(super) is_bucket: bool,
    /// Whether the directory is on the disk of the node's data.
    pub(super) is_beside_data: bool,
    /// How many seconds ago the node listed the bucket, or `None` if it has not done so yet.
    pub(super) age_seconds: Option<u64>,
    /// When the node last inspected its destination, by its own clock.
    pub(super) looked_at: Option<u64>,
    /// The start times of the scheduled backups, oldest first. If there are too many, only a sample is listed.
    pub(super) backups: Vec<u64>,
    pub(super) backup_count: usize,
    /// For each group, the times between which the log has no gap. It may end with [`GOES_ON`].
    pub(super) logs: BTreeMap<u64, RangeInclusive<u64>>,
    /// The groups whose log in the bucket does not continue from the newest backup.
    pub(super) gaps: Vec<u64>,
    /// Whether the bucket has lost its newest backup, or the head that names it.
    pub(super) has_lost_newest: bool,
    /// How long the oldest entry that this node has not archived yet has been waiting.
    pub(super) lag_seconds: u64,
}

impl DestinationContents {
    /// The inventory of a bucket that has not been listed yet.
    pub(super) fn for_bucket(bucket: &Bucket) -> Self {
        Self { place: bucket.to_string(), is_bucket: true, ..Self::default() }
    }

    /// Takes the ascending `times` of the backups.
    pub(super) fn set_backups(&mut self, times: &[u64]) {
        self.backup_count = times.len();
        let step = times.len().div_ceil(BACKUPS_MAX - 1).max(1);
        self.backups = times.iter().step_by(step).chain(times.last()).copied().collect();
        self.backups.dedup();
    }

    pub(super) fn newest(&self) -> Option<u64> {
        self.backups.last().copied()
    }

    pub(super) fn has_bucket_of(&self, other: &Self) -> bool {
        self.is_bucket && other.is_bucket && self.place == other.place
    }
}

/// Returns the most recent inventory of the bucket that `own` describes. The candidates are `own` and those of the
/// other nodes' `all_contents` that describe the same bucket.
pub(super) fn freshest<'a>(
    own: &'a DestinationContents,
    all_contents: impl Iterator<Item = &'a DestinationContents>,
) -> &'a DestinationContents {
    let same = all_contents.filter(|other| other.has_bucket_of(own));
    [own].into_iter().chain(same).min_by_key(|it| it.age_seconds.unwrap_or(u64::MAX)).unwrap_or(own)
}

/// Returns the start time of this node's `failed_backup`, if the other nodes should be told of it.
///
/// Every node that hears of a failed upload makes an extra backup. One with another destination would repeat that for
/// as long as this node's bucket fails, without repairing anything.
pub(super) fn upload_to_announce<'a>(
    failed_backup: Option<u64>,
    own: &DestinationContents,
    mut others: impl Iterator<Item = &'a DestinationContents>,
) -> Option<u64> {
    failed_backup.filter(|_| own.is_bucket && others.all(|other| other.has_bucket_of(own)))
}

/// Computes what can be restored at time `now` from the nodes' `all_contents`, for a cluster with these `groups`.
pub(super) fn restorable(
    all_contents: &BTreeMap<u64, &DestinationContents>,
    groups: &[u64],
    now: u64,
) -> Restorable {
    let mut places: Vec<(Option<u64>, &DestinationContents, u64)> = Vec::new();
    for (&node, contents) in all_contents {
        if !contents.is_bucket {
            places.push((Some(node), contents, contents.lag_seconds));
        } else if places.iter().all(|(_, known, _)| !known.has_bucket_of(contents)) {
            let writers = all_contents.values().filter(|it| it.has_bucket_of(contents));
            let lag = writers.map(|it| it.lag_seconds).max().unwrap_or(0);
            places.push((None, freshest(contents, all_contents.values().copied()), lag));
        }
    }

    let last_span_of = |group| {
        let span = |(_, contents, lag): &(_, &DestinationContents, u64)| {
            let span = contents.logs.get(group)?;
            Some(*span.start()..=now.saturating_sub(*lag).min(*span.end()))
        };
        last_span(places.iter().filter_map(span).collect())
    };
    let spans: Option<Vec<_>> = groups.iter().map(last_span_of).collect();
    let backups: BTreeSet<u64> =
        places.iter().flat_map(|(_, it, _)| it.backups.iter().copied()).collect();
    let moments = spans.and_then(|spans| {
        let since = spans.iter().map(|span| *span.start()).max()?;
        let until = spans.iter().map(|span| *span.end()).min()?;
        Some(*backups.range(since..).next()?..=until).filter(|moments| !moments.is_empty())
    });

    let place = |&(node, contents, _): &(Option<u64>, &DestinationContents, u64)| BackupPlace {
        node,
        address: None,
        place: contents.place.clone(),
        is_beside_data: contents.is_beside_data,
        backups: contents.backup_count,
        newest: contents.newest(),
        logged_groups: groups
            .iter()
            .copied()
            .filter(|group| contents.logs.contains_key(group))
            .collect(),
    };
    Restorable {
        from: moments.as_ref().map(|moments| *moments.start()),
        until: moments.map(|moments| *moments.end()),
        places: places.iter().map(place).collect(),
    }
}

/// Returns the time span that ends last, extended backwards by the spans that overlap or touch it. A group's log is
/// spread over several nodes' archives, and so over several spans, if a replica has moved from one node to another.
fn last_span(mut spans: Vec<RangeInclusive<u64>>) -> Option<RangeInclusive<u64>> {
    spans.sort_by_key(|span| *span.end());
    let last = spans.pop()?;
    let join = |since: u64, span: &RangeInclusive<u64>| {
        if *span.end() >= since { since.min(*span.start()) } else { since }
    };
    Some(spans.iter().rev().fold(*last.start(), join)..=*last.end())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(backups: &[u64], logs: &[(u64, RangeInclusive<u64>)]) -> DestinationContents {
        let mut contents = DestinationContents {
            logs: logs.iter().cloned().collect(),
            ..DestinationContents::default()
        };
        contents.set_backups(backups);
        contents
    }

    fn moments(all_contents: &[&DestinationContents], groups: &[u64]) -> Option<(u64, u64)> {
        let found = restorable(&(1..).zip(all_contents.iter().copied()).collect(), groups, 100);
        found.from.zip(found.until)
    }

    #[test]
    fn point_in_time_recovery_needs_a_backup_and_every_groups_later_log_on_any_machine() {
        let first = contents(&[10, 40], &[(1, 0..=GOES_ON), (2, 0..=50)]);
        let second = DestinationContents { lag_seconds: 3, ..contents(&[], &[(2, 30..=GOES_ON)]) };
        assert_eq!(moments(&[&first, &second], &[1, 2]), Some((10, 97)));
        assert_eq!(moments(&[&first], &[1, 2]), Some((10, 50)));
        assert_eq!(moments(&[&second], &[2]), None);
        assert_eq!(moments(&[&first, &second], &[1, 2, 3]), None);

        let backups_only = contents(&[10, 40], &[]);
        assert_eq!(moments(&[&backups_only, &second], &[2]), Some((40, 97)));
    }

    #[test]
    fn the_most_recent_listing_of_a_shared_bucket_is_used() {
        let for_bucket = |age, contents| DestinationContents {
            is_bucket: true,
            age_seconds: Some(age),
            ..contents
        };
        let old = for_bucket(500, contents(&[10, 40], &[(1, 10..=GOES_ON)]));
        let new = for_bucket(5, contents(&[40], &[(1, 40..=GOES_ON)]));
        assert_eq!(moments(&[&old, &new], &[1]), Some((40, 100)));
    }

    #[test]
    fn a_holding_of_many_backups_names_the_oldest_and_the_newest() {
        let many = contents(&(1..=1000).collect::<Vec<_>>(), &[]);
        assert_eq!((many.backups[0], many.newest(), many.backup_count), (1, Some(1000), 1000));
        assert!(many.backups.len() <= BACKUPS_MAX);
    }

    #[test]
    fn a_failed_upload_is_not_announced_to_nodes_with_another_destination() {
        let destination = |place: &str| DestinationContents {
            place: place.to_owned(),
            is_bucket: place.starts_with("s3://"),
            ..DestinationContents::default()
        };
        let announced = |own: &str, others: [&str; 2]| {
            upload_to_announce(Some(40), &destination(own), others.map(destination).iter())
        };
        assert_eq!(announced("s3://shop", ["s3://shop", "s3://shop"]), Some(40));
        assert_eq!(announced("s3://shop", ["s3://shop", "s3://other"]), None);
        assert_eq!(announced("s3://shop", ["s3://shop", "/backups"]), None);
        assert_eq!(announced("/backups", ["/backups", "/backups"]), None);
    }
}

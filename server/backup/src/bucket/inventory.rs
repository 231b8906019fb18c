//! Determines from a bucket's listings what can be restored of one cluster, and deletes the objects that are not
//! needed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use oarlock_bucket::{Bucket, Object};

use super::head;
use super::layout::ClusterFolder;
use super::log_objects::{LogObject, Pages};
use super::manifest::Manifest;
use crate::archive::names::unix_time;
use crate::error::Error;
use crate::names::{Origin, time_in};

/// A tolerance for clock skew. If no backup contains a group, its log objects are deleted by their time instead of
/// their index. An object is then deleted only if it is at least this much older than the oldest backup.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);

/// What the listings have shown.
#[derive(Debug, Default)]
pub(crate) struct BucketListing {
    /// The Unix times of the scheduled backups that have all their chunks, the oldest first.
    pub(crate) backups: Vec<u64>,
    /// For each group, the time of the oldest backup from which its log continues to the end without a gap.
    pub(crate) logged_since: BTreeMap<u64, u64>,
    /// How many requests the listing of the logs has taken.
    pub(crate) pages: u32,
}

/// A cached summary of a manifest, so that the manifest is read only once.
struct ManifestSummary {
    object: Object,
    origin: Origin,
    began: u64,
    /// `None` if the manifest is damaged.
    content: Option<Content>,
}

struct Content {
    last_indexes: BTreeMap<u64, u64>,
    /// The [`digest`] of each chunk's name, and the chunk's length.
    chunks: Vec<(u64, u64)>,
}

/// Returns the first 64 bits of the SHA-256 that is a chunk's `name`, as a compact key for the chunk. At worst, a
/// collision keeps an unused chunk from being deleted.
fn digest(name: &str) -> u64 {
    name.get(..16).and_then(|begin| u64::from_str_radix(begin, 16).ok()).unwrap_or(0)
}

pub(crate) struct Inventory {
    pub(crate) cluster: ClusterFolder,
    /// The oldest first.
    outlines: Vec<ManifestSummary>,
    /// The backups whose defect has already been logged.
    reported: BTreeSet<String>,
    /// The chunks that the last cleanup found unused. The next one deletes them if they are still unused.
    doomed: BTreeSet<u64>,
    /// A manifest whose name has a later Unix time than this was written with a wrong clock.
    pub(crate) latest: u64,
}

impl Inventory {
    pub(crate) fn new(cluster: ClusterFolder) -> Self {
        Self {
            cluster,
            outlines: Vec::new(),
            reported: BTreeSet::new(),
            doomed: BTreeSet::new(),
            latest: u64::MAX,
        }
    }

    /// Lists the backups, and the logs of `groups`.
    pub(crate) fn list_contents(&mut self, groups: &[u64]) -> Result<BucketListing, Error> {
        self.read_manifests()?;
        let chunks = self.cluster.chunks().objects()?;
        let present: BTreeSet<_> = chunks.iter().map(|it| (digest(&it.name), it.bytes)).collect();

        let mut whole = Vec::new();
        for outline in self
            .outlines
            .iter()
            .filter(|it| it.origin == Origin::Schedule && it.began <= self.latest)
        {
            let Some(content) = &outline.content else { continue };
            match content.chunks.iter().find(|chunk| !present.contains(chunk)) {
                None => whole.push((outline.began, &content.last_indexes)),
                Some((digest, _)) if self.reported.insert(outline.object.name.clone()) => {
                    log::warn!(
                        "{} cannot be restored: {}… is missing, or has changed",
                        self.cluster.backups().address_of(&outline.object.name),
                        self.cluster.chunks().address_of(&format!("{digest:016x}"))
                    );
                }
                Some(_) => {}
            }
        }

        let mut listing = BucketListing {
            backups: whole.iter().map(|(began, _)| *began).collect(),
            ..BucketListing::default()
        };
        for &group in groups {
            let mut ranges = Vec::new();
            for page in Pages::from(&self.cluster.log_of(group), 0) {
                page?.into_iter().for_each(|it| add_range(&mut ranges, it.first..=it.last));
                listing.pages += 1;
            }
            let first = ranges.last().map_or(1, |range| *range.start());
            let goes_on = |last: &BTreeMap<u64, u64>| last.get(&group).unwrap_or(&0) + 1 >= first;
            let oldest = whole.iter().find(|(_, last_indexes)| goes_on(last_indexes));
            listing.logged_since.extend(oldest.map(|(began, _)| (group, *began)));
        }
        Ok(listing)
    }

    /// Whether a restore would find that the newest backup, or the head object that names it, is missing. Call
    /// [`list_contents`](Self::list_contents) first.
    ///
    /// Returns `false` if the head cannot be fetched at the moment. That failure must not delay the next backup, which
    /// overwrites the head anyway.
    pub(crate) fn has_lost_newest(&self) -> bool {
        let was_listed = |name: &str| self.outlines.iter().any(|it| it.object.name == name);
        head::check_listed_backups(&self.cluster, was_listed)
            .inspect_err(|error| log::warn!("the newest backup may be lost: {error}"))
            .is_err_and(|error| !matches!(error, Error::Unavailable(_)))
    }

    fn read_manifests(&mut self) -> Result<(), Error> {
        let backups = self.cluster.backups();
        let objects = backups.objects()?;
        let is_same = |one: &Object, other: &Object| one.name == other.name && one.tag == other.tag;
        // Read damaged manifests again, so that one bad read does not get the chunks of an intact backup deleted.
        self.outlines.retain(|known| {
            known.content.is_some() && objects.iter().any(|it| is_same(it, &known.object))
        });

        for object in objects {
            let is_known = self.outlines.iter().any(|known| is_same(&known.object, &object));
            let Some((origin, began)) = time_in(&object.name).filter(|_| !is_known) else {
                continue;
            };
            let content = match Manifest::read(&backups, &object.name) {
                Ok(manifest) => Some(Content {
                    last_indexes: manifest
                        .groups
                        .iter()
                        .map(|(group, it)| (*group, it.last_index))
                        .collect(),
                    chunks: manifest.chunks().map(|it| (digest(&it.name), it.bytes)).collect(),
                }),
                Err(error @ Error::Unavailable(_)) => return Err(error),
                Err(error) => {
                    if self.reported.insert(object.name.clone()) {
                        log::warn!("a backup cannot be restored: {error}");
                    }
                    None
                }
            };
            self.outlines.push(ManifestSummary { object, origin, began, content });
        }
        for outline in self.outlines.iter_mut().filter(|it| it.began > self.latest) {
            outline.began = outline.object.written_at.map_or(outline.began, i64::unsigned_abs);
        }
        self.outlines.sort_by_key(|outline| outline.began);
        Ok(())
    }

    /// Deletes the scheduled backups that [are not kept](kept), along with the chunks and log objects that no remaining
    /// backup needs. `every` is the interval between backups, and `time_max` is the longest time that a backup can
    /// take.
    pub(crate) fn remove_old(
        &mut self,
        (every, keep): (Duration, u32),
        time_max: Duration,
    ) -> Result<(), Error> {
        self.read_manifests()?;
        let latest = self.latest;
        let is_scheduled =
            |it: &ManifestSummary| it.origin == Origin::Schedule && it.began <= latest;
        let times: Vec<_> =
            self.outlines.iter().filter(|it| is_scheduled(it)).map(|it| it.began).collect();
        let kept = kept(&times, every.as_secs(), keep as usize);
        let old: Vec<_> = self
            .outlines
            .extract_if(.., |it| is_scheduled(it) && !kept.contains(&it.began))
            .collect();

        let backups = self.cluster.backups();
        backups.delete(&old.iter().map(|it| it.object.name.clone()).collect::<Vec<_>>())?;
        for outline in &old {
            log::info!("removed the old backup {}", backups.address_of(&outline.object.name));
        }
        // Delete no chunks and no log objects if a manifest could not be read. That manifest may be intact, and its
        // backup may need any of them.
        if self.outlines.iter().any(|it| it.origin == Origin::Schedule && it.content.is_none()) {
            self.doomed.clear();
            return Ok(());
        }
        self.remove_unused_chunks(&old, time_max)?;
        self.remove_old_log()
    }

    /// Deletes the chunks that no manifest refers to, if the previous call found them unused too.
    ///
    /// One check is not enough, because a backup that is in progress has no manifest yet, so its chunks look unused.
    /// Such a backup may have uploaded a new chunk up to `time_max` ago. It may also be reusing a chunk of one of the
    /// backups that were just `removed`.
    fn remove_unused_chunks(
        &mut self,
        removed: &[ManifestSummary],
        time_max: Duration,
    ) -> Result<(), Error> {
        let digests_in = |outlines: &[ManifestSummary]| -> BTreeSet<u64> {
            outlines
                .iter()
                .flat_map(|it| &it.content)
                .flat_map(|it| &it.chunks)
                .map(|(digest, _)| *digest)
                .collect()
        };
        let used = digests_in(&self.outlines);
        let freed = digests_in(removed);
        let written_by = unix_time().saturating_sub(time_max).as_secs().cast_signed();

        let folder = self.cluster.chunks();
        let mut unused = folder.objects()?;
        unused.retain(|chunk| {
            let digest = digest(&chunk.name);
            let is_old = chunk.written_at.is_some_and(|at| at < written_by);
            digest != 0
                && !used.contains(&digest)
                && (is_old || freed.contains(&digest) || self.doomed.contains(&digest))
        });
        let earlier =
            std::mem::replace(&mut self.doomed, unused.iter().map(|it| digest(&it.name)).collect());
        let twice = unused
            .into_iter()
            .map(|chunk| chunk.name)
            .filter(|name| earlier.contains(&digest(name)));
        Ok(folder.delete(&twice.collect::<Vec<_>>())?)
    }

    /// Removes the log from before the oldest scheduled backup.
    fn remove_old_log(&self) -> Result<(), Error> {
        let scheduled = self.outlines.iter().filter(|it| it.origin == Origin::Schedule);
        let kept: Vec<_> = scheduled
            .filter_map(|it| Some((it.began, &it.content.as_ref()?.last_indexes)))
            .collect();
        let Some(&(began, in_oldest)) = kept.first() else { return Ok(()) };

        for group in self.cluster.logged_groups()? {
            // After all nodes were rolled back, a later backup may have fewer entries than an earlier one.
            let lowest = kept.iter().filter_map(|(_, last_indexes)| last_indexes.get(&group)).min();
            let index_max = lowest.filter(|_| in_oldest.contains_key(&group));
            let is_old = |object: &LogObject| match index_max {
                Some(index_max) => object.last <= *index_max,
                None => lowest.is_none() && object.time + CLOCK_MARGIN < Duration::from_secs(began),
            };
            // Delete the receipts first, because a receipt without its object looks like a loss. They are listed
            // separately, because a bucket may have receipts whose log objects were deleted earlier.
            remove_oldest(&self.cluster.receipts_of(group), is_old)?;
            remove_oldest(&self.cluster.log_of(group), is_old)?;
        }
        Ok(())
    }
}

/// Deletes the log objects or receipts in `folder` that are old. Stops listing at the first page that has a newer one.
fn remove_oldest(folder: &Bucket, is_old: impl Fn(&LogObject) -> bool) -> Result<(), Error> {
    let mut old = Vec::new();
    for page in Pages::from(folder, 0) {
        let mut page = page?;
        let count = page.len();
        page.retain(&is_old);
        let is_last = page.len() < count;
        old.extend(page.into_iter().map(|object| object.name));
        if is_last {
            break;
        }
    }
    Ok(folder.delete(&old)?)
}

/// Selects the backups to keep, given their ascending Unix `times`. Time is divided into periods of `every` seconds. Of
/// the newest `keep` periods that have a backup, the first and the last backup of each period are kept.
///
/// Counting periods instead of backups ensures that the unscheduled backups that are made after a gap in the log do not
/// cause older backups to be deleted.
fn kept(times: &[u64], every: u64, keep: usize) -> BTreeSet<u64> {
    let periods = times.chunk_by(|one, next| one / every == next / every).rev().take(keep);
    periods.flat_map(|times| [times[0], times[times.len() - 1]]).collect()
}

/// Appends `new` to the sorted `ranges`, and merges it with the ranges that it overlaps or adjoins. No range in
/// `ranges` may end later than `new`.
pub(super) fn add_range(ranges: &mut Vec<RangeInclusive<u64>>, mut new: RangeInclusive<u64>) {
    while let Some(touching) = ranges.pop_if(|last| last.end() + 1 >= *new.start()) {
        new = *touching.start().min(new.start())..=*new.end();
    }
    ranges.push(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_backups_in_one_period_do_not_evict_those_of_older_periods() {
        assert_eq!(kept(&[5, 110, 201, 220, 240, 260], 100, 2), [110, 201, 260].into());
    }

    #[test]
    fn a_late_object_closes_the_gap_between_earlier_ones() {
        let mut ranges = Vec::new();
        for (new, count) in [(1..=3, 1), (6..=7, 2), (9..=9, 3), (4..=10, 1)] {
            add_range(&mut ranges, new);
            assert_eq!(ranges.len(), count);
        }
        assert_eq!(ranges[0], 1..=10);
    }
}

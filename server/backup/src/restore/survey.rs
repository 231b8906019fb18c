//! Describes the sources for an operator: the backups, the times that can be restored, and the archived entries.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use oarlock_kvserver::SLOTS;
use oarlock_shards::GroupId;
use oarlock_shards::node::FIRST;
use oarlock_storage::Entry;
use oarlock_storage::inspect::Scratch;

use super::base::Base;
use super::replay::{Groups, replay_route};
use super::route::{Observer, Route};
use super::scan::Goal;
use super::sources::Sources;
use super::until::{Moment, Until};
use crate::archive::chain::Chain;

/// How many times `survey` may start over with a fresh list of backups. It starts over when running nodes have deleted
/// a backup while it was being read. The limit is needed because nodes may replace backups faster than they can be
/// read.
const RENEWALS_MAX: usize = 3;

/// One backup, or the directory of a node.
pub struct Backup {
    pub path: PathBuf,
    pub bytes: u64,
    /// When a scheduled backup began, or else the last time in its log.
    pub time: Option<Moment>,
    /// The number of its keys, or why it cannot be restored.
    pub keys: Result<u64, String>,
}

pub struct Survey {
    /// The oldest first.
    pub backups: Vec<Backup>,
    /// `None` if there is no archive.
    pub archive_bytes: Option<u64>,
    /// The time windows in which point-in-time recovery is possible.
    pub spans: Vec<RangeInclusive<Moment>>,
    /// Why a restore up to the archive's end would fail.
    pub defect: Option<String>,
}

/// Reads all backups and the whole archive.
pub fn survey(sources: &Sources, scratch: &Arc<Scratch>, observer: &dyn Observer) -> Survey {
    let mut found = survey_once(sources, scratch, observer);
    let mut renewed = sources.renewed();
    for _ in 0..RENEWALS_MAX {
        let is_spoiled =
            found.backups.is_empty() || found.spans.is_empty() || found.defect.is_some();
        let Some(sources) = renewed.filter(|_| is_spoiled) else { break };
        found = survey_once(&sources, scratch, observer);
        renewed = sources.renewed();
    }
    found
}

fn survey_once(sources: &Sources, scratch: &Arc<Scratch>, observer: &dyn Observer) -> Survey {
    let read_and_tell = |base| {
        let backup = read(base, scratch, observer);
        if let Ok(keys) = backup.keys {
            observer.step(&format!("{} is whole, with {keys} keys", backup.path.display()));
        }
        (base, backup)
    };
    let mut backups: Vec<_> = sources.bases.iter().map(read_and_tell).collect();
    // Running nodes remove old backups.
    backups.retain(|(base, _)| !base.is_gone());
    backups.sort_by_key(|(_, backup)| backup.time);

    let mut spans: Vec<RangeInclusive<Moment>> = Vec::new();
    for (base, backup) in backups.iter().filter(|(_, it)| it.keys.is_ok() && sources.has_archive())
    {
        if spans.last().is_none_or(|span| backup.time > Some(*span.end())) {
            spans.extend(span_from(sources, base, scratch, observer));
        }
    }

    let defect = defect_of_end(sources, scratch, observer);
    let archive_bytes = sources.archive_bytes();
    Survey {
        backups: backups.into_iter().map(|(_, backup)| backup).collect(),
        archive_bytes,
        spans,
        defect,
    }
}

fn defect_of_end(
    sources: &Sources,
    scratch: &Arc<Scratch>,
    observer: &dyn Observer,
) -> Option<String> {
    let may_have_log = sources.has_archive() || sources.has_bucket();
    let heads = if may_have_log {
        match Groups::replay(sources, Until::Latest, scratch, observer) {
            Ok(groups) => groups.check_heads(sources),
            Err(why) => return Some(format!("the last writes cannot be restored: {why}")),
        }
    } else {
        sources.check_heads([])
    };
    heads.err().map(|why| format!("the last writes may be missing: {why}"))
}

fn read(base: &Base, scratch: &Arc<Scratch>, observer: &dyn Observer) -> Backup {
    let alone = Sources::of(base.clone());
    let groups = Groups::replay(&alone, Until::End, scratch, observer);
    let ended =
        groups.iter().flat_map(Groups::routes).filter_map(|route| route.scan.end.time).max();
    Backup {
        path: base.path.clone(),
        bytes: base.bytes(),
        time: base.began().or(ended.map(Moment::second)),
        keys: groups.map(|groups| groups.keys()).map_err(|error| error.to_string()),
    }
}

/// Returns the range of times, in whole seconds, to which the cluster can be restored by starting from `base`. The logs
/// of all groups must cover that range without a gap.
fn span_from(
    sources: &Sources,
    base: &Base,
    scratch: &Arc<Scratch>,
    observer: &dyn Observer,
) -> Option<RangeInclusive<Moment>> {
    let from_base =
        |group| Route::from_base(sources, base, group, Goal::End, scratch, observer).ok()?;
    let first = from_base(FIRST)?;
    let removals = completed_removals(&first, scratch, observer);
    let end_of = |route: &Route<'_>| {
        if let Some(warning) = route.warning() {
            observer.warn(&warning);
        }
        let was_removed =
            removals.get(&route.group).is_some_and(|at| route.scan.end.time >= Some(*at));
        let has_no_slots = || {
            replay_route(route, scratch, observer)
                .is_ok_and(|it| (0..SLOTS).all(|slot| !it.serves(slot)))
        };
        if was_removed && route.obstacle.is_none() && has_no_slots() {
            first.scan.end.time
        } else {
            route.scan.end.time
        }
    };

    let mut begin = Some(first.scan.dated_from?).max(base.began());
    let mut end = end_of(&first);
    let in_base = base.further_groups();
    for &group in &in_base {
        let route = from_base(group)?;
        begin = begin.max(route.scan.first_time.filter(|_| route.log.base().index > 0));
        end = end.min(end_of(&route));
    }
    for (&group, &opened) in
        first.scan.openings.iter().filter(|(group, _)| !in_base.contains(group))
    {
        let is_older = removals.get(&group).is_some_and(|at| Some(*at) < begin);
        if !is_older {
            let route = Route::from_start(sources, group, Goal::End, observer);
            end = end.min(route.as_ref().and_then(end_of).max(Some(opened)));
        }
    }
    let span = begin?.second().plus_seconds(1)..=end?.just_before().second();
    if let Some(step) = first.describe_last_step().filter(|_| span.is_empty()) {
        observer.warn(&format!(
            "no range of times is shown for {}, because {step}. Restore without --until, or with a log index",
            base.path.display()
        ));
    }
    Some(span).filter(|span| !span.is_empty())
}

/// Returns the groups that were removed, each with the time at which its removal began. `first` is the route of group
/// 1, whose log records the removals.
///
/// That log also contains removals that were refused or cancelled. To filter them out, the log is replayed, and only
/// the groups that no longer exist at its end are returned.
fn completed_removals(
    first: &Route<'_>,
    scratch: &Arc<Scratch>,
    observer: &dyn Observer,
) -> BTreeMap<GroupId, Moment> {
    let mut removals = first.scan.removals.clone();
    if !removals.is_empty() {
        let open = replay_route(first, scratch, observer).map(|state| state.open_groups());
        removals.retain(|group, _| open.as_ref().is_ok_and(|open| !open.contains(group)));
    }
    removals
}

/// Iterates over all archived entries of `group`. Warns the `observer` at each gap, and calls `on_damage` if a damaged
/// file caused it.
pub fn archived_entries(
    sources: &Sources,
    group: GroupId,
    observer: &dyn Observer,
    mut on_damage: impl FnMut(),
) -> impl Iterator<Item = Entry> {
    let mut chain = Chain::at(sources.folders(group), 1);
    let mut has_begun = false;
    std::iter::from_fn(move || {
        loop {
            if let Some(entry) = chain.next() {
                has_begun = true;
                return Some(entry);
            }
            if let Some(why) = chain.obstacle().filter(|_| has_begun || chain.is_defective()) {
                observer.warn(&format!("{group}: {why}"));
            }
            if chain.is_defective() {
                on_damage();
            }
            chain = Chain::at(sources.folders(group), chain.resumes_at()?);
        }
    })
}

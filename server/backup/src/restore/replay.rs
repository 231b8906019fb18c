//! Replays all groups up to the recovery target, and merges them into one group. Fails unless every hash slot is
//! restored completely, with the data that it had at the target.

use std::sync::Arc;

use oarlock_kvserver::{DATABASES, SLOTS};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, Merged, Replayed};
use oarlock_storage::inspect::Scratch;
use oarlock_storage::{Entry, Snapshot};

use super::clock_warnings::{LogEnd, describe_ends_before_step, describe_jumps};
use super::route::{Observer, Route};
use super::scan::Goal;
use super::sources::Sources;
use super::until::{Moment, Until};
use crate::archive::names::unix_time;
use crate::error::Error;

/// A tolerance for the end times of the groups' archived logs. While all groups are running and being archived, their
/// logs end within this many seconds of each other. A log that ends earlier is taken to be incomplete.
pub(super) const UNEVEN_SECONDS_MAX: i64 = 10;

const ADVICE: &str = "If other machines have backups or an archive, pass copies of them with --with DIR. `oarlock \
     backup list` shows what can be restored";

/// The state of a cluster as one group.
pub struct Restored {
    pub(super) snapshot: Snapshot,
    pub keys: u64,
    /// For each group, where it is from and where it ends.
    pub descriptions: Vec<String>,
    /// Whether the last writes may be missing, because some group was restored to the end of a single node's log or
    /// archive. That node may have lagged behind the cluster.
    pub may_lack_writes: bool,
    /// The defect of a damaged object in a bucket, whose entries were read from other objects instead.
    pub bucket_damage: Option<String>,
    /// Why a bucket may have had later writes.
    pub lost_end: Option<String>,
    /// Why the restored point may not be the target time: a clock was wrong.
    pub clock_doubt: Option<String>,
}

struct Group<'a> {
    route: Route<'a>,
    state: Replayed,
}

/// The groups as they were at one moment. The first is group 1.
pub(super) struct Groups<'a>(Vec<Group<'a>>);

/// Restores the cluster of `sources` as it was at `until`.
pub fn replay(
    sources: &Sources,
    until: Until,
    scratch: &Arc<Scratch>,
    observer: &dyn Observer,
) -> Result<Restored, Error> {
    let groups = Groups::replay(sources, until, scratch, observer)?;
    let wants_end = matches!(until, Until::Latest | Until::End);
    let lost_end = if wants_end { groups.check_heads(sources).err() } else { None };
    let gap = groups.routes().find_map(|route| route.obstacle.clone());
    let gap = gap.filter(|_| until == Until::End && sources.has_bucket());
    let lost_end = gap.or(lost_end.map(|error| error.to_string()));

    if until == Until::Latest && sources.has_archive() {
        groups.warn_of_uneven_ends(observer);
    }

    for warning in groups.clock_warnings(sources, until) {
        observer.warn(&warning);
    }

    let Groups(groups) = groups;
    if let Some(base) = groups.iter().filter_map(|it| it.route.base).find(|it| it.may_be_foreign())
    {
        observer.warn(&format!(
            "{} was made while the earlier backups in its folder were damaged, so it may be from a different cluster \
             with the same id, such as one that was started empty. Check the data. To restore an earlier backup, \
             give its address as `oarlock backup list` shows it",
            base.path.display()
        ));
    }
    for warning in groups.iter().filter_map(|it| it.route.warning()) {
        observer.warn(&warning);
    }
    let describe = |Group { route, .. }: &Group<'_>| {
        let base =
            route.base.map_or("the archive".to_owned(), |base| base.path.display().to_string());
        format!("{}: from {base}, up to {}", route.group, route.describe_end())
    };
    let descriptions = groups.iter().map(describe).collect();
    let may_lack_writes = (wants_end && sources.has_archive_of_one_node())
        || groups.iter().any(|it| it.route.is_from_node() && !it.route.scan.is_reached);

    let bucket_damage = groups.iter().find_map(|it| it.route.bucket_damage.clone());
    let clock_doubt = groups.iter().find_map(|it| it.route.clock_doubt.clone());

    // Keep the routes alive until the merge is done. The states still read from the source files, and the routes
    // prevent a node from starting to use those files.
    let (_routes, states): (Vec<_>, Vec<_>) = Groups(groups).into_parts().unzip();
    let (snapshot, keys) = merged(states, scratch, observer)?;
    Ok(Restored {
        snapshot,
        keys,
        descriptions,
        may_lack_writes,
        bucket_damage,
        lost_end,
        clock_doubt,
    })
}

/// The `states` of all groups as the snapshot of one, and its number of keys.
pub(super) fn merged(
    mut states: Vec<Replayed>,
    scratch: &Scratch,
    observer: &dyn Observer,
) -> Result<(Snapshot, u64), Error> {
    observer.progress(&|| "writing the data".to_owned());
    let mut first = states.remove(0);
    first.skip_fencing_numbers(fencing_floor());
    let Merged { snapshot, incomplete, .. } =
        first.merge_on_disk(states, scratch).map_err(Error::Failed)?;
    if let Some(slots) = incomplete.first() {
        return Err(Error::Failed(format!(
            "no group has all keys of slot {}. {ADVICE}",
            slots.start
        )));
    }
    let keys = keys_of(&Replayed::new(FIRST, Some(&snapshot), &[]).map_err(Error::Failed)?);
    Ok((snapshot, keys))
}

/// Prefixes `error` with any loss of objects that `heads` reports, since that loss may explain it.
fn with_losses(error: Error, heads: Result<(), Error>) -> Error {
    match heads {
        Ok(()) => error,
        Err(lost) => Error::Failed(format!("{lost}; {error}")),
    }
}

pub(super) fn keys_of(state: &Replayed) -> u64 {
    state.keyspace().tree.totals().sum(0..DATABASES).records
}

impl<'a> Groups<'a> {
    pub(super) fn replay(
        sources: &'a Sources,
        until: Until,
        scratch: &Arc<Scratch>,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        let lacking = |group| with_losses(missing(group, until), sources.check_heads([]));
        let mut named = None;
        let goal = match until {
            Until::Latest | Until::End => Goal::End,
            Until::Time(moment) => Goal::Time(moment),
            Until::Entry(group, index) => {
                let route = Route::choose(sources, group, Goal::Index(index), scratch, observer)?;
                let route = named.insert(route.ok_or_else(|| lacking(group))?);
                if !route.scan.is_reached {
                    return Err(too_short(route, None));
                }
                route.scan.of_others.or(route.scan.end.time.map(Goal::Time)).unwrap_or(Goal::End)
            }
        };
        let mut replay = |group| {
            let route = match named.take_if(|it| it.group == group) {
                None => Route::choose(sources, group, goal, scratch, observer)?
                    .map(|it| check_past(&it, until).and_then(|()| check_dated(it, goal)))
                    .transpose()?,
                named => named,
            };
            route
                .map(|route| {
                    Ok::<_, Error>(Group { state: replay_route(&route, scratch, observer)?, route })
                })
                .transpose()
        };

        let mut groups = vec![replay(FIRST)?.ok_or_else(|| lacking(FIRST))?];
        let mut absent = None;
        for group in groups[0].state.open_groups() {
            match replay(group)? {
                Some(replayed) => groups.push(replayed),
                None => absent = Some(group),
            }
        }

        let mut groups = Self(groups);
        let are_all_served = (0..SLOTS).all(|slot| groups.0.iter().any(|it| it.state.serves(slot)));
        if let Some(group) = absent.filter(|_| !are_all_served) {
            return Err(lacking(group));
        }
        if let Err(short) = groups.check_ends(sources, until, are_all_served) {
            return Err(with_losses(short, groups.check_heads(sources)));
        }
        groups.undo_early_deletions(scratch, observer)?;
        if until == Until::Latest && sources.has_archive() {
            warn_of_old_end(
                groups.routes().filter_map(Route::complete_until).max(),
                sources,
                observer,
            );
        }
        Ok(groups)
    }

    /// Fails if the log of a group that may have keys ends too early.
    ///
    /// With a time or an index as the target, each log must reach that target. With `Until::Latest`, a log must not end
    /// before the newest scheduled backup, or well before the other groups' logs. But the groups are read one after
    /// another, so in a running cluster a log that was read early merely looks short. Such a log is accepted if it has
    /// grown enough since.
    ///
    /// If the clock was set back after the newest backup, a complete log may end before the time in that backup's name.
    /// Group 1's log then replaces the name as the reference: it is known to continue beyond the backup, and the other
    /// logs must end about when it does.
    fn check_ends(
        &self,
        sources: &Sources,
        until: Until,
        are_all_served: bool,
    ) -> Result<(), Error> {
        let ends = self
            .0
            .iter()
            .filter(|_| sources.has_archive())
            .filter_map(|it| it.route.complete_until());
        let expected = ends.max().map(|end| end.plus_seconds(-UNEVEN_SECONDS_MAX));

        let first = &self.0[0].route;
        let is_name_ahead = first.covers_newest_backup && first.was_clock_set_back();
        let newest = sources.newest().filter(|_| !is_name_ahead);

        for Group { route, state } in &self.0 {
            let is_short = match until {
                Until::End => false,
                _ if route.obstacle.is_some() => true,
                // The log of an idle node has no timestamp to compare.
                _ if route.is_from_node() && !sources.has_archive() => false,
                Until::Latest if !route.covers_newest_backup && route.scan.end.time < newest => {
                    true
                }
                Until::Latest => expected.is_some_and(|end| {
                    route.complete_until() < Some(end) && !route.has_grown_to(end)
                }),
                Until::Time(_) | Until::Entry(..) => !route.scan.is_reached,
            };
            let matters = route.group == FIRST
                || !are_all_served
                || (0..SLOTS).any(|slot| state.serves(slot));
            if is_short && matters {
                let step = self.routes().find_map(Route::describe_last_step);
                return Err(too_short(route, step));
            }
        }
        Ok(())
    }

    /// Warns if the restored logs end far apart, which `check_ends` accepts while the cluster is running.
    fn warn_of_uneven_ends(&self, observer: &dyn Observer) {
        let serving = self.0.iter().filter(|it| (0..SLOTS).any(|slot| it.state.serves(slot)));
        let ends: Vec<Moment> = serving.filter_map(|it| it.route.complete_until()).collect();
        if let Some((first, last)) = ends.iter().min().zip(ends.iter().max())
            && first.plus_seconds(UNEVEN_SECONDS_MAX) < *last
        {
            observer.warn(&format!(
                "the groups are restored to different times, from {first} to {last}, because the archive grew while \
                 it was being read. For a single point in time, give a time to --until"
            ));
        }
    }

    /// Describes where a wrong clock may hide missing writes, although the logs do not prove that.
    fn clock_warnings(&self, sources: &Sources, until: Until) -> Vec<String> {
        match until {
            Until::Time(target) => {
                let undoubted = self.routes().filter(|it| it.clock_doubt.is_none());
                describe_jumps(target, undoubted.map(|it| (it.group, &it.scan.jumps)))
            }
            // A bucket needs no clock to show that a log is truncated, because it has head objects.
            Until::Latest if sources.has_archive_of_one_node() => {
                let serving =
                    self.0.iter().filter(|it| (0..SLOTS).any(|slot| it.state.serves(slot)));
                let end_of = |Group { route, .. }: &Group<'_>| {
                    let time = route.scan.end.time?;
                    Some(LogEnd { group: route.group, time, step_back: route.step_after_base() })
                };
                describe_ends_before_step(&serving.filter_map(end_of).collect::<Vec<_>>())
            }
            Until::Latest | Until::End | Until::Entry(..) => Vec::new(),
        }
    }

    /// Fails if a bucket may have lost its newest backup, or the end of a group's log.
    pub(super) fn check_heads(&self, sources: &Sources) -> Result<(), Error> {
        let at_their_ends = self.routes().filter(|route| !route.scan.is_reached);
        sources.check_heads(at_their_ends.map(|route| (route.group, route.scan.end.last.index)))
    }

    /// Handles a slot migration that was in progress at the recovery target. If a group has deleted migrated slots that
    /// no other restored group has, this replays that group again and stops before the deletion.
    ///
    /// The situation arises because the leaders' clocks differ slightly, so the restored logs do not end at exactly the
    /// same real time. The source group of the migration may already have begun to delete slots that the restored
    /// destination group has not taken over yet. In real time, that deletion happened after the end of the
    /// destination's restored log, so it is correct to leave it out.
    fn undo_early_deletions(
        &mut self,
        scratch: &Arc<Scratch>,
        observer: &dyn Observer,
    ) -> Result<(), Error> {
        while let Some(slot) =
            (0..SLOTS).find(|slot| !self.0.iter().any(|it| it.state.has_whole(*slot)))
        {
            let deletions = self.0.iter().enumerate().flat_map(|(nth, Group { route, state })| {
                let of_slot = route.scan.deletions.iter().filter(|(it, place)| {
                    it.slots.contains(&slot) && place.last.index < state.index()
                });
                of_slot.map(move |(it, place)| (it.num, nth, *place))
            });
            let Some((_, nth, place)) = deletions.max_by_key(|(num, ..)| *num) else {
                return Err(Error::Failed(format!(
                    "no group has all keys of slot {slot}, which has moved. {ADVICE}"
                )));
            };

            let group = &mut self.0[nth];
            group.route.scan.end = place;
            group.state = replay_route(&group.route, scratch, observer)?;
        }
        Ok(())
    }

    pub(super) fn into_parts(self) -> impl Iterator<Item = (Route<'a>, Replayed)> {
        self.0.into_iter().map(|it| (it.route, it.state))
    }

    pub(super) fn routes(&self) -> impl Iterator<Item = &Route<'a>> {
        self.0.iter().map(|it| &it.route)
    }

    /// The keys of all groups. A key that is moving may count twice.
    pub(super) fn keys(&self) -> u64 {
        self.0.iter().map(|it| keys_of(&it.state)).sum()
    }
}

pub(super) fn replay_route(
    route: &Route<'_>,
    scratch: &Arc<Scratch>,
    observer: &dyn Observer,
) -> Result<Replayed, Error> {
    let Route { group, log, scan, .. } = route;
    let last = scan.end.last.index;
    let tell = |entry: &Entry| {
        observer.progress(&|| format!("replaying {group}: entry {} of {last}", entry.id.index));
    };

    let mut chain = log.chain();
    let entries = log.entries(&mut chain).take_while(|entry| entry.id.index <= last).inspect(tell);
    let state = Replayed::from_stream(*group, log.history.snapshot.as_ref(), entries, scratch);
    let state = state.map_err(|why| Error::Failed(format!("{group}: {why}")))?;
    if state.index() < last {
        let why = chain.obstacle().map_or_else(String::new, |why| format!(" ({why})"));
        return Err(Error::Failed(format!(
            "files of {group} were removed during the restore, or cannot be read again{why}; stop the nodes, or restore from a copy"
        )));
    }
    Ok(state)
}

/// Fails for a time that neither the first group's log nor this machine's clock has reached.
fn check_past(route: &Route<'_>, until: Until) -> Result<(), Error> {
    let now = Moment::from_seconds(unix_time().as_secs() + 1);
    match until {
        Until::Time(moment) if route.group == FIRST && !route.scan.is_reached && moment > now => {
            Err(Error::Failed(format!(
                "{moment} is in the future, since it is {now}; check the time zone, and this machine's clock"
            )))
        }
        _ => Ok(()),
    }
}

/// Fails if it is unknown whether the last writes of `route` happened before `goal`, because they have no timestamp.
fn check_dated(route: Route<'_>, goal: Goal) -> Result<Route<'_>, Error> {
    if goal.moment().is_some()
        && route.scan.end.time.is_none()
        && route.scan.end.undated.is_none()
        && route.group == FIRST
    {
        return Err(Error::Failed(format!(
            "that moment is before the cluster's first write. {ADVICE}"
        )));
    }
    let Some((first, moment)) = route.scan.end.undated.zip(goal.moment()) else { return Ok(route) };
    Err(Error::Failed(format!(
        "the entries {first} to {} of {} have no timestamp, because their leader was not archiving; they may be from \
         before or after {moment}. Find the last good one with `oarlock log dump`, and give its index to --until. Or \
         restore one of the backups that `oarlock backup list` shows",
        route.scan.end.last.index, route.group
    )))
}

/// Warns if the archive ends well before the current time.
///
/// An archive that the nodes could not write to looks the same as the archive of a cluster that has stopped. Only the
/// operator can tell which it is.
pub(super) fn warn_of_old_end(end: Option<Moment>, sources: &Sources, observer: &dyn Observer) {
    let now = Moment::from_seconds(unix_time().as_secs());
    let Some(end) = end.filter(|end| end.plus_seconds(UNEVEN_SECONDS_MAX) < now) else { return };
    let fix = if sources.has_archive_of_one_node() {
        "If the cluster has accepted writes since then, other machines have them; give copies of their --backup-dir"
    } else {
        "If the cluster has accepted writes since then, only its nodes have them; give one node's data directory"
    };
    observer.warn(&format!(
        "cluster {}: this archive ends at {end}, and it is {now}. {fix} to `oarlock restore`, with --with DIR",
        sources.cluster_id
    ));
}

fn missing(group: GroupId, until: Until) -> Error {
    let when =
        if matches!(until, Until::Latest | Until::End) { "" } else { " from before that moment" };
    let may_be_time =
        matches!(until, Until::Entry(named, ..60) if named == group && group != FIRST);
    let hint = if may_be_time { " A time is written as 2027-01-04T13:20:05Z." } else { "" };
    Error::Failed(format!("there is no copy of {group}{when}.{hint} {ADVICE}"))
}

/// `clock_step` describes a clock that was set back, which may be why the log looks too short.
fn too_short(route: &Route<'_>, clock_step: Option<String>) -> Error {
    let why = route.obstacle.clone().or(clock_step);
    let why = why.map_or_else(String::new, |why| format!(" ({why})"));
    Error::Failed(format!(
        "the log of {} ends too early, with {}{why}. {ADVICE}, and `--until end` restores everything that is available",
        route.group,
        route.describe_end()
    ))
}

/// Returns the lower bound for the fencing tokens of the restored cluster: the current time in microseconds since the
/// Unix epoch. It is above every token that any cluster has issued so far.
///
/// The highest token in the restored data would not be enough, because the old cluster may have issued more tokens
/// after the restored point, and the sources need not show how many. The clock is a safe bound. The old cluster's
/// tokens started at 0 or at an earlier result of this function, and a group commits fewer than a million entries per
/// second, so the tokens cannot have overtaken the clock.
pub fn fencing_floor() -> u64 {
    unix_time().as_micros() as u64
}

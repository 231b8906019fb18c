//! Chooses the snapshot from which one group is replayed: the newest that is not beyond the goal.

use std::path::PathBuf;
use std::time::Duration;

use oarlock_kvserver::Timestamp;
use oarlock_kvserver::sharding::{Maintenance, RequestReader};
use oarlock_shards::GroupId;
use oarlock_storage::inspect::{History, Scratch};
use oarlock_storage::{Entry, EntryId};

use super::base::{Base, Origin};
use super::clock_steps::{ClockStep, step_affecting};
use super::scan::{Goal, Scan, scan};
use super::sources::Sources;
use super::until::Moment;
use crate::archive::chain::{Chain, Folders};
use crate::archive::names::unix_time;
use crate::error::Error;

/// A running cluster archives a log entry at least this often, even while it is idle.
pub const IDLE_MAX: Duration = Duration::from_secs(330);

/// Receives progress reports from long-running work.
pub trait Observer {
    /// Called many times per second. The observer calls `line` only if it wants to show the progress.
    fn progress(&self, line: &dyn Fn() -> String);

    /// Reports a completed step of a long operation.
    fn step(&self, _result: &str) {}

    /// Reports a defect that the operation may be able to work around.
    fn warn(&self, warning: &str);
}

/// A group's snapshot, and the log that follows it: first in the same directory, and then in the archives.
pub(super) struct Log {
    pub(super) history: History,
    pub(super) folders: Folders,
}

impl Log {
    pub(super) fn base(&self) -> EntryId {
        self.history.snapshot.as_ref().map_or_default(|it| it.meta.last_included)
    }

    /// The last entry in the directory.
    fn last(&self) -> EntryId {
        self.history.entries.last().map_or(self.base(), |it| it.id)
    }

    /// The entries that follow those in the directory.
    pub(super) fn chain(&self) -> Chain {
        let last = self.history.entries.last();
        Chain::after(self.folders.clone(), self.last(), last.map(|it| it.data.clone()))
    }

    pub(super) fn entries(&self, chain: &mut Chain) -> impl Iterator<Item = Entry> {
        self.history.entries.iter().cloned().chain(chain)
    }

    /// The index and the timestamp of the entries after `index`, including those beyond a gap in the archive.
    fn timestamps_after(&self, index: u64) -> impl Iterator<Item = (u64, Timestamp)> {
        let mut chain = Chain::at(self.folders.clone(), self.last().index.max(index) + 1);
        let archived = std::iter::from_fn(move || {
            loop {
                if let Some(entry) = chain.next() {
                    return Some(entry);
                }
                chain = Chain::at(self.folders.clone(), chain.resumes_at()?);
            }
        });

        let mut reader = RequestReader::default();
        let own = self.history.entries.iter().filter(move |it| it.id.index > index).cloned();
        // Requests that are logged in pieces are left out, because they are timestamped long before their last piece.
        let whole = own.chain(archived).filter(|it| !Maintenance::is_in(&it.data));
        whole.filter_map(move |it| Some((it.id.index, reader.read(&it)?.timestamp?)))
    }
}

/// A plan for restoring one group: the backup or node directory to start from (the base), and the log to replay after
/// it. The log extends to the recovery target, or as close to it as possible.
pub(super) struct Route<'a> {
    pub(super) group: GroupId,
    /// `None` if the archive has the log from its first entry on.
    pub(super) base: Option<&'a Base>,
    pub(super) log: Log,
    pub(super) scan: Scan,
    /// Why the log cannot be read any further, although later entries exist.
    pub(super) obstacle: Option<String>,
    /// The archive's file in which the log ends with an unfinished write.
    pub(super) torn_file: Option<PathBuf>,
    /// A damaged object in a bucket that this route avoids.
    pub(super) bucket_damage: Option<String>,
    /// Why the route may not end at the target time, although its log reaches that time.
    pub(super) clock_doubt: Option<String>,
    /// Whether the route is known, without relying on timestamps, to get at least as far as the newest backup. Only
    /// `choose` sets this.
    pub(super) covers_newest_backup: bool,
}

impl<'a> Route<'a> {
    /// Returns the first route that reaches `goal`, or otherwise the one that gets furthest.
    pub(super) fn choose(
        sources: &'a Sources,
        group: GroupId,
        goal: Goal,
        scratch: &Scratch,
        observer: &dyn Observer,
    ) -> Result<Option<Self>, Error> {
        let mut best: Option<Self> = None;
        let mut damage = None;
        let mut bucket_damage = None;
        let mut of_nodes = Vec::new();
        let mut has_read_newest = false;
        for base in &sources.bases {
            // Skip a backup that is known to have started after the target time. Also skip backups with a known start
            // time once a route has been found. They are tried newest first, and an older backup would stop at the same
            // gap in the archive. But a backup that was named by a clock that was ahead need not be the newest.
            let has_newest = best.as_ref().is_some_and(|it| !it.may_be_postdated());
            let is_in_vain = base
                .began()
                .is_some_and(|began| has_newest || goal.moment().is_some_and(|it| began > it));
            if is_in_vain {
                continue;
            }
            match Self::from_base(sources, base, group, goal, scratch, observer) {
                Ok(Some(route)) if route.is_from_node() => of_nodes.push(route),
                Ok(Some(route)) if route.scan.is_reached => {
                    return Ok(Some(route.despite(bucket_damage)));
                }
                Ok(route) => {
                    has_read_newest |= route.is_some() && base.began() == sources.newest();
                    best = route.into_iter().chain(best).max_by_key(|it| it.scan.end.last);
                }
                Err(error @ Error::Unavailable(_)) => return Err(error),
                Err(error) => {
                    observer.warn(&format!("{} is skipped: {error}", base.path.display()));
                    if base.is_in_bucket() && !base.is_gone() {
                        bucket_damage.get_or_insert(error.to_string());
                    }
                    damage.get_or_insert(error);
                }
            }
        }

        // Among the nodes' directories, prefer the latest term. A deposed leader's log may end with entries that a
        // later term has overwritten.
        let rank = |route: &Self| (route.scan.is_reached, route.scan.end.last);
        let of_node = of_nodes.into_iter().max_by_key(|it| (it.log.last().term, rank(it)));
        let mut best = of_node.into_iter().chain(best).max_by_key(rank);
        if let Some(route) = &mut best {
            // If the clock was set back between two backups, the one with the earlier name gets further. A damaged
            // backup might have got further still.
            route.covers_newest_backup = route.began() == sources.newest()
                || (has_read_newest && damage.is_none() && sources.has_archive());
        }
        match (best.or_else(|| Self::from_start(sources, group, goal, observer)), damage) {
            (None, Some(damage)) => Err(damage),
            (route, _) => Ok(route.map(|route| route.despite(bucket_damage))),
        }
    }

    fn despite(self, bucket_damage: Option<String>) -> Self {
        Self { bucket_damage: bucket_damage.or(self.bucket_damage), ..self }
    }

    pub(super) fn from_base(
        sources: &Sources,
        base: &'a Base,
        group: GroupId,
        goal: Goal,
        scratch: &Scratch,
        observer: &dyn Observer,
    ) -> Result<Option<Self>, Error> {
        let tell = |doing: &str| observer.progress(&|| doing.to_owned());
        let mut index_max = Some(if let Goal::Index(index) = goal { index } else { u64::MAX });
        while let Some(index) = index_max {
            let Some(history) = base.read(group, index, scratch, &tell)? else { break };
            let log = Log { history, folders: sources.folders(group) };
            index_max = log.base().index.checked_sub(1);
            if let Some(route) = Self::along(log, Some(base), group, goal, observer) {
                return Ok(Some(route));
            }
        }
        Ok(None)
    }

    pub(super) fn from_start(
        sources: &Sources,
        group: GroupId,
        goal: Goal,
        observer: &dyn Observer,
    ) -> Option<Self> {
        let log = Log { history: History::default(), folders: sources.folders(group) };
        Self::along(log, None, group, goal, observer)
    }

    fn along(
        log: Log,
        base: Option<&'a Base>,
        group: GroupId,
        goal: Goal,
        observer: &dyn Observer,
    ) -> Option<Self> {
        let tell = |index: u64| {
            observer.progress(&|| format!("reading the log of {group}: entry {index}"));
        };
        let scan_from = |trusted_from: u64| {
            let mut chain = log.chain();
            let entries = log.entries(&mut chain).inspect(|entry| tell(entry.id.index));
            let found = scan(log.base(), entries, goal, trusted_from)?;
            Some((found, chain))
        };

        let (mut scan, mut chain) = scan_from(0)?;
        let mut clock_doubt = None;
        if let Some(target) = goal.moment().filter(|_| scan.is_reached) {
            let first_end = scan.end.last.index;
            let mut later =
                log.timestamps_after(first_end).inspect(|(index, _)| tell(*index)).peekable();
            let around_end = scan.end.timestamp.zip(later.peek().copied());
            let step_forward = around_end
                .and_then(|(last, (index, next))| ClockStep::skipping(target, last, index, next));

            let later = later.map(|(index, timestamp)| (index, Moment(timestamp.wall)));
            if let Some(step) = step_affecting(target, later).or(step_forward) {
                clock_doubt = Some(describe_step(group, step, target, first_end));
                if step.to <= target {
                    (scan, chain) = scan_from(step.index)?;
                }
            }
        }

        let obstacle = chain.obstacle().filter(|_| !scan.is_reached);
        if let Some(damage) = chain.bucket_damage.as_ref().filter(|_| obstacle.is_none()) {
            observer.warn(&format!("an object is skipped: {damage}"));
        }
        let torn_file = if scan.is_reached { None } else { chain.torn_file() };
        let has_entries = scan.end.last.index > 0;
        has_entries.then_some(Self {
            group,
            base,
            log,
            scan,
            obstacle,
            torn_file,
            bucket_damage: chain.bucket_damage,
            clock_doubt,
            covers_newest_backup: false,
        })
    }

    /// The route contains every write that was acknowledged before this time.
    pub(super) fn complete_until(&self) -> Option<Moment> {
        self.scan.end.time.max(self.began().filter(|_| !self.was_clock_set_back()))
    }

    /// Whether the clock was set back after the route's backup. The time in the backup's name then cannot be compared
    /// with the timestamps at the end of the log.
    pub(super) fn was_clock_set_back(&self) -> bool {
        self.step_after_base().is_some() || self.is_postdated()
    }

    pub(super) fn step_after_base(&self) -> Option<ClockStep> {
        self.scan.last_step.filter(|step| step.index > self.log.last().index)
    }

    /// Describes the last time that the clock was set back after the route's base, if the log shows that.
    pub(super) fn describe_last_step(&self) -> Option<String> {
        Some(format!("the clock of {} was {}", self.group, self.step_after_base()?))
    }

    /// When the route's backup began, according to its name.
    pub(super) fn began(&self) -> Option<Moment> {
        self.base.and_then(Base::began)
    }

    /// Whether the log that was written after the backup ends well before the time in the backup's name. That shows
    /// that the clock was ahead when the backup was taken.
    fn is_postdated(&self) -> bool {
        let end = &self.scan.end;
        let is_archived = end.last.index > self.log.last().index && end.undated.is_none();
        is_archived && end.time.is_some_and(|time| self.began_well_after(time))
    }

    /// Like `is_postdated`, but also accepts this machine's clock as evidence.
    fn may_be_postdated(&self) -> bool {
        self.is_postdated() || self.began_well_after(Moment::from_seconds(unix_time().as_secs()))
    }

    fn began_well_after(&self, time: Moment) -> bool {
        self.began() > Some(time.plus_seconds(IDLE_MAX.as_secs().cast_signed()))
    }

    /// Whether the archive has since grown from the route's end up to `moment`, as happens if the group is still
    /// running.
    pub(super) fn has_grown_to(&self, moment: Moment) -> bool {
        let last = self.scan.end.last;
        let later = Chain::after(self.log.folders.clone(), last, None);
        scan(last, later, Goal::End, 0).is_some_and(|it| it.end.time >= Some(moment))
    }

    /// A warning that later writes are or may be missing, if the files indicate that.
    pub(super) fn warning(&self) -> Option<String> {
        let group = self.group;
        let end = self.describe_end();
        if let Some(why) = &self.obstacle {
            return Some(format!("the log of {group} breaks off after {end}: {why}"));
        }
        Some(format!(
            "{} ends in the middle of a write, as after a crash or in a copy of a running archive. Any writes to \
             {group} after {end} are missing",
            self.torn_file.as_ref()?.display()
        ))
    }

    pub(super) fn is_from_node(&self) -> bool {
        self.base.is_some_and(|base| base.origin == Origin::Node)
    }

    /// Names the end of the route in a sentence.
    pub(super) fn describe_end(&self) -> String {
        let time = self.scan.end.time.filter(|_| self.scan.end.undated.is_none());
        let time = time.map_or_else(String::new, |time| format!(", at {time}"));
        format!("entry {}{time}", self.scan.end.last.index)
    }
}

/// Explains how `step` affects a restore to `target`. `first_end` is the last entry before the log first passes
/// `target`.
fn describe_step(group: GroupId, step: ClockStep, target: Moment, first_end: u64) -> String {
    let consequence = if step.to <= target {
        format!(
            "the log passes {target} more than once. The last occurrence was used; the first is after entry {first_end}"
        )
    } else {
        format!("the entries after {first_end} may have been written before {target}")
    };
    format!("the clock of {group} was {step}, so {consequence}")
}

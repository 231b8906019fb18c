//! Finds where a restore ends in the log of one group, without executing any entry.
//!
//! A leader timestamps a request after the client has sent it, and before that request or any later entry is
//! acknowledged. The scan stops at the first timestamp that is later than the target time. The entries before that
//! point contain every write that was acknowledged by the target time, and no write that began after it.
//! That holds only if the clock was right, which `clock_steps` checks.

use std::collections::BTreeMap;

use oarlock_kvserver::sharding::{Maintenance, RequestReader};
use oarlock_kvserver::{ClientId, Timestamp};
use oarlock_shards::node::logged::{GroupDependency, dependency_of, is_undated_write};
use oarlock_shards::{GroupId, Move};
use oarlock_storage::{Entry, EntryId};

use super::clock_steps::ClockStep;
use super::clock_warnings::Jumps;
use super::until::Moment;

/// A flush (`FLUSHALL` or `FLUSHDB`) is logged separately in each group. All groups are assumed to log the same flush
/// within this many seconds.
const FLUSH_SECONDS_MAX: i64 = 30;

/// The assumed maximum clock skew between the leaders of two groups.
const SKEW_SECONDS_MAX: i64 = 1;

/// The recovery target for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    End,
    Index(u64),
    Time(Moment),
    /// Stop just before a flush (`FLUSHALL` or `FLUSHDB`) that another group logged at this time. A plain time target
    /// would not do, because this group may have logged the same flush slightly earlier.
    Flush(Moment),
}

impl Goal {
    pub(super) fn moment(self) -> Option<Moment> {
        if let Self::Time(moment) | Self::Flush(moment) = self { Some(moment) } else { None }
    }
}

/// A position in a log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogPosition {
    pub(super) last: EntryId,
    /// The last timestamp up to this position.
    pub(super) time: Option<Moment>,
    /// The same timestamp, with the leader's term and monotonic time.
    pub(super) timestamp: Option<Timestamp>,
    /// The index of the first write after that timestamp, if there is one. Such a write has no timestamp of its own.
    pub(super) undated: Option<u64>,
}

impl LogPosition {
    /// The position after the next entry, `last`. `undated` is that entry's index if it is a write without a timestamp.
    fn after(self, last: EntryId, timestamp: Option<Timestamp>, undated: Option<u64>) -> Self {
        Self {
            last,
            time: timestamp.map(|it| Moment(it.wall)).or(self.time),
            timestamp: timestamp.or(self.timestamp),
            undated: self.undated.or(undated).filter(|_| timestamp.is_none()),
        }
    }
}

/// What a scan has found.
#[derive(Debug, Default)]
pub(super) struct Scan {
    pub(super) end: LogPosition,
    /// Whether the log reaches the goal.
    pub(super) is_reached: bool,
    pub(super) first_time: Option<Moment>,
    /// The first timestamp after the last write that has none.
    pub(super) dated_from: Option<Moment>,
    /// The last place at which the clock was set back.
    pub(super) last_step: Option<ClockStep>,
    /// If the goal is a time: the places up to it at which the clock may have been set forward.
    pub(super) jumps: Jumps,
    /// If this scan's goal was a log index: the goal that restores the other groups to the same point in time.
    pub(super) of_others: Option<Goal>,
    /// For each slot migration, the position just before its first deletion.
    pub(super) deletions: Vec<(Move, LogPosition)>,
    /// In the first group's log: when other groups were opened, and when their removal began.
    pub(super) openings: BTreeMap<GroupId, Moment>,
    pub(super) removals: BTreeMap<GroupId, Moment>,
}

/// Scans the `entries` that follow the snapshot at `base`. Returns `None` if that snapshot may be beyond the `goal`.
///
/// A target time cannot end the scan before the index `trusted_from`, because the clock was set back at that entry.
pub(super) fn scan(
    base: EntryId,
    entries: impl Iterator<Item = Entry>,
    goal: Goal,
    trusted_from: u64,
) -> Option<Scan> {
    let mut found = Scan::default();
    let mut position = LogPosition { last: base, ..LogPosition::default() };
    let mut end = None;
    let mut end_with_skew = None;
    let mut flushes = Vec::new();
    let mut reader = RequestReader::default();

    for entry in entries {
        let request = reader.read(&entry);
        let timestamp = request.as_ref().and_then(|it| it.timestamp);
        let time = timestamp.map(|it| Moment(it.wall));
        let link = request.as_ref().and_then(dependency_of);
        found.first_time = found.first_time.or(time);

        if let (Goal::Time(target), Some(timestamp)) = (goal, timestamp) {
            found.jumps.observe(target, &entry, timestamp);
        }

        let target = goal.moment().filter(|_| entry.id.index >= trusted_from);
        if goal == Goal::Index(position.last.index) || target.is_some_and(|it| time > Some(it)) {
            end.get_or_insert(position);
        }
        if target.is_some_and(|moment| time > Some(moment.plus_seconds(SKEW_SECONDS_MAX))) {
            end_with_skew.get_or_insert(position);
        }
        match (goal, time) {
            (Goal::Flush(moment), Some(time)) if time <= moment.plus_seconds(FLUSH_SECONDS_MAX) => {
            }
            (_, Some(time)) if end.is_some() => {
                // Derive the other groups' target time from this next request, but never go back before the last
                // timestamp seen. Timestamps are not always ascending: a large request is timestamped before its first
                // piece is logged, and may be completed after requests with later timestamps.
                let before = time.just_before().max(position.time.unwrap_or(Moment(0)));
                let is_flush = matches!(link, Some(GroupDependency::Flush));
                found.of_others =
                    Some(if is_flush { Goal::Flush(time) } else { Goal::Time(before) });
                break;
            }
            _ => {}
        }

        match (link, time.zip(request.as_ref())) {
            (Some(GroupDependency::Deletion(it)), _)
                if found.deletions.iter().rev().all(|(seen, _)| *seen != it) =>
            {
                found.deletions.push((it, position));
            }
            (Some(GroupDependency::Flush), Some((time, request))) => {
                flushes.push((time, request.id, position));
            }
            (Some(GroupDependency::Opening(group)), Some((time, _))) => {
                _ = found.openings.insert(group, time);
            }
            (Some(GroupDependency::Removal(group)), Some((time, _))) => {
                _ = found.removals.insert(group, time);
            }
            _ => {}
        }
        found.last_step = step_at(&entry, position.time, time).or(found.last_step);
        let undated = request.is_some_and(|it| is_undated_write(&it)).then_some(entry.id.index);
        found.dated_from = found.dated_from.or(time).filter(|_| undated.is_none());
        position = position.after(entry.id, timestamp, undated);
    }

    let mut must_begin_by = goal.moment();
    if let Goal::Flush(moment) = goal {
        match before_nearest(&flushes, moment) {
            Some(before) => {
                end = end_with_skew.into_iter().chain([before]).min_by_key(|it| it.last);
            }
            None => must_begin_by = Some(moment.plus_seconds(-FLUSH_SECONDS_MAX)),
        }
    }
    found.is_reached = end.is_some() || goal == Goal::Index(position.last.index);
    found.end = end.unwrap_or(position);

    let begins_in_time =
        must_begin_by.is_none_or(|moment| found.first_time.is_some_and(|first| first <= moment));
    (begins_in_time || base.index == 0).then_some(found)
}

/// Returns the step back from the `previous` timestamp to the `time` of `entry`, if there is one. A request that is
/// logged in pieces does not count, because it is timestamped long before its last piece.
fn step_at(entry: &Entry, previous: Option<Moment>, time: Option<Moment>) -> Option<ClockStep> {
    ClockStep::between(entry.id.index, previous?, time?)
        .filter(|_| !Maintenance::is_in(&entry.data))
}

/// Returns the position just before the flush that is nearest to `moment`. If that request was logged twice, its first
/// entry is used, because that one took effect.
fn before_nearest(
    flushes: &[(Moment, (ClientId, u64), LogPosition)],
    moment: Moment,
) -> Option<LogPosition> {
    let near = flushes.iter().filter(|(time, ..)| *time >= moment.plus_seconds(-FLUSH_SECONDS_MAX));
    let (_, id, _) = near.min_by_key(|(time, ..)| time.0.abs_diff(moment.0))?;
    flushes.iter().find(|(_, other, _)| other == id).map(|(.., before)| *before)
}

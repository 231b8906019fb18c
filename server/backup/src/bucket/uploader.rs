//! The thread that uploads a node's log entries to the bucket.
//!
//! Requests to a bucket cost money, so normally only a group's leader uploads. Every follower keeps its entries until
//! the other nodes' reports show that the bucket has them. If that does not happen in time, the follower uploads the
//! entries itself. A change of leader, membership or groups therefore needs no handover, and no entries are lost
//! because one node cannot reach the bucket.
//!
//! Writes are uploaded within a second. An idle group logs only heartbeat entries, called *ticks*, and those are held
//! back much longer to save requests. The exception is the ticks that directly follow a write. The leader uploads
//! them in its next round, because they allow a restore to a time just after that write.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use oarlock_bucket::Bucket;
use oarlock_kvserver::sharding::{Action, RequestReader};
use oarlock_raft::EntryKind;
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, ShardedNode};
use oarlock_storage::Entry;
use oarlock_sync::threads::Thread;

use super::inventory::add_range;
use super::layout::ClusterFolder;
use super::log_objects::{LogObject, Pages, Sent, mark_of};
use super::{head, owner, parallel};
use crate::archive::names::unix_time;
use crate::archive::queue::{Entries, Queue, bytes_of};
use crate::error::Error;
use crate::ownership::Ownership;
use crate::schedule::rounds::Rounds;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// How much longer than the leader a follower waits before it uploads an entry itself. The delay gives the leader time
/// to start its next upload, to complete the request, and to report the upload to the other nodes.
const STAND_IN_AFTER: Duration = Duration::from_secs(3);

/// How long ticks are held before they are uploaded, in a cluster with one group.
const IDLE_WAIT: Duration = Duration::from_secs(300);
/// How long ticks are held before they are uploaded, in a cluster with several groups. This is shorter than
/// `IDLE_WAIT`, because a restore needs each group's ticks to tell an idle group from one whose archived log ends
/// early.
const IDLE_WAIT_OF_SEVERAL: Duration = Duration::from_secs(4);

/// An object ends with the entry that brings it to this size.
const OBJECT_BYTES: u64 = 8 << 20;

/// A follower uploads at most this many objects before it checks again whether its leader is uploading them too.
const STAND_IN_OBJECTS: usize = 2;

/// The maximum size of a tick. Larger entries need not be decoded to rule that out.
const TICK_BYTES_MAX: usize = 128;

pub(crate) struct Uploader {
    pub(crate) queue: Arc<Queue>,
    pub(crate) cluster: ClusterFolder,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) node: u64,
    pub(crate) rounds: Arc<Rounds>,
    /// Set once the groups run.
    pub(crate) groups: Arc<OnceLock<Weak<ShardedNode>>>,
}

/// An entry that the bucket may lack.
struct Held {
    entry: Entry,
    since: Instant,
}

/// The entries of one group that this node keeps for upload, and the state of that upload.
#[derive(Default)]
struct Backlog {
    held: VecDeque<Held>,
    /// The index of the last held entry that is not a tick.
    last_write: u64,
    /// The last entry that the bucket is known to have. The next object repeats it.
    link: Option<Entry>,
    /// The consecutive entries that this node has last sent, or has found in the bucket.
    sent: Option<Sent>,
    /// The last object uploaded in this round. Its name is then written to the log's head, the object that records
    /// where the log ends. `None` if the bucket is known to have a later object.
    new_head: Option<LogObject>,
    /// Whether the last object that this node uploaded contains writes.
    ends_with_write: bool,
    /// Whether the bucket may lack entries before those that this node has sent.
    may_have_gap: bool,
    /// Whether the bucket contains entries from a different history of the group.
    has_forked: bool,
}

impl Uploader {
    pub(crate) fn run(self) {
        let mut backlogs: BTreeMap<u64, Backlog> = BTreeMap::new();
        let mut heads = head::Writer::new(self.cluster.clone());
        let mut deadline = Instant::now();
        loop {
            Thread::checkpoint();
            let mut taken = Entries::new();
            let is_last = self.queue.wait_for_entries(&mut taken, deadline);
            deadline = Instant::now() + ROUND_INTERVAL;
            for (group, entries) in taken {
                backlogs.entry(group).or_default().hold(entries);
            }

            self.forget_what_others_have_sent(&mut backlogs);
            let error = self.send_what_is_due(&mut backlogs, is_last).err();
            if error.is_some() {
                heads.note_outage();
            }
            heads.advance(
                backlogs.iter_mut().filter_map(|(&group, it)| Some((group, it.new_head.take()?))),
            );
            self.publish(&mut backlogs, error.as_ref().or(heads.error()), false);
            if is_last {
                heads.finish();
                return self.publish(&mut backlogs, error.as_ref().or(heads.error()), true);
            }
        }
    }

    fn forget_what_others_have_sent(&self, backlogs: &mut BTreeMap<u64, Backlog>) {
        let place = self.cluster.place.to_string();
        for schedule_state in self.rounds.last_ended().schedule_states.into_values() {
            let is_same_place = schedule_state.archive.contents.is_some_and(|it| it.place == place);
            for (group, sent) in schedule_state.archive.sent.iter().filter(|_| is_same_place) {
                if let Some(backlog) =
                    backlogs.get_mut(group).filter(|it| it.mark_at(sent.last) == Some(sent.mark))
                {
                    backlog.forget(&(sent.first..=sent.last));
                }
            }
        }
    }

    fn send_what_is_due(
        &self,
        backlogs: &mut BTreeMap<u64, Backlog>,
        is_last: bool,
    ) -> Result<(), Error> {
        if !self.ownership.is_confirmed() && !owner::claim(&self.cluster, &self.ownership)? {
            return Ok(());
        }
        let has_several = self.node().is_some_and(|node| node.has_other_groups());

        let wants_all = std::mem::take(&mut self.queue.runs.lock().wants_ticks_sent) || is_last;
        let due = backlogs.iter_mut().filter_map(|(&group, backlog)| {
            // Only group 1, when it is the sole group, holds its ticks for long. A removed group must upload its last
            // ticks soon, because a restore can reach only a time that the logs of all groups cover.
            let is_alone = !has_several && group == FIRST.0;
            let idle_wait = if is_alone { IDLE_WAIT } else { IDLE_WAIT_OF_SEVERAL };
            let leads = self.last_index_as_leader(group).is_some();
            let is_due =
                backlog.is_due(leads, idle_wait) || (wants_all && !backlog.held.is_empty());
            is_due.then_some((group, backlog, leads))
        });

        let send = |(group, backlog, leads): (u64, &mut Backlog, bool)| {
            let log = self.cluster.log_of(group);
            let mut bucket_end = 0;
            if !(leads && backlog.goes_on_from_sent()) {
                bucket_end = backlog.forget_what_is_in(&log)?;
                if bucket_end == 0 {
                    head::create(&self.cluster, group)?;
                }
                // A leader has all committed entries, so if the bucket's log is longer, it belongs to a different
                // history.
                backlog.has_forked |=
                    self.last_index_as_leader(group).is_some_and(|last| last < bucket_end);
            }
            let objects_max = if leads || is_last { usize::MAX } else { STAND_IN_OBJECTS };
            let result = backlog.send(&log, self.node, objects_max);
            backlog.new_head.take_if(|it| it.last < bucket_end);
            result
        };
        parallel::map(due, send).into_iter().collect()
    }

    fn node(&self) -> Option<Arc<ShardedNode>> {
        self.groups.get()?.upgrade()
    }

    /// The end of this node's log of `group`, if it leads that group.
    fn last_index_as_leader(&self, group: u64) -> Option<u64> {
        let status = self.node()?.member_of(GroupId(group))?.status();
        (status.leader == Some(status.id)).then_some(status.last_index)
    }

    /// Publishes the results of the round to the other threads.
    fn publish(&self, backlogs: &mut BTreeMap<u64, Backlog>, error: Option<&Error>, is_last: bool) {
        let mut runs = self.queue.runs.lock();
        for (&group, backlog) in &mut *backlogs {
            runs.sent.extend(backlog.sent.map(|sent| (group, sent)));
            if std::mem::take(&mut backlog.may_have_gap) {
                let now = Instant::now();
                runs.suspected_at = Some((runs.suspected_at.map_or(now, |(first, _)| first), now));
            }
            if std::mem::take(&mut backlog.has_forked) {
                runs.forked_at = Some(unix_time().as_secs());
            }
        }
        runs.held_since = backlogs.values().filter_map(|it| Some(it.held.front()?.since)).min();
        drop(runs);

        let error = error.map(Error::to_string);
        let earlier = std::mem::replace(&mut self.queue.status.lock().error, error.clone());
        match (error, earlier) {
            (Some(error), None) => log::error!("the log is not archived: {error}"),
            (None, Some(_)) => log::info!("log archiving has resumed"),
            _ => {}
        }

        let bytes = backlogs.values().flat_map(|it| &it.held).map(|it| bytes_of(&it.entry)).sum();
        let since = backlogs.values().filter_map(Backlog::writes_since).min();
        self.queue.hold(bytes, since, is_last);
    }
}

impl Backlog {
    fn hold(&mut self, entries: Vec<Entry>) {
        if let Some(write) = entries.iter().rfind(|entry| !is_tick(entry)) {
            self.last_write = self.last_write.max(write.id.index);
        }
        let since = Instant::now();
        self.held.extend(entries.into_iter().map(|entry| Held { entry, since }));
    }

    /// Since when the oldest write has been held. `None` if all held entries are ticks.
    fn writes_since(&self) -> Option<Instant> {
        let oldest = self.held.front().filter(|it| it.entry.id.index <= self.last_write)?;
        // Idle ticks may lie before the first write.
        let first_write = self.held.iter().find(|it| !is_tick(&it.entry));
        Some(first_write.unwrap_or(oldest).since)
    }

    fn is_due(&self, leads: bool, idle_wait: Duration) -> bool {
        let Some(oldest) = self.held.front() else { return false };
        let wait = if leads { Duration::ZERO } else { STAND_IN_AFTER };
        (leads && self.ends_with_write)
            || self.writes_since().is_some_and(|since| since.elapsed() >= wait)
            || oldest.since.elapsed() >= idle_wait + wait
    }

    fn goes_on_from_sent(&self) -> bool {
        let next = self.held.front().map(|it| it.entry.id.index);
        self.sent.is_some_and(|sent| Some(sent.last + 1) == next)
    }

    /// Returns the checksum (`mark_of`) of the held entry at `index`. If an object in the bucket ends at that index
    /// with a different checksum, the object belongs to a different history of the group.
    fn mark_at(&self, index: u64) -> Option<u32> {
        let at = self.held.binary_search_by_key(&index, |it| it.entry.id.index).ok()?;
        Some(mark_of(&self.held[at].entry))
    }

    /// Drops the entries that the bucket has.
    fn forget(&mut self, stored: &RangeInclusive<u64>) {
        let mut last = None;
        self.held.retain(|Held { entry, .. }| {
            let is_stored = stored.contains(&entry.id.index);
            if is_stored {
                last = Some(entry.clone());
            }
            !is_stored
        });
        // Copy the data, so that this entry does not keep a file mapped after the replica has been removed.
        if let Some(last) = last {
            self.link = Some(Entry { data: (*last.data).into(), ..last });
        }
    }

    /// Lists `log`, and drops the held entries that it already contains. Returns the highest index in the listing.
    fn forget_what_is_in(&mut self, log: &Bucket) -> Result<u64, Error> {
        let Some(first) = self.held.front().map(|it| it.entry.id.index) else { return Ok(0) };
        let objects = Pages::from(log, first - 1).collect::<Result<Vec<_>, _>>()?.concat();

        let mut stored: Vec<RangeInclusive<u64>> = Vec::new();
        for object in &objects {
            match self.mark_at(object.last) {
                Some(mark) if mark == object.mark => {
                    add_range(&mut stored, object.first..=object.last);
                }
                Some(_) => self.has_forked = true,
                None => {}
            }
        }
        for range in stored {
            let (first, last) = (*range.start(), *range.end());
            self.sent = self.mark_at(last).map(|mark| Sent { first, last, mark });
            self.forget(&range);
        }
        self.may_have_gap |= first > 1 && objects.iter().all(|object| object.first >= first);
        Ok(objects.last().map_or(0, |object| object.last))
    }

    /// Sends the held entries, in `objects_max` objects at most.
    fn send(&mut self, log: &Bucket, node: u64, objects_max: usize) -> Result<(), Error> {
        // Bytes that the node's disk has corrupted must not get a new checksum.
        self.held.retain(|it| it.entry.data.check().is_ok());

        for _ in 0..objects_max {
            let Some(first) = self.held.front().map(|it| it.entry.id.index) else { break };
            let link = self.link.clone().filter(|link| link.id.index + 1 == first);
            self.may_have_gap |= link.is_none() && self.sent.is_some();

            let mut entries = Vec::from_iter(link);
            let mut bytes = 0;
            for (Held { entry, .. }, index) in self.held.iter().zip(first..) {
                if entry.id.index != index || bytes >= OBJECT_BYTES {
                    break;
                }
                bytes += entry.logical_bytes();
                entries.push(entry.clone());
            }
            self.new_head = Some(LogObject::write(log, &entries, node)?);

            let last_entry = &entries[entries.len() - 1];
            let last = last_entry.id.index;
            let begin = self.sent.filter(|_| self.goes_on_from_sent()).map_or(first, |it| it.first);
            self.sent = Some(Sent { first: begin, last, mark: mark_of(last_entry) });
            self.ends_with_write = first <= self.last_write;
            self.forget(&(first..=last));
        }
        Ok(())
    }
}

/// Whether `entry` is of a kind that an idle group appends periodically: it only advances the clock, or marks a point
/// at which the replicas compare their data.
fn is_tick(entry: &Entry) -> bool {
    if entry.tag == EntryKind::NoOp.tag() {
        // A no-op without data is the entry with which a new leader begins its term. It is treated as a write and not
        // as a tick, so that it is uploaded soon. That upload makes the new leader check whether the bucket contains a
        // different history.
        return !entry.data.is_empty();
    }
    entry.data.len() <= TICK_BYTES_MAX
        && RequestReader::default()
            .read(entry)
            .is_some_and(|request| matches!(request.action, Action::Execute(ops) if ops.is_empty()))
}

//! A warm standby: a restore that keeps applying each group's log as it arrives in the archive.
//!
//! The groups' logs arrive independently, and are mostly applied independently. The one exception is a slot migration.
//! The standby's copy of the source group must not delete the migrated slots before its copy of the destination group
//! has taken them over. With this rule, some group always has the complete data of each slot, so the groups can be
//! merged at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use oarlock_kvserver::SLOTS;
use oarlock_kvserver::sharding::RequestReader;
use oarlock_shards::node::logged::{GroupDependency, dependency_of};
use oarlock_shards::node::{FIRST, Replayed};
use oarlock_shards::{GroupId, Move};
use oarlock_storage::inspect::Scratch;
use oarlock_storage::{Entry, EntryId};

use super::replay::{Groups, Restored, UNEVEN_SECONDS_MAX, keys_of, merged, warn_of_old_end};
use super::route::Observer;
use super::sources::Sources;
use super::until::{Moment, Until};
use crate::archive::chain::Chain;
use crate::bucket::parallel;
use crate::error::Error;

/// The groups of a cluster, as far as its archive has them.
pub struct Standby {
    sources: Sources,
    scratch: Arc<Scratch>,
    groups: BTreeMap<GroupId, Followed>,
    /// When the newest backup began, among those that the sources had when the groups were loaded.
    based_on: Option<Moment>,
}

struct Followed {
    state: Replayed,
    log: Log,
}

/// The rest of one group's log.
struct Log {
    chain: Chain,
    reader: RequestReader,
    /// The entry that is taken from the chain, and not applied yet.
    next: Option<Entry>,
    /// Set if that entry deletes the slots of a migration, and must wait until the destination group has taken them
    /// over.
    awaited: Option<Move>,
    /// The last migration whose destination group is known to have taken over its slots.
    cleared: Option<Move>,
    /// The time of the last applied entry.
    time: Option<Moment>,
    /// The groups that the applied entries have opened.
    opened: BTreeSet<GroupId>,
}

/// The progress of a standby.
#[derive(Clone)]
pub struct Progress {
    pub keys: u64,
    /// The standby has every write that was acknowledged before this time.
    pub complete_until: Option<Moment>,
    /// Why it may lack writes that the archive has, or should have.
    pub obstacle: Option<String>,
    /// Why a group is holding entries back. This is normal for a short time during each slot migration.
    pub waiting: Option<String>,
}

impl Standby {
    /// Reads the newest backup of `sources`, and the log since.
    pub fn begin(
        sources: Sources,
        scratch: Arc<Scratch>,
        observer: &dyn Observer,
    ) -> Result<Self, Error> {
        let mut groups = BTreeMap::new();
        for (route, state) in Groups::replay(&sources, Until::End, &scratch, observer)?.into_parts()
        {
            let mut log = Log::after(&sources, route.group, route.scan.end.last);
            log.time = route.complete_until();
            groups.insert(route.group, Followed { state, log });
        }
        let mut standby = Self { based_on: sources.newest(), sources, scratch, groups };
        standby.catch_up()?;
        Ok(standby)
    }

    /// Applies the entries that were added to the archive since the last call.
    pub fn catch_up(&mut self) -> Result<(), Error> {
        parallel::map(self.groups.values_mut().map(|group| &mut group.log), Log::look_again);
        loop {
            for (id, Followed { state, log }) in &mut self.groups {
                state
                    .extend(log, &self.scratch)
                    .map_err(|why| Error::Failed(format!("{id}: {why}")))?;
            }
            self.free_memory()?;
            let has_new_group = self.follow_new_groups()?;
            if !self.clear_deletions() && !has_new_group {
                break;
            }
        }

        let open = self.open_groups();
        self.groups
            .retain(|id, it| open.contains(id) || (0..SLOTS).any(|slot| it.state.has_whole(slot)));
        Ok(())
    }

    fn open_groups(&self) -> Vec<GroupId> {
        [vec![FIRST], self.groups[&FIRST].state.open_groups()].concat()
    }

    /// Saves the groups with the most unsaved data to disk, until all groups together fit the memory limit of
    /// `scratch`.
    fn free_memory(&mut self) -> Result<(), Error> {
        while self
            .scratch
            .is_memory_short(self.groups.values().map(|it| it.state.unsaved_bytes()).sum())
        {
            let largest = self.groups.values_mut().max_by_key(|it| it.state.unsaved_bytes());
            let state = &mut largest.expect("there is a first group").state;
            let before = state.unsaved_bytes();
            state.save(&self.scratch).map_err(Error::Failed)?;
            if state.unsaved_bytes() >= before {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether there is a new group.
    fn follow_new_groups(&mut self) -> Result<bool, Error> {
        // A group may have been opened and removed again since the last call.
        let mut new =
            std::mem::take(&mut self.groups.get_mut(&FIRST).expect("it stays").log.opened);
        new.extend(self.open_groups());
        new.retain(|id| !self.groups.contains_key(id));
        for &id in &new {
            let state = Replayed::on_disk(id, None, &[], &self.scratch).map_err(Error::Failed)?;
            let mut log = Log::after(&self.sources, id, EntryId::default());
            log.look_again();
            self.groups.insert(id, Followed { state, log });
        }
        Ok(!new.is_empty())
    }

    /// Unblocks the groups whose migrated slots have arrived at their destination. Returns whether any group was
    /// unblocked.
    fn clear_deletions(&mut self) -> bool {
        let has_arrived = |id: GroupId, slot_move: &Move| match self.groups.get(&slot_move.to) {
            Some(new) => new.state.has_taken_over(slot_move),
            // The new group is removed already, or not opened yet.
            None => self
                .groups
                .iter()
                .any(|(other, it)| *other != id && it.state.has_whole(slot_move.slots.start)),
        };
        let waiting =
            self.groups.iter().filter_map(|(id, it)| Some((*id, it.log.awaited.as_ref()?)));
        let free: Vec<_> =
            waiting.filter(|(id, it)| has_arrived(*id, it)).map(|(id, _)| id).collect();
        for (_, Followed { log, .. }) in self.groups.iter_mut().filter(|(id, _)| free.contains(id))
        {
            log.cleared = log.awaited.take();
        }
        !free.is_empty()
    }

    pub fn progress(&self) -> Progress {
        let serves = |it: &Followed| (0..SLOTS).any(|slot| it.state.serves(slot));
        let needed: Vec<_> =
            self.groups.iter().filter(|(id, it)| **id == FIRST || serves(it)).collect();
        let times = needed.iter().filter_map(|(_, it)| it.log.time);
        let expected = times.clone().max().map(|latest| latest.plus_seconds(-UNEVEN_SECONDS_MAX));

        let mut at_their_ends = self.groups.iter().filter(|(_, it)| it.log.next.is_none());
        let broken_off = at_their_ends.find_map(|(id, it)| {
            Some(format!("the log of {id} breaks off: {}", it.log.chain.obstacle()?))
        });
        let short = needed.iter().find(|(_, it)| it.log.time < expected);
        let short =
            short.map(|(id, _)| format!("the log of {id} ends before those of the other groups"));
        let waiting = self.groups.iter().find_map(|(id, it)| {
            Some(format!(
                "{id} has migrated slots to {}, whose log does not contain them",
                it.log.awaited.as_ref()?.to
            ))
        });
        Progress {
            keys: self.groups.values().map(|it| keys_of(&it.state)).sum(),
            complete_until: times.min(),
            obstacle: broken_off.or(short),
            waiting,
        }
    }

    /// Returns a threshold for detecting that the standby has fallen behind for good. If a backup exists that began
    /// after this time, the standby should start over from that backup.
    ///
    /// Such a backup shows that the cluster has progressed further than the standby could follow in the log. Either the
    /// archive has a gap, or the backup belongs to a different history. The threshold includes the margin `idle_max`,
    /// because the archived log of an idle group may normally be that far behind.
    pub fn overtaken_after(&self, idle_max: Duration) -> Option<Moment> {
        let Progress { complete_until, obstacle, .. } = self.progress();
        let margin = if obstacle.is_some() { 0 } else { idle_max.as_secs().cast_signed() };
        complete_until.map(|it| it.plus_seconds(margin)).max(self.based_on)
    }

    /// Fails if a bucket may have lost its newest backup, or lost the end of a group's log before the standby read it.
    pub fn check_heads(&self) -> Result<(), Error> {
        self.sources.check_heads(self.groups.iter().map(|(id, it)| (*id, it.state.index())))
    }

    /// Merges the groups.
    pub fn end(self, observer: &dyn Observer) -> Result<Restored, Error> {
        warn_of_old_end(self.progress().complete_until, &self.sources, observer);
        let describe = |(id, it): (&GroupId, &Followed)| {
            let time = it.log.time.map_or_else(String::new, |time| format!(", at {time}"));
            format!("{id}: up to entry {}{time}", it.state.index())
        };
        let descriptions = self.groups.iter().map(describe).collect();
        let states = self.groups.into_values().map(|it| it.state).collect();
        let (snapshot, keys) = merged(states, &self.scratch, observer)?;
        Ok(Restored {
            snapshot,
            keys,
            descriptions,
            may_lack_writes: self.sources.has_archive_of_one_node(),
            // The standby already warned about this when it started, possibly months ago.
            bucket_damage: None,
            lost_end: None,
            clock_doubt: None,
        })
    }
}

impl Log {
    fn after(sources: &Sources, group: GroupId, last: EntryId) -> Self {
        // Disable the bucket client's retry period. The standby's next poll repeats a failed request anyway, and an
        // operator who ends the standby must not have to wait for an unreachable bucket.
        let mut folders = sources.folders(group);
        for bucket in &mut folders.in_buckets {
            *bucket = bucket.with_patience(Duration::ZERO);
        }
        Self {
            chain: Chain::after(folders, last, None),
            reader: RequestReader::default(),
            next: None,
            awaited: None,
            cleared: None,
            time: None,
            opened: BTreeSet::new(),
        }
    }

    fn look_again(&mut self) {
        self.chain.look_again();
        self.next = self.next.take().or_else(|| self.chain.next());
    }
}

/// The entries that may be applied now.
impl Iterator for Log {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        let entry = self.next.as_ref().filter(|_| self.awaited.is_none())?;
        if let Some(request) = self.reader.read(entry) {
            match dependency_of(&request) {
                Some(GroupDependency::Deletion(slot_move))
                    if self.cleared.as_ref() != Some(&slot_move) =>
                {
                    self.awaited = Some(slot_move);
                    return None;
                }
                Some(GroupDependency::Opening(group)) => _ = self.opened.insert(group),
                _ => {}
            }
            self.time = request.wall_micros.map(Moment).or(self.time);
        }
        std::mem::replace(&mut self.next, self.chain.next())
    }
}

//! Scheduled backups to a bucket.
//!
//! The node that is responsible for the next backup lists the bucket periodically, and the other nodes rely on its
//! report. That node starts a backup immediately in four cases: there is none for the current backup interval, the
//! newest backup is lost, the archived log has a gap since the newest backup, or the last attempt has failed. A failed
//! attempt is repeated even if its manifest is in the bucket, because the head may not name that manifest.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::contents::{DestinationContents, GOES_ON, freshest};
use super::destination::{CheckContext, Destination, Policy};
use super::turn::{Activity, falls_to, is_clock_outvoted, is_due};
use crate::archive::gaps::GRACE;
use crate::archive::queue::Queue;
use crate::bucket::inventory::Inventory;
use crate::bucket::layout::ClusterFolder;
use crate::bucket::neighbours::Neighbours;
use crate::bucket::owner;
use crate::bucket::unchecked::UncheckedBootstrap;
use crate::bucket::upload::back_up;
use crate::copy::Summary;
use crate::error::Error;
use crate::names::{Origin, name_of};
use crate::ownership::Ownership;
use crate::source::Source;

/// The time between two listings of the bucket. It grows by [`PAUSE_PER_PAGE`] for each page that the last listing of
/// the log had, and is at most one backup interval.
const LISTING_INTERVAL: Duration = Duration::from_secs(600);
const PAUSE_PER_PAGE: Duration = Duration::from_secs(10);

/// How long a listing of the bucket counts as current. If an older listing suggests that a backup is needed, the bucket
/// is listed again first. A failed listing is also retried after this time.
const LISTING_AGE_MAX: Duration = Duration::from_secs(10);

/// The minimum time between two unscheduled backups, which are made after a failed attempt, or when the bucket has lost
/// a backup or part of the log. If the backup interval is shorter, that interval is used instead.
const EXTRA_BACKUP_PAUSE: Duration = Duration::from_secs(60);

/// How long a backup retries a request to the bucket. This must be well under a minute. The backup fetches nothing from
/// the nodes while it retries, and after a minute without a request they release the snapshots and logs that they have
/// pinned for it.
const BACKUP_PATIENCE: Duration = Duration::from_secs(20);

pub(super) struct InBucket {
    inventory: Inventory,
    ownership: Arc<Ownership>,
    neighbours: Neighbours,
    unchecked: Arc<UncheckedBootstrap>,
    policy: Policy,
    queue: Option<Arc<Queue>>,
    contents: DestinationContents,
    /// When the listing behind `contents` ended, and how many pages it had.
    listed: Option<(Instant, u32)>,
    /// Whether this node has made a backup since.
    is_outdated: bool,
    failure: Option<(Instant, String)>,
    /// The pending deletion of old objects. It is set after each attempt at a backup, and cleared once the deletion has
    /// succeeded.
    removal: Option<Removal>,
    extra_backup_at: Option<Instant>,
    /// The time of the newest backup at the moment when this node detected a fork: the bucket's log contains entries
    /// from a different history, as after a rollback of all nodes.
    newest_at_fork: Option<u64>,
    /// Whether this node's clock disagrees with a larger set of nodes that agree with each other. Such a node must not
    /// make or delete backups in a shared bucket, because backups are named and pruned by their time.
    has_wrong_clock: bool,
}

struct Removal {
    due_at: Instant,
    /// The pause after the next failure.
    pause: Duration,
    error: Option<String>,
}

impl Removal {
    fn due_now() -> Self {
        Self { due_at: Instant::now(), pause: LISTING_AGE_MAX, error: None }
    }
}

impl InBucket {
    pub(super) fn new(
        cluster: ClusterFolder,
        policy: Policy,
        queue: Option<Arc<Queue>>,
        ownership: Arc<Ownership>,
        unchecked: Arc<UncheckedBootstrap>,
    ) -> Self {
        let contents = DestinationContents::for_bucket(&cluster.place);
        let inventory = Inventory::new(cluster);
        Self {
            inventory,
            ownership,
            neighbours: Neighbours::default(),
            unchecked,
            policy,
            queue,
            contents,
            listed: None,
            is_outdated: false,
            failure: None,
            extra_backup_at: None,
            removal: None,
            newest_at_fork: None,
            has_wrong_clock: false,
        }
    }

    fn compare_clocks(&mut self, context: &CheckContext<'_>) {
        let sharing = context.all_contents().filter(|it| it.has_bucket_of(&self.contents));
        let clocks: Vec<u64> = sharing.filter_map(|it| it.looked_at).collect();
        self.has_wrong_clock =
            is_clock_outvoted(context.now, &clocks, self.policy.clock_tolerance());
        self.contents.looked_at = Some(context.now);
    }

    /// Whether this node is responsible for the next backup, among the nodes that use the same bucket.
    fn is_first(&self, context: &CheckContext<'_>) -> bool {
        let rivals = context.others.iter().filter(|(_, it)| {
            let is_same =
                it.archive.contents.as_ref().is_some_and(|it| it.has_bucket_of(&self.contents));
            is_same || it.activity == Activity::Working
        });
        context.is_ready && falls_to(context.me, rivals.map(|(node, it)| (*node, it.activity)))
    }

    /// The newest backup in `contents`. A backup dated in the future was made with a wrong clock, and must not delay
    /// the next ones.
    fn newest_in(&self, contents: &DestinationContents, context: &CheckContext<'_>) -> Option<u64> {
        contents
            .backups
            .iter()
            .copied()
            .rfind(|time| *time <= context.now + self.policy.every.as_secs())
    }

    fn needs_backup(&self, contents: &DestinationContents, context: &CheckContext<'_>) -> bool {
        let newest = self.newest_in(contents, context);
        let own_fork = self.queue.as_ref().and_then(|queue| queue.runs.lock().forked_at);
        let of_others = context.others.values().map(|it| it.archive.needs_backup_after);
        let needed_after = of_others.chain([own_fork, context.failed_backup]).max().flatten();
        let has_loss =
            contents.has_lost_newest || !contents.gaps.is_empty() || needed_after >= newest;
        let may_add = self
            .extra_backup_at
            .is_none_or(|at| at.elapsed() >= EXTRA_BACKUP_PAUSE.min(self.policy.every));
        is_due(newest, context.now, self.policy.every.as_secs()) || (has_loss && may_add)
    }

    fn must_list(&self, context: &CheckContext<'_>) -> bool {
        if let Some((failed_at, _)) = &self.failure {
            return failed_at.elapsed() >= LISTING_AGE_MAX.min(self.policy.every);
        }
        // An earlier listing could not check the owner if the node did not know its bootstrap number yet.
        if !self.ownership.is_confirmed() && self.ownership.bootstrap().is_some() {
            return true;
        }
        let Some((listed_at, pages)) = self.listed.filter(|_| !self.is_outdated) else {
            return true;
        };
        // The other nodes may be about to send what is missing.
        let suspected_at = self.queue.as_ref().and_then(|queue| queue.runs.lock().suspected_at);
        if suspected_at.is_some_and(|(first, _)| first.elapsed() >= GRACE) {
            return true;
        }

        let own = self.contents();
        let known = freshest(&own, context.all_contents());
        let interval = (LISTING_INTERVAL + pages * PAUSE_PER_PAGE).min(self.policy.every);
        let is_old = known.age_seconds.is_none_or(|age| age >= interval.as_secs());
        let is_unsure =
            known.age_seconds != own.age_seconds || listed_at.elapsed() >= LISTING_AGE_MAX;
        self.is_first(context) && (is_old || (is_unsure && self.needs_backup(known, context)))
    }

    fn list(&mut self, context: &CheckContext<'_>) -> Result<(), Error> {
        let began = Instant::now();
        let logged = if self.queue.is_some() { &context.groups[..] } else { &[] };
        owner::claim(&self.inventory.cluster, &self.ownership)?;
        let listing = self.inventory.list_contents(logged)?;

        // Some servers list a new object only after a few seconds. A listing that lacks the backup that this node has
        // just made is therefore repeated. Believing it would start another backup, and so on without end.
        let has_just_made =
            self.is_outdated && self.listed.is_some_and(|(at, _)| at.elapsed() < LISTING_AGE_MAX);
        if has_just_made && self.contents.newest().is_some_and(|it| !listing.backups.contains(&it))
        {
            return Ok(());
        }
        self.contents.has_lost_newest = self.inventory.has_lost_newest();
        if let Some(queue) = &self.queue {
            let mut runs = queue.runs.lock();
            let later =
                runs.suspected_at.map(|(_, last)| last).filter(|last| *last + GRACE > began);
            runs.suspected_at = later.map(|last| (last, last));
        }

        let lacks_log =
            |group: &u64| !listing.backups.is_empty() && !listing.logged_since.contains_key(group);
        self.contents.gaps = logged.iter().copied().filter(lacks_log).collect();
        self.contents.logs =
            listing.logged_since.iter().map(|(group, since)| (*group, *since..=GOES_ON)).collect();
        self.contents.set_backups(&listing.backups);
        self.listed = Some((Instant::now(), listing.pages));
        self.is_outdated = false;
        Ok(())
    }

    /// Deletes old objects, if that is due. This also runs after a failed backup, because the bucket may be full.
    /// Returns `false` if the deletion was attempted and has failed.
    fn remove_if_due(&mut self) -> bool {
        let Some(removal) = self.removal.as_mut().filter(|it| it.due_at <= Instant::now()) else {
            return true;
        };
        let Policy { every, keep } = self.policy;
        let time_max = self.policy.time_max();
        // A removal is pending only after an attempt at a backup, so the bootstrap number is known.
        let claimed = owner::claim(&self.inventory.cluster, &self.ownership);
        match claimed.and_then(|_| self.inventory.remove_old((every, keep), time_max)) {
            Ok(()) => self.removal = None,
            Err(error) => {
                let pause = LISTING_INTERVAL.min(2 * removal.pause);
                *removal = Removal {
                    due_at: Instant::now() + removal.pause,
                    pause,
                    error: Some(error.to_string()),
                };
            }
        }
        self.removal.is_none()
    }

    /// Stops reporting a fork (entries of two different histories in the bucket's log) once a backup has been made
    /// after its detection. The test is whether the newest backup has changed since then. Comparing the time of the
    /// fork with the time of the backup would be unreliable, because they may come from different nodes' clocks.
    fn forget_repaired_fork(&mut self, context: &CheckContext<'_>) {
        let newest = self.newest_in(freshest(&self.contents(), context.all_contents()), context);
        let Some((queue, newest)) = self.queue.as_ref().zip(newest) else { return };
        // If the clock was set back, new backups are dated before the one that was recorded.
        self.newest_at_fork.take_if(|time| *time > self.inventory.latest);
        let mut runs = queue.runs.lock();
        if runs.forked_at.is_some() && newest > *self.newest_at_fork.get_or_insert(newest) {
            runs.forked_at = None;
            self.newest_at_fork = None;
        }
    }
}

impl Destination for InBucket {
    /// Each request has a timeout, but listing a long log takes many requests.
    fn look_time_max(&self) -> Duration {
        self.policy.time_max()
    }

    fn look(&mut self, context: &CheckContext<'_>) -> Result<(), Error> {
        self.compare_clocks(context);
        self.inventory.latest = context.now + self.policy.every.as_secs();
        let has_removal_failed = !self.remove_if_due();
        if let Some(queue) = self.queue.as_ref().filter(|_| self.is_outdated) {
            // Tell the uploader to upload the ticks (heartbeat entries) that it is holding back. Without them, the
            // archived log of an idle cluster ends before the new backup, and the cluster cannot be restored to a later
            // time.
            queue.runs.lock().wants_ticks_sent = true;
        }
        // The back-off of a removal is meant for a bucket that refuses deletions. If the listing fails too, the cause is
        // an outage, and the removal and its error must not outlast that.
        if has_removal_failed || self.must_list(context) {
            let failure = self.list(context).err().map(|error| (Instant::now(), error.to_string()));
            if self.failure.is_some() && failure.is_none() && self.removal.is_some() {
                self.removal = Some(Removal::due_now());
            }
            self.failure = failure;
        } else if self.queue.is_some() && !self.contents.backups.is_empty() {
            // A group that was added since has its log from the first entry on.
            for group in context.groups.iter().filter(|group| !self.contents.gaps.contains(group)) {
                self.contents.logs.entry(*group).or_insert(0..=GOES_ON);
            }
        }
        self.forget_repaired_fork(context);
        if self.failure.is_none() {
            self.unchecked.check_if_due(&self.inventory.cluster, self.policy.every);
        }
        if self.failure.is_none() && self.is_first(context) {
            self.neighbours.check_if_due(&self.inventory.cluster, self.policy.every);
        }

        let of_removal = self.removal.as_ref().and_then(|removal| removal.error.as_ref());
        let error = self.failure.as_ref().map(|(_, why)| why).or(of_removal);
        error.map_or(Ok(()), |why| Err(Error::Unavailable(why.clone())))
    }

    fn is_usable(&self) -> bool {
        self.failure.is_none() && !self.has_wrong_clock
    }

    fn has_wrong_clock(&self) -> bool {
        self.has_wrong_clock
    }

    fn contents(&self) -> DestinationContents {
        let held_since = self.queue.as_ref().and_then(|queue| queue.runs.lock().held_since);
        DestinationContents {
            lag_seconds: held_since.map_or(0, |since| since.elapsed().as_secs()),
            age_seconds: self.listed.map(|(at, _)| at.elapsed().as_secs()),
            ..self.contents.clone()
        }
    }

    fn live_neighbours(&self) -> Vec<u64> {
        self.neighbours.live()
    }

    fn is_own_turn(&self, context: &CheckContext<'_>) -> bool {
        let own = self.contents();
        self.ownership.is_confirmed()
            && self.is_first(context)
            && self.needs_backup(freshest(&own, context.all_contents()), context)
    }

    fn back_up(
        &mut self,
        source: &Source<'_>,
        context: &CheckContext<'_>,
    ) -> Result<(String, Summary), Error> {
        self.removal.get_or_insert_with(Removal::due_now);
        let cluster = &self.inventory.cluster;
        let patient =
            ClusterFolder { place: cluster.place.with_patience(BACKUP_PATIENCE), ..*cluster };
        let made = back_up(
            source,
            &patient,
            &name_of(Origin::Schedule, context.now),
            None,
            self.queue.is_some(),
        )?;

        if !is_due(
            self.newest_in(&self.contents, context),
            context.now,
            self.policy.every.as_secs(),
        ) {
            self.extra_backup_at = Some(Instant::now());
        }
        // Add the new backup to this node's inventory now. The other nodes must learn of it from this node's reports
        // without waiting for the next listing of the bucket.
        self.contents.backups.push(context.now);
        self.contents.backup_count += 1;
        self.contents.has_lost_newest = false;
        for group in std::mem::take(&mut self.contents.gaps) {
            self.contents.logs.insert(group, context.now..=GOES_ON);
        }
        self.listed = Some((Instant::now(), 0));
        self.is_outdated = true;
        Ok(made)
    }
}

//! The thread that checks the backup destination and the other nodes' reports every few seconds, and makes a backup
//! when this node is responsible for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::FirstUsers;
use oarlock_rpc::End;
use oarlock_shards::node::{FIRST, ShardedNode};
use oarlock_sync::threads::Thread;

use super::contents::{self, freshest, upload_to_announce};
use super::destination::{CheckContext, Destination, Policy};
use super::others::Others;
use super::progress::ProgressLog;
use super::shared::Schedule;
use super::turn::{Activity, ScheduleState, is_due};
use crate::archive::names::unix_time;
use crate::bucket::promotion::Watcher;
use crate::disk_error::for_tool;
use crate::error::Error;
use crate::source::Source;
use oarlock_sync::display::format_duration;

/// How often a node checks the other nodes' reports. If a quarter of the backup period is shorter, that is used
/// instead.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// After a failure, a node leaves backups to the other nodes for this long, or for one period if that is shorter.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

pub(super) struct Scheduler {
    pub(super) schedule: Arc<Schedule>,
    pub(super) groups: Arc<ShardedNode>,
    pub(super) local_end: Arc<dyn End>,
    pub(super) destination: Box<dyn Destination>,
    pub(super) policy: Policy,
    pub(super) others: Others,
    /// `None` if the backups go to a directory.
    pub(super) promotion: Option<Watcher>,
    pub(super) failure: Option<Failure>,
}

/// This node's last attempt at a backup, if it has failed.
#[derive(Clone, Copy)]
pub(super) struct Failure {
    /// The Unix time in the name of that backup.
    began: u64,
    failed_at: Instant,
}

impl Scheduler {
    /// Runs the scheduler until the node stops. `awaits_users` is set if the node is configured to create initial ACL
    /// users. It then makes no backup until those users exist, because an earlier backup would restore to a cluster
    /// without authentication.
    pub(super) fn run(mut self, mut awaits_users: bool) {
        let raft = self.groups.first().replicated().raft().clone();
        let me = raft.status().id;
        let stopped = raft.stop_signal();
        let interval = CHECK_INTERVAL.min(self.policy.every / 4);
        let place = self.destination.contents().place;
        let every = format_duration(self.policy.every);
        log::info!("a backup is due every {every}; if this node makes it, it goes to {place}");

        // Nodes that start at the same time must not assume that the others are down.
        let others = raft.configuration().members().into_iter().filter(|&id| id != me);
        self.others.take_for_ready(others);
        Thread::checkpoint();
        // An old site that comes back must find the marker before its clients reconnect, if possible.
        self.check_for_promotion();
        while stopped.recv_timeout(interval).is_err_and(|error| error.is_timeout()) {
            awaits_users &=
                FirstUsers::are_missing_in(self.groups.first().client().settings().users());
            let is_ready = !awaits_users
                && !self.rests()
                && raft.configuration().is_voter(me)
                && raft.status().leader.is_some();
            let activity = if is_ready { Activity::Ready } else { Activity::Aside };
            self.schedule.announce(activity, interval + self.destination.look_time_max());

            self.check_for_promotion();
            if self.check(me.0, is_ready) && is_ready {
                self.take_turn(me.0);
            }
        }
    }

    fn check_for_promotion(&mut self) {
        if let Some(watcher) = &mut self.promotion {
            watcher.poll_if_due(|promotion| self.schedule.set_promotion(promotion));
        }
    }

    /// Whether this node leaves the backups to the others, because of a failure.
    fn rests(&self) -> bool {
        let pause = FAILURE_PAUSE.min(self.policy.every);
        self.failure.is_some_and(|it| it.failed_at.elapsed() < pause)
            || !self.destination.is_usable()
    }

    fn take_turn(&mut self, me: u64) {
        // Announce that this node is starting a backup, and only then poll the other nodes again. If two nodes do this
        // concurrently, at least one of them sees the other's announcement and backs off.
        self.schedule.announce(Activity::Working, self.policy.time_max());
        self.others.skip_begun_rounds();
        if self.check(me, true) {
            // `Busy` is not a failure. It means that an operator is making a backup from this node, so the scheduled
            // backup stays due and is tried again at the next check.
            let is_failure = |error: &Error| !matches!(error, Error::Busy | Error::Stopped);
            let began = unix_time().as_secs();
            let error = self.make(me, began).err().filter(is_failure);
            let error = error.map(|error| for_tool(&error).unwrap_or_else(|| error.to_string()));
            if let Some(error) = &error {
                log::error!("the scheduled backup has failed: {error}");
            }
            self.failure = error.is_some().then(|| Failure { began, failed_at: Instant::now() });
            self.schedule.state.lock().reported.error = error;
        }
        let activity = if self.rests() { Activity::Aside } else { Activity::Ready };
        self.schedule.announce(activity, CHECK_INTERVAL);
    }

    /// Checks the other nodes' reports, and then the backup destination. Returns whether this node should make a
    /// backup.
    fn check(&mut self, me: u64, is_ready: bool) -> bool {
        if !self.others.check() {
            return false;
        }
        let others = self.others.schedule_states();
        let groups = Arc::clone(&self.groups);
        let context = context(me, &groups, &others);
        if let Some(failure) = &mut self.failure {
            // If the clock was ahead during the attempt, the next backups must still count as later ones.
            failure.began = failure.began.min(context.now);
        }
        let failed_backup = self.failure.map(|it| it.began);
        let context = CheckContext { is_ready, failed_backup, ..context };

        let error = self.destination.look(&context).err().map(|error| error.to_string());
        let earlier = std::mem::replace(&mut self.schedule.state.lock().place_error, error.clone());
        if let (Some(error), None) = (&error, earlier) {
            log::error!("cannot use the backup destination: {error}");
        }
        self.publish(&context);
        self.destination.is_usable() && self.destination.is_own_turn(&context)
    }

    /// Publishes what this node's destination contains, and what the cluster can restore.
    fn publish(&mut self, context: &CheckContext<'_>) {
        let mut own = self.destination.contents();
        let lag = self.schedule.archive.as_ref().map_or(0, |queue| queue.lag().as_secs());
        own.lag_seconds = own.lag_seconds.max(lag);
        let heard = context
            .others
            .iter()
            .filter_map(|(node, it)| Some((*node, it.archive.contents.as_ref()?)));
        let all_contents: BTreeMap<_, _> = heard.chain([(context.me, &own)]).collect();
        let restorable = contents::restorable(&all_contents, &context.groups, context.now);
        let listing = freshest(&own, context.all_contents());
        let gaps = listing.gaps.clone();
        // A bucket that no node has been able to list must not be shown as an empty one.
        let is_known = !own.is_bucket || listing.age_seconds.is_some();

        // A node that has not listed its destination reports only the newest backup that it knows of.
        let of_unlisted = context
            .others
            .values()
            .filter(|it| it.archive.contents.is_none())
            .filter_map(|it| it.newest);
        let every = self.policy.every.as_secs();
        let times = restorable.places.iter().filter_map(|place| place.newest).chain(of_unlisted);
        let newest = times.filter(|time| *time <= context.now + every).max();

        let mut state = self.schedule.state.lock();
        state.reported.newest = newest;
        // Clear this node's last backup error once the current period has a backup and the error is two periods old.
        // Otherwise the error might be reported for ever, because a node that only stood in for another makes no
        // further attempt. With a bucket, the error is cleared as soon as any node has written a later backup there.
        let is_served = !is_due(newest, context.now, every);
        let is_over = |it: &mut Failure| {
            it.failed_at.elapsed() > 2 * self.policy.every
                || (own.is_bucket && newest > Some(it.began))
        };
        if is_served && self.failure.take_if(is_over).is_some() {
            state.reported.error = None;
        }
        let failed_backup = self.failure.map(|it| it.began);
        state.failed_upload = upload_to_announce(failed_backup, &own, context.all_contents());
        state.contents = Some(own);
        state.bucket_gaps = gaps;
        state.restorable = is_known.then_some(restorable);
        state.reclaimable_bytes = self.destination.reclaimable_bytes();
        state.has_wrong_clock = self.destination.has_wrong_clock();
        state.live_neighbours = self.destination.live_neighbours();
    }

    /// Makes a backup that is named after the Unix time `now`.
    fn make(&mut self, me: u64, now: u64) -> Result<(), Error> {
        let began = Instant::now();
        let progress = ProgressLog::default();
        let tell = |doing: &str| {
            if let Some(level) = progress.level_if_due(doing, began.elapsed()) {
                log::log!(level, "the scheduled backup is {doing}");
            }
        };

        let others = self.others.schedule_states();
        let groups = Arc::clone(&self.groups);
        let context = CheckContext { now, ..context(me, &groups, &others) };
        let stopped = groups.first().replicated().raft().stop_signal();
        let source =
            Source::new(Arc::clone(&self.local_end), self.policy.time_max(), &tell).until(stopped);
        let (name, summary) = self.destination.back_up(&source, &context)?;
        self.publish(&context);

        log::info!("made the backup {name} in {:.1?}: {}", began.elapsed(), summary.description);
        if let Some(no_cut) = summary.no_cut {
            log::warn!("{name}: {}", no_cut.warning());
        }
        self.destination.remove_old(context.now)
    }
}

fn context<'a>(
    me: u64,
    node: &'a ShardedNode,
    others: &'a BTreeMap<u64, ScheduleState>,
) -> CheckContext<'a> {
    let needed =
        node.slot_counts().into_iter().filter(|(group, slots)| *slots > 0 || *group == FIRST);
    CheckContext {
        me,
        is_ready: true,
        failed_backup: None,
        node,
        groups: needed.map(|(group, _)| group.0).collect(),
        now: unix_time().as_secs(),
        others,
    }
}

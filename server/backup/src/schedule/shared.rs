//! What the schedule's thread shares with the other threads of its node.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use oarlock_bucket::Bucket;
use oarlock_kvserver::resp::FrontEnd;
use oarlock_shards::node::ShardedNode;
use parking_lot::{Condvar, Mutex};

use super::contents::DestinationContents;
use super::turn::{Activity, ScheduleState};
use crate::archive::gaps::ArchiveReport;
use crate::archive::queue::Queue;
use crate::bucket::promotion::{FenceFile, Promotion};
use crate::bucket::unchecked::UncheckedBootstrap;
use crate::config::{BackupConfig, NodeConfig};
use crate::ownership::Ownership;
use crate::schedule::restorable::Restorable;

/// How long the scheduler and the log uploader retry a request to a bucket. The time is short, because both run in a
/// loop and try again in their next iteration.
pub(super) const BUCKET_PATIENCE: Duration = Duration::from_secs(2);

/// If the scheduler thread is overdue by this much, the disk for backups is assumed to hang, and the node reports that
/// as an error.
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a stopping node waits for the scheduler thread to abandon the backup in progress and delete its files.
const END_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state that the schedule's thread shares with the node, which uses it for its reports and metrics.
pub struct Schedule {
    /// The length of a period; `None` if the node makes no backups.
    pub every: Option<Duration>,
    /// `None` if the node archives no log.
    pub archive: Option<Arc<Queue>>,
    /// `None` if the backups go to a directory.
    pub bucket: Option<Bucket>,
    pub unchecked: Arc<UncheckedBootstrap>,
    /// The front end, which refuses writes while the state has a `promotion`.
    front: OnceLock<Weak<FrontEnd>>,
    fence_file: FenceFile,
    pub(super) groups: Arc<OnceLock<Weak<ShardedNode>>>,
    pub(super) ownership: Arc<Ownership>,
    pub(super) state: Mutex<State>,
    /// Predicate: the thread's activity is not [`Activity::Working`].
    announced: Condvar,
}

pub(super) struct State {
    pub(super) reported: ScheduleState,
    /// If the thread has not announced its next activity by this time, it is considered hung.
    expected_by: Instant,
    /// What the thread's last check has found.
    pub(super) contents: Option<DestinationContents>,
    pub(super) restorable: Option<Restorable>,
    pub(super) place_error: Option<String>,
    pub(super) bucket_gaps: Vec<u64>,
    /// The Unix time of a backup that this node has failed to upload to the bucket, until there is a later one.
    pub(super) failed_upload: Option<u64>,
    pub(super) reclaimable_bytes: u64,
    pub(super) has_wrong_clock: bool,
    pub(super) live_neighbours: Vec<u64>,
    promotion: Option<Promotion>,
}

/// The promotion that fenced this node before it restarted, if any.
fn remembered_promotion(file: &FenceFile) -> Option<Promotion> {
    let path = file.path();
    let path = path.display();
    let promotion = file.load().unwrap_or_else(|error| {
        log::warn!("cannot read {path}: {error}. This node accepts writes until it finds a promotion marker in the bucket");
        None
    })?;
    log::error!(
        "{} The marker is {}. If that bucket no longer exists and this cluster must accept writes again, stop the \
         node and delete {path}",
        promotion.describe(),
        promotion.address
    );
    Some(promotion)
}

impl Schedule {
    /// The schedule of a node with this `config`. It does nothing until it is [started](super::start).
    pub fn new(config: NodeConfig<'_>, cluster_id: u64) -> Result<Self, String> {
        let backups = config.backups;
        let bucket = backups.map(BackupConfig::open_bucket).transpose()?.flatten();
        let fence_file = FenceFile::new(config.dir, cluster_id);
        let state = State {
            reported: ScheduleState::default(),
            expected_by: Instant::now() + CHECK_TIME_MAX,
            // Report the bucket's address from the start. The other nodes must know which bucket this node uses before
            // they receive its reports of what it has uploaded there.
            contents: bucket.as_ref().map(DestinationContents::for_bucket),
            restorable: None,
            place_error: None,
            bucket_gaps: Vec::new(),
            failed_upload: None,
            reclaimable_bytes: 0,
            has_wrong_clock: false,
            live_neighbours: Vec::new(),
            promotion: remembered_promotion(&fence_file),
        };
        let groups = Arc::new(OnceLock::new());
        Ok(Self {
            every: backups.map(|backups| backups.every),
            archive: backups.filter(|backups| backups.archives_log).map(|_| Arc::default()),
            bucket: bucket.map(|bucket| bucket.with_patience(BUCKET_PATIENCE)),
            unchecked: Arc::new(UncheckedBootstrap::new(config.dir)),
            front: OnceLock::new(),
            fence_file,
            ownership: Arc::new(Ownership::new(Arc::clone(&groups))),
            groups,
            state: Mutex::new(state),
            announced: Condvar::new(),
        })
    }

    pub fn archive_report(&self) -> ArchiveReport {
        let mut report = self.archive.as_ref().map_or_default(|queue| queue.runs.lock().report());
        let state = self.state.lock();
        report.contents.clone_from(&state.contents);
        report.needs_backup_after = report.needs_backup_after.max(state.failed_upload);
        report
    }

    /// The groups whose archive has a gap since the newest backup.
    pub fn archive_gaps(&self) -> Vec<u64> {
        let on_disk = self.archive.as_ref().map_or_default(|queue| queue.runs.lock().gaps());
        [on_disk, self.state.lock().bucket_gaps.clone()].concat()
    }

    /// What can be restored from the destinations of all nodes. `None` until the thread has inspected its own.
    pub fn restorable(&self) -> Option<Restorable> {
        self.state.lock().restorable.clone()
    }

    /// The size of the old backups that are deleted if the node's data needs their disk space.
    pub fn reclaimable_bytes(&self) -> u64 {
        self.state.lock().reclaimable_bytes
    }

    /// Whether this node leaves the backups to the other nodes because a majority of them disagree with its clock.
    pub fn has_wrong_clock(&self) -> bool {
        self.state.lock().has_wrong_clock
    }

    /// The ids of the other clusters that are writing to this node's bucket prefix.
    pub fn live_neighbours(&self) -> Vec<u64> {
        self.state.lock().live_neighbours.clone()
    }

    /// The promotion of a standby that has replaced this cluster, if the node has found its marker.
    pub fn promotion(&self) -> Option<Promotion> {
        self.state.lock().promotion.clone()
    }

    /// Makes `front` refuse writes whenever this node knows of a promotion marker.
    pub fn fence_on_promotion(&self, front: &Arc<FrontEnd>) {
        let state = self.state.lock();
        _ = self.front.set(Arc::downgrade(front));
        front.set_replaced(state.promotion.is_some());
    }

    pub(super) fn set_promotion(&self, promotion: Option<Promotion>) {
        let mut state = self.state.lock();
        if let Some(front) = self.front.get().and_then(Weak::upgrade) {
            front.set_replaced(promotion.is_some());
        }
        match (&promotion, state.promotion.is_some()) {
            (Some(it), false) => log::error!("{} The marker is {}", it.describe(), it.address),
            (None, true) => log::info!("the promotion marker was deleted, so writes resume"),
            _ => {}
        }
        state.promotion = promotion;
        drop(state);

        // The lock is not held during disk I/O. After a failure, the next poll tries again.
        if let Err(error) = self.fence_file.store(self.promotion().as_ref()) {
            log::warn!(
                "cannot update {}: {error}. After a restart, this node will not know whether it is fenced until it \
                 has read the bucket; check its disk",
                self.fence_file.path().display()
            );
        }
    }

    /// Why this node's directory or bucket cannot be used.
    pub fn place_error(&self) -> Option<String> {
        self.state.lock().place_error.clone()
    }

    /// The newest backup of the cluster, and this node's last error.
    pub fn schedule_state(&self) -> ScheduleState {
        let state = self.state.lock();
        if self.every.is_none() || Instant::now() < state.expected_by {
            return state.reported.clone();
        }
        let error = Some("the disk for backups does not answer".to_owned());
        ScheduleState { error, activity: Activity::Aside, ..state.reported.clone() }
    }

    /// Waits until the thread has abandoned its current backup, if any. Call this after group 1 has stopped.
    pub fn wait_until_idle(&self) {
        let is_working = |state: &mut State| state.reported.activity == Activity::Working;
        if self
            .announced
            .wait_while_for(&mut self.state.lock(), is_working, END_WAIT_MAX)
            .timed_out()
        {
            log::warn!(
                "a scheduled backup is still blocked on its disk, bucket or verification; the node exits without \
                 waiting for it"
            );
        }
    }

    /// Publishes the thread's current activity, and how long it may take.
    pub(super) fn announce(&self, activity: Activity, time_max: Duration) {
        let mut state = self.state.lock();
        state.reported.activity = activity;
        state.expected_by = Instant::now() + time_max + CHECK_TIME_MAX;
        self.announced.notify_all();
    }
}

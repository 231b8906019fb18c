//! Backups on a schedule, and the archive between them: the threads, and what they share with the node.
//!
//! The schedule's thread copies the cluster from its own node, through the calls that `oarlock backup` uses, without a
//! connection. Only it and the archive's writer touch the backups' disk or bucket, and a stopping node waits only briefly
//! for them. So a place that is full, gone or hanging does not stop the node. A stopped node completes no backup.
//!
//! | file | job |
//! |---|---|
//! | `maker` | the schedule's thread |
//! | `others`, `turn` | what the other nodes say, and to whom a backup falls |
//! | `holding` | what each place holds, and what all together can restore |
//! | `place`, `on_disk`, `in_bucket` | the two kinds of place |
//! | `directory`, `archive_care`, `mounts` | the backups and the archive in a directory |

mod archive_care;
mod directory;
pub(crate) mod holding;
mod in_bucket;
mod maker;
mod mounts;
mod on_disk;
mod others;
mod place;
pub(crate) mod turn;

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use oarlock_bucket::Bucket;
use oarlock_rpc::{Completion, End, Method, Service};
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex};

use self::archive_care::ArchiveCare;
use self::directory::BackupDirectory;
use self::holding::Holding;
use self::in_bucket::InBucket;
use self::maker::Maker;
use self::on_disk::OnDisk;
use self::others::Others;
use self::place::{Place, Plan};
use self::turn::{Activity, ScheduleState};
use super::archive::gaps::ArchiveReport;
use super::archive::names::archive_of;
use super::archive::queue::Queue;
use super::archive::writer::Writer;
use super::bucket::layout::ClusterFolder;
use super::bucket::uploader::Uploader;
use crate::config::{BackupConfig, Config};
use crate::health::restorable::Restorable;
use crate::reports::rounds::Rounds;

/// How long the threads repeat a request to a bucket. Their next round tries again.
const BUCKET_PATIENCE: Duration = Duration::from_secs(2);

/// A check that takes this long hangs at the disk.
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a stopping node waits for the thread to remove the backup that it has begun.
const END_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a stopping node waits for the archive's last sync.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(5);

/// What the thread shares with the node: it answers the other nodes, and the node's metrics.
pub(crate) struct Schedule {
    /// The length of a period; `None` if the node makes no backups.
    pub(crate) every: Option<Duration>,
    /// `None` if the node archives no log.
    pub(crate) archive: Option<Arc<Queue>>,
    /// `None` if the backups go to a directory.
    pub(crate) bucket: Option<Bucket>,
    groups: Arc<OnceLock<Weak<ShardedNode>>>,
    state: Mutex<State>,
    /// Predicate: the thread's activity is not [`Activity::Working`].
    announced: Condvar,
}

struct State {
    standing: ScheduleState,
    /// If the thread has not come back by then, it hangs.
    expected_by: Instant,
    /// What the thread's last check has found.
    holding: Option<Holding>,
    restorable: Option<Restorable>,
    place_error: Option<String>,
    bucket_gaps: Vec<u64>,
}

impl Schedule {
    /// The schedule of a node with this `config`. It does nothing until it is [started](Self::start).
    pub(crate) fn new(config: &Config) -> Result<Self, String> {
        let backups = config.backups.as_ref();
        let bucket = backups.map(BackupConfig::open_bucket).transpose()?.flatten();
        let state = State {
            standing: ScheduleState::default(),
            expected_by: Instant::now() + CHECK_TIME_MAX,
            // The other nodes must know the bucket before they hear what this one has sent there.
            holding: bucket.as_ref().map(Holding::of_bucket),
            restorable: None,
            place_error: None,
            bucket_gaps: Vec::new(),
        };
        Ok(Self {
            every: backups.map(|backups| backups.every),
            archive: backups.filter(|backups| backups.archives_log).map(|_| Arc::default()),
            bucket: bucket.map(|bucket| bucket.with_patience(BUCKET_PATIENCE)),
            groups: Arc::default(),
            state: Mutex::new(state),
            announced: Condvar::new(),
        })
    }

    /// Starts the archive's writer for node `me`, if there is an archive. It ends when the result is dropped.
    pub(crate) fn start_archive(
        &self,
        config: &Config,
        cluster_id: u64,
        me: u64,
        rounds: &Arc<Rounds>,
    ) -> io::Result<Option<Archiving>> {
        let Some((queue, backups)) = self.archive.as_ref().zip(config.backups.as_ref()) else {
            return Ok(None);
        };
        let thread = Thread::needed("backup-archive");
        if let Some(place) = self.bucket.clone() {
            let uploader = Uploader {
                queue: Arc::clone(queue),
                cluster: ClusterFolder { place, cluster_id },
                node: me,
                rounds: Arc::clone(rounds),
                groups: Arc::clone(&self.groups),
            };
            thread.spawn_detached(move || uploader.run())?;
        } else {
            let writer = Writer::new(
                Arc::clone(queue),
                archive_of(&backups.dir, cluster_id),
                me,
                backups.every,
            );
            let data = config.dir.clone();
            thread.spawn_detached(move || writer.run(&data))?;
        }
        Ok(Some(Archiving(Arc::clone(queue))))
    }

    pub(crate) fn archive_report(&self) -> ArchiveReport {
        let mut report =
            self.archive.as_ref().map(|queue| queue.runs.lock().report()).unwrap_or_default();
        report.holding.clone_from(&self.state.lock().holding);
        report
    }

    /// The groups whose archive has a gap since the newest backup.
    pub(crate) fn archive_gaps(&self) -> Vec<u64> {
        let on_disk =
            self.archive.as_ref().map(|queue| queue.runs.lock().gaps()).unwrap_or_default();
        [on_disk, self.state.lock().bucket_gaps.clone()].concat()
    }

    /// What the places of all nodes can restore, once the thread has looked.
    pub(crate) fn restorable(&self) -> Option<Restorable> {
        self.state.lock().restorable.clone()
    }

    /// Why this node's directory or bucket cannot be used.
    pub(crate) fn place_error(&self) -> Option<String> {
        self.state.lock().place_error.clone()
    }

    /// Starts the thread, if the `config` has backups. `services` are those of the client address.
    pub(crate) fn start(
        self: &Arc<Self>,
        config: &Config,
        cluster_id: u64,
        groups: &Arc<ShardedNode>,
        rounds: &Arc<Rounds>,
        services: impl Service,
    ) -> io::Result<()> {
        let Some(BackupConfig { dir, every, keep, verifier, .. }) = config.backups.clone() else {
            return Ok(());
        };
        self.groups.get_or_init(|| Arc::downgrade(groups));

        let plan = Plan { every, keep };
        let place: Box<dyn Place> = if let Some(place) = self.bucket.clone() {
            Box::new(InBucket::new(ClusterFolder { place, cluster_id }, plan, self.archive.clone()))
        } else {
            let status = groups.first().status();
            let care = |queue| {
                ArchiveCare::new(
                    queue,
                    archive_of(&dir, cluster_id),
                    status.id.0,
                    status.last_index,
                )
            };
            let archive = self.archive.clone().map(care);
            Box::new(OnDisk::new(
                BackupDirectory { dir, cluster_id },
                config.dir.clone(),
                plan,
                verifier,
                archive,
            ))
        };
        let maker = Maker {
            schedule: Arc::clone(self),
            groups: Arc::clone(groups),
            own_end: Arc::new(OwnEnd(services)),
            place,
            plan,
            others: Others::new(Arc::clone(rounds)),
            failed_at: None,
        };
        let awaits_users = config.first_users.is_some();
        Thread::needed("backup-schedule").spawn_detached(move || maker.run(awaits_users))
    }

    /// The newest backup of the cluster, and this node's last error.
    pub(crate) fn standing(&self) -> ScheduleState {
        let state = self.state.lock();
        if self.every.is_none() || Instant::now() < state.expected_by {
            return state.standing.clone();
        }
        let error = Some("the disk for backups does not answer".to_owned());
        ScheduleState { error, activity: Activity::Aside, ..state.standing.clone() }
    }

    /// Waits until the thread has given up the backup that it makes, if any. Call this after the first group
    /// has stopped.
    pub(crate) fn wait_until_idle(&self) {
        let is_working = |state: &mut State| state.standing.activity == Activity::Working;
        if self
            .announced
            .wait_while_for(&mut self.state.lock(), is_working, END_WAIT_MAX)
            .timed_out()
        {
            log::warn!(
                "a scheduled backup still waits for its disk, its bucket or its verifier; the node ends without it"
            );
        }
    }

    /// Says what the thread does, and how long that may take.
    fn announce(&self, activity: Activity, time_max: Duration) {
        let mut state = self.state.lock();
        state.standing.activity = activity;
        state.expected_by = Instant::now() + time_max + CHECK_TIME_MAX;
        self.announced.notify_all();
    }
}

/// Dropping this value lets the archive's writer write its last entries.
pub(crate) struct Archiving(Arc<Queue>);

impl Drop for Archiving {
    fn drop(&mut self) {
        if !self.0.close(ARCHIVE_WAIT_MAX) {
            log::warn!(
                "the archive still waits for its disk or its bucket; the node ends without it"
            );
        }
        if !self.0.lag().is_zero() {
            log::warn!(
                "the archive may lack the last writes. Before you restore from it, start the nodes again until \
                 `oarlock health` has no finding, or give this node's directory to `oarlock restore` with --with"
            );
        }
    }
}

/// Why an empty node must not bootstrap, if there are scheduled backups. They show that a cluster has existed, whose
/// disks may only be unmounted. A new one would have no data and no users, and its backups would be the newest.
pub(crate) fn objection_to_bootstrap(config: &Config) -> Option<String> {
    let backups = config.backups.as_ref()?;
    let dir = &backups.dir;
    let mut source = vec![dir.display().to_string()];
    let evidence = match backups.open_bucket().ok()? {
        Some(bucket) => {
            source.extend(backups.bucket.flags());
            evidence_in(&bucket)?
        }
        None => match directory::newest_in(dir) {
            Some(backup) => format!("the backup {}", backup.display()),
            None => format!(
                "{}, whose backups may be on another machine",
                directory::trace_in(dir)?.display()
            ),
        },
    };
    Some(format!(
        "it bootstraps no new cluster beside {evidence}. Mount its disk, or start the nodes that have their \
         directories. If too few of those are left, stop all nodes, move their directories aside, and type on one \
         machine that has the backups: `{} restore {} --dir {} --peer-addr HOST:PORT --client-addr HOST:PORT`. Add \
         `--with DIR` for each node's directory that has data, since it may have later writes. To begin empty on \
         purpose, restart each node with an empty --backup-dir",
        config.program,
        source.join(" "),
        config.dir.display()
    ))
}

/// A bucket that does not answer objects to nothing, since the store never waits for it.
fn evidence_in(bucket: &Bucket) -> Option<String> {
    let clusters = ClusterFolder::all_at(&bucket.with_patience(BUCKET_PATIENCE));
    let clusters = clusters
        .inspect_err(|error| log::warn!("whether a cluster has existed is not known: {error}"))
        .ok()?;
    Some(format!("the backups of cluster {} in {bucket}", clusters.last()?.cluster_id))
}

/// An end to this node's own services.
pub(crate) struct OwnEnd<S>(pub(crate) S);

impl<S: Service> End for OwnEnd<S> {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        // A call of an unknown method ends without a reply.
        _ = self.0.handle(method.name, &args, done);
    }
}

//! Starts the threads for scheduled backups and for continuous archiving.
//!
//! The scheduler thread makes a backup with the same calls as `oarlock backup`, but passes them directly to its own
//! node instead of using a connection.
//!
//! A backup destination that is full, missing or unresponsive cannot block the node. Only the scheduler thread and the
//! archive's writer access the destination, and a node that is shutting down waits only briefly for them. A backup that
//! is in progress when the node stops is abandoned.
//!
//! | file | job |
//! |---|---|
//! | `scheduler` | the schedule's thread |
//! | `progress` | logs the progress of a long backup |
//! | `shared` | the state that this thread shares with the node |
//! | `others`, `turn` | the other nodes' reports, and which node makes the next backup |
//! | `rounds` | waits for a round of those reports |
//! | `contents`, `restorable` | what each destination contains, and what can be restored from all of them together |
//! | `destination`, `on_disk`, `in_bucket` | the two kinds of destination |
//! | `directory`, `archive_maintenance`, `mounts` | the backups and the archive in a directory |

mod archive_maintenance;
pub mod contents;
mod destination;
mod directory;
mod in_bucket;
mod mounts;
mod on_disk;
mod others;
mod progress;
pub mod restorable;
pub mod rounds;
mod scheduler;
mod shared;
pub mod turn;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use oarlock_bucket::Bucket;
use oarlock_rpc::{Completion, End, Method, Service};
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;

use self::archive_maintenance::ArchiveMaintenance;
use self::destination::{Destination, Policy};
use self::directory::BackupDirectory;
use self::in_bucket::InBucket;
use self::on_disk::OnDisk;
use self::others::Others;
use self::scheduler::Scheduler;
use self::shared::BUCKET_PATIENCE;
pub use self::shared::Schedule;
use super::archive::names::archive_of;
use super::archive::queue::Queue;
use super::archive::writer::Writer;
use super::bucket::layout::ClusterFolder;
use super::bucket::promotion::Watcher;
use super::bucket::uploader::Uploader;
use super::error::Error;
use crate::config::{BackupConfig, NodeConfig};
use crate::schedule::rounds::Rounds;

/// How long a stopping node waits for the archive's last sync.
const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long an empty node waits for its bucket to show whether a cluster has existed before.
const EVIDENCE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Starts the schedule's thread, if the `config` has backups. `services` are those of the client address.
pub fn start(
    schedule: &Arc<Schedule>,
    config: NodeConfig<'_>,
    cluster_id: u64,
    groups: &Arc<ShardedNode>,
    rounds: &Arc<Rounds>,
    services: impl Service,
) -> io::Result<()> {
    let Some(BackupConfig { dir, every, keep, verifier, .. }) = config.backups.cloned() else {
        return Ok(());
    };
    schedule.groups.get_or_init(|| Arc::downgrade(groups));

    let policy = Policy { every, keep };
    let destination: Box<dyn Destination> = if let Some(place) = schedule.bucket.clone() {
        Box::new(InBucket::new(
            ClusterFolder { place, cluster_id },
            policy,
            schedule.archive.clone(),
            Arc::clone(&schedule.ownership),
            Arc::clone(&schedule.unchecked),
        ))
    } else {
        let status = groups.first().status();
        let care = |queue| {
            ArchiveMaintenance::new(
                queue,
                archive_of(&dir, cluster_id),
                status.id.0,
                status.last_index,
            )
        };
        let archive = schedule.archive.clone().map(care);
        Box::new(OnDisk::new(
            BackupDirectory { dir, cluster_id },
            config.dir.to_owned(),
            policy,
            verifier,
            archive,
            Arc::clone(&schedule.ownership),
        ))
    };
    let watch = |place| Watcher::new(ClusterFolder { place, cluster_id }, every);
    let scheduler = Scheduler {
        schedule: Arc::clone(schedule),
        groups: Arc::clone(groups),
        local_end: Arc::new(LocalEnd(services)),
        destination,
        policy,
        others: Others::new(Arc::clone(rounds)),
        promotion: schedule.bucket.clone().map(watch),
        failure: None,
    };
    let awaits_users = config.awaits_users;
    Thread::needed("backup-schedule").spawn_detached(move || scheduler.run(awaits_users))
}

/// Starts the archive's writer for node `me`, if there is an archive. It ends when the result is dropped.
pub fn start_archive(
    schedule: &Schedule,
    config: NodeConfig<'_>,
    cluster_id: u64,
    me: u64,
    rounds: &Arc<Rounds>,
) -> io::Result<Option<Archiving>> {
    let Some((queue, backups)) = schedule.archive.as_ref().zip(config.backups) else {
        return Ok(None);
    };
    let thread = Thread::needed("backup-archive");
    if let Some(place) = schedule.bucket.clone() {
        let uploader = Uploader {
            queue: Arc::clone(queue),
            cluster: ClusterFolder { place, cluster_id },
            ownership: Arc::clone(&schedule.ownership),
            node: me,
            rounds: Arc::clone(rounds),
            groups: Arc::clone(&schedule.groups),
        };
        thread.spawn_detached(move || uploader.run())?;
    } else {
        let writer =
            Writer::new(Arc::clone(queue), archive_of(&backups.dir, cluster_id), me, backups.every);
        let data = config.dir.to_owned();
        let directory = BackupDirectory { dir: backups.dir.clone(), cluster_id };
        let ownership = Arc::clone(&schedule.ownership);
        let claim = move || directory.claim(ownership.bootstrap());
        thread.spawn_detached(move || writer.run(&data, claim))?;
    }
    Ok(Some(Archiving(Arc::clone(queue))))
}

/// Dropping this value lets the archive's writer write its last entries.
pub struct Archiving(Arc<Queue>);

impl Drop for Archiving {
    fn drop(&mut self) {
        if !self.0.close(ARCHIVE_WAIT_MAX) {
            log::warn!(
                "archiving is still blocked on its disk or bucket; the node exits without waiting for it"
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

/// Returns the reason why an empty node must not bootstrap, if scheduled backups exist.
///
/// Backups show that a cluster has existed. The data directories may look empty only because their disks are not
/// mounted. A newly bootstrapped cluster would have no data and no users, and its empty backups would then become the
/// newest ones.
///
/// Fails if the bucket cannot be read. That does not prevent a bootstrap, because the store never waits for the bucket.
/// Any backups in it are safe from the new cluster (`backup/ownership.rs`), and are reported later
/// (`backup/bucket/unchecked.rs`).
pub fn objection_to_bootstrap(config: NodeConfig<'_>) -> Result<Option<String>, Error> {
    let Some(backups) = config.backups else { return Ok(None) };
    let Ok(bucket) = backups.open_bucket() else { return Ok(None) };
    let dir = &backups.dir;
    let mut source = vec![dir.display().to_string()];
    let evidence = match bucket {
        Some(bucket) => {
            source.extend(backups.bucket.flags());
            evidence_in(&bucket)?
        }
        None => match directory::newest_in(dir) {
            Some(backup) => Some(format!("the backup {}", backup.display())),
            None => directory::trace_in(dir).map(|trace| {
                format!("{}, whose backups may be on another machine", trace.display())
            }),
        },
    };
    let Some(evidence) = evidence else { return Ok(None) };
    Ok(Some(format!(
        "it will not bootstrap a new cluster, because it has found {evidence}. Mount its data disk, or start the \
         nodes that have their directories. If too few of those are left, stop all nodes, move their directories \
         aside, and run this on one machine that has the backups: `{} restore {} --dir {} --peer-addr HOST:PORT \
         --client-addr HOST:PORT`. Add `--with DIR` for each node's directory that has data, since it may have later \
         writes. To start an empty cluster on purpose, restart each node with an empty --backup-dir",
        config.program,
        source.join(" "),
        config.dir.display()
    )))
}

/// Describes the backups in `bucket`, if it has any.
fn evidence_in(bucket: &Bucket) -> Result<Option<String>, Error> {
    let clusters = clusters_in(bucket).inspect_err(|error| {
        log::warn!("cannot check the backups for an earlier cluster: {error}");
    })?;
    Ok(clusters.last().map(|it| format!("the backups of cluster {} in {bucket}", it.cluster_id)))
}

/// Lists the clusters in `bucket` on another thread, because a request to a server that hangs takes much longer than
/// [`EVIDENCE_WAIT_MAX`] to time out.
fn clusters_in(bucket: &Bucket) -> Result<Vec<ClusterFolder>, Error> {
    let (sender, listed) = crossbeam_channel::bounded(1);
    let place = bucket.with_patience(BUCKET_PATIENCE);
    Thread::optional("bucket-request").spawn_detached(move || {
        // Sending fails if the node has stopped waiting.
        _ = sender.send(ClusterFolder::all_at(&place));
    })?;
    listed.recv_timeout(EVIDENCE_WAIT_MAX).unwrap_or_else(|_| {
        Err(Error::Unavailable(format!("{bucket} has not replied within {EVIDENCE_WAIT_MAX:?}")))
    })
}

/// An `End` that calls this node's own services directly, without a connection.
pub struct LocalEnd<S>(pub S);

impl<S: Service> End for LocalEnd<S> {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        // A call of an unknown method ends without a reply.
        _ = self.0.handle(method.name, &args, done);
    }
}

//! Backups on a schedule: the thread that makes them.
//!
//! The thread copies the cluster from its own node, through the calls that `oarlock backup` uses, without a connection.
//! Only it and the archive's writer touch the backups' disk, and a stopping node waits only briefly for them. So a disk
//! that is full, gone or hanging does not stop the node. A stopped node completes no backup.

mod archive_care;
pub(super) mod directory;
mod others;
pub(crate) mod turn;

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::resp::FirstUsers;
use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, End, Method, Service};
use oarlock_shards::node::ShardedNode;
use oarlock_sync::threads::Thread;
use parking_lot::{Condvar, Mutex};

use self::archive_care::ArchiveCare;
use self::directory::BackupDirectory;
use self::others::Others;
use self::turn::{Activity, ScheduleState};
use super::archive::gaps::ArchiveReport;
use super::archive::names::{archive_of, unix_time};
use super::archive::queue::Queue;
use super::archive::writer::Writer;
use super::copy::{copy, verify};
use super::disk_error::for_tool;
use super::error::Error;
use super::incomplete::Incomplete;
use super::readers::Readers;
use super::source::{Source, TIME_LIMIT, WAITING_FOR_MOVE};
use crate::config::{BackupConfig, Config};
use crate::reports::rounds::Rounds;

/// How often a node looks at the others' reports, unless the periods are shorter than four times this.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// After a failure a node leaves backups to the others for this long, or for one period.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// How often the log tells of a backup that waits for a move.
const WAIT_WARNING_INTERVAL: Duration = Duration::from_secs(60);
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
    state: Mutex<State>,
    /// Predicate: the thread's activity is not [`Activity::Working`].
    announced: Condvar,
}

struct State {
    standing: ScheduleState,
    /// If the thread has not come back by then, it hangs.
    expected_by: Instant,
}

impl Schedule {
    /// The schedule of a node with this `config`. It does nothing until it is [started](Self::start).
    pub(crate) fn new(config: &Config) -> Self {
        let every = config.backups.as_ref().map(|backups| backups.every);
        let state = State {
            standing: ScheduleState::default(),
            expected_by: Instant::now() + CHECK_TIME_MAX,
        };
        let archive = config.backups.as_ref().filter(|it| it.archives_log).map(|_| Arc::default());
        Self { every, archive, state: Mutex::new(state), announced: Condvar::new() }
    }

    /// Starts the archive's writer for node `me`, if there is an archive. It ends when the result is dropped.
    pub(crate) fn start_archive(
        &self,
        config: &Config,
        cluster_id: u64,
        me: u64,
    ) -> io::Result<Option<Archiving>> {
        let Some((queue, backups)) = self.archive.as_ref().zip(config.backups.as_ref()) else {
            return Ok(None);
        };
        let writer =
            Writer::new(Arc::clone(queue), archive_of(&backups.dir, cluster_id), me, backups.every);
        let data = config.dir.clone();
        Thread::needed("backup-archive").spawn_detached(move || writer.run(&data))?;
        Ok(Some(Archiving(Arc::clone(queue))))
    }

    pub(crate) fn archive_report(&self) -> ArchiveReport {
        self.archive.as_ref().map(|queue| queue.runs.lock().report()).unwrap_or_default()
    }

    /// The groups whose archive has a gap since the newest backup.
    pub(crate) fn archive_gaps(&self) -> Vec<u64> {
        self.archive.as_ref().map(|queue| queue.runs.lock().gaps()).unwrap_or_default()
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

        let status = groups.first().status();
        let awaits_users = config.first_users.is_some();
        let maker = Maker {
            archive: self.archive.clone().map(|queue| {
                ArchiveCare::new(
                    queue,
                    archive_of(&dir, cluster_id),
                    status.id.0,
                    status.last_index,
                )
            }),
            extra_backup: None,
            schedule: Arc::clone(self),
            groups: Arc::clone(groups),
            own_end: Arc::new(OwnEnd(services)),
            directory: BackupDirectory { dir, cluster_id },
            data: config.dir.clone(),
            every,
            keep,
            verifier,
            others: Others::new(Arc::clone(rounds)),
            failed_at: None,
        };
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
                "a scheduled backup still waits for its disk or its verifier; the node ends without it"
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
            log::warn!("the archive still waits for its disk; the node ends without it");
        }
    }
}

/// Why an empty node must not bootstrap, if there are scheduled backups. They show that a cluster has existed, whose
/// disks may only be unmounted. A new one would have no data and no users, and its backups would be the newest.
pub(crate) fn objection_to_bootstrap(config: &Config) -> Option<String> {
    let dir = &config.backups.as_ref()?.dir;
    let evidence = match directory::newest_in(dir) {
        Some(backup) => format!("the backup {}", backup.display()),
        None => format!(
            "{}, whose backups may be on another machine",
            directory::trace_in(dir)?.display()
        ),
    };
    Some(format!(
        "it bootstraps no new cluster beside {evidence}. Mount its disk, or start the nodes that have their \
         directories. If too few of those are left, stop all nodes, move their directories aside, and type on one \
         machine that has the backups: `{} restore {} --dir {} --peer-addr HOST:PORT --client-addr HOST:PORT`. Add \
         `--with DIR` for each node's directory that has data, since it may have later writes. To begin empty on \
         purpose, restart each node with an empty --backup-dir",
        config.program,
        dir.display(),
        config.dir.display()
    ))
}

/// An end to this node's own services.
pub(crate) struct OwnEnd<S>(pub(crate) S);

impl<S: Service> End for OwnEnd<S> {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        // A call of an unknown method ends without a reply.
        _ = self.0.handle(method.name, &args, done);
    }
}

/// The state of the thread.
struct Maker {
    schedule: Arc<Schedule>,
    groups: Arc<ShardedNode>,
    own_end: Arc<dyn End>,
    directory: BackupDirectory,
    data: PathBuf,
    every: Duration,
    keep: u32,
    verifier: Option<PathBuf>,
    others: Others,
    failed_at: Option<Instant>,
    archive: Option<ArchiveCare>,
    /// The Unix time of the last backup that this node has made for the archive's sake. A period gets only one, since
    /// each pushes an old backup out.
    extra_backup: Option<u64>,
}

impl Maker {
    /// If the node `awaits_users`, it makes no backup before those, since that would restore to an open cluster.
    fn run(mut self, mut awaits_users: bool) {
        let raft = self.groups.first().replicated().raft().clone();
        let me = raft.status().id;
        let stopped = raft.stop_signal();
        let interval = CHECK_INTERVAL.min(self.every / 4);
        let dir = self.directory.dir.display();
        let every = humantime::format_duration(self.every);
        log::info!("a backup is due every {every}; if this node makes it, it goes to {dir}");

        // Nodes that start together must not take each other for down.
        let others = raft.configuration().members().into_iter().filter(|&id| id != me);
        self.others.take_for_ready(others);
        Thread::checkpoint();
        let mut admitted = None;
        while stopped.recv_timeout(interval).is_err_and(|error| error.is_timeout()) {
            let has_rested =
                self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE.min(self.every));
            awaits_users &=
                FirstUsers::are_missing_in(self.groups.first().client().settings().users());
            let is_ready = !awaits_users
                && has_rested
                && raft.configuration().is_voter(me)
                && raft.status().leader.is_some();
            self.schedule
                .announce(if is_ready { Activity::Ready } else { Activity::Aside }, interval);
            // Older backups may be private, and the directory may get another group while the node runs.
            let readers = Readers::of(&self.directory.dir);
            if let Some(new) = readers.filter(|_| readers != admitted) {
                self.directory.admit_to_all(new);
            }
            admitted = readers;

            if self.is_own_turn(me) && is_ready {
                self.take_turn(me);
            }

            let newest = self.schedule.state.lock().standing.newest.unwrap_or(0);
            if let Some(archive) = &mut self.archive {
                let reserve_bytes =
                    || self.directory.reserve_bytes(&self.data, times_larger(&self.groups));
                archive.prune(&self.directory, newest, (self.every, self.keep), reserve_bytes);
            } else if newest > 0 {
                self.directory.leave_trace();
            }
        }
    }

    fn take_turn(&mut self, me: PeerId) {
        // Of two nodes that announce their work and then ask, at least one hears of the other.
        let time_max = self.every.max(TIME_LIMIT);
        self.schedule.announce(Activity::Working, time_max);
        self.others.skip_begun_rounds();
        if self.is_own_turn(me) {
            // If an operator is copying this node, the backup stays due until the next check.
            let is_failure = |error: &Error| !matches!(error, Error::Busy | Error::Stopped);
            let error = self.make(time_max).err().filter(is_failure);
            let error = error.map(|error| for_tool(&error).unwrap_or_else(|| error.to_string()));
            if let Some(error) = &error {
                log::error!("the scheduled backup has failed: {error}");
            }
            self.failed_at = error.is_some().then(Instant::now);
            self.schedule.state.lock().standing.error = error;
        }
        let activity = if self.failed_at.is_some() { Activity::Aside } else { Activity::Ready };
        self.schedule.announce(activity, CHECK_INTERVAL);
    }

    /// Looks at the other nodes' reports and at the directory, and decides.
    fn is_own_turn(&mut self, me: PeerId) -> bool {
        let Some(standings) = self.others.check() else { return false };

        // A backup from the future is of a wrong clock, and must not hold up the next ones.
        let now = unix_time().as_secs();
        let latest = now + self.every.as_secs();
        let heard = standings.iter().filter_map(|standing| standing.newest);
        let found = self.directory.times(latest).next();

        let mut state = self.schedule.state.lock();
        let standing = &mut state.standing;
        standing.newest =
            heard.chain(found).chain(standing.newest).filter(|time| *time <= latest).max();
        let is_due = turn::is_due(standing.newest, now, self.every.as_secs());
        // A node that stood in for another once has no further attempt by which its error would go.
        if !is_due && self.failed_at.take_if(|at| at.elapsed() > 2 * self.every).is_some() {
            standing.error = None;
        }

        let newest = standing.newest;
        drop(state);

        let is_needed = self
            .archive
            .as_mut()
            .zip(newest)
            .is_some_and(|(archive, newest)| archive.needs_backup(newest, standings));
        let is_extra_due = is_needed && turn::is_due(self.extra_backup, now, self.every.as_secs());
        (is_due || is_extra_due) && turn::falls_to(me.0, &self.others.activities())
    }

    fn make(&mut self, time_max: Duration) -> Result<(), Error> {
        let began = Instant::now();
        let time = unix_time().as_secs();
        let path = self.directory.path_at(time);
        self.directory.prepare(&self.data, times_larger(&self.groups))?;

        let warned_at = Cell::new(began);
        let tell = |doing: &str| {
            let is_due = warned_at.get().elapsed() >= WAIT_WARNING_INTERVAL;
            if is_due && doing.starts_with(WAITING_FOR_MOVE) {
                log::warn!("the scheduled backup is {doing}");
                warned_at.set(Instant::now());
            }
        };

        let stopped = self.groups.first().replicated().raft().stop_signal();
        let source = Source::new(Arc::clone(&self.own_end), time_max, &tell).until(stopped);
        source.check_not_stopped()?;
        let incomplete = Incomplete::begin(&path)?;
        let copied = copy(&source, &incomplete)?;
        match &self.verifier {
            Some(program) => verify_apart(program, &copied.dir)?,
            None => verify(&copied.dir)?,
        }
        source.check_not_stopped()?;
        self.directory.admit_readers_to(&copied.dir);
        incomplete.put_in_place(&copied.dir)?;
        let before = self.schedule.state.lock().standing.newest.replace(time);
        if !turn::is_due(before, time, self.every.as_secs()) {
            self.extra_backup = Some(time);
        }

        log::info!(
            "made the backup {} in {:.1?}: {}",
            path.display(),
            began.elapsed(),
            copied.description
        );
        if let Some(no_cut) = copied.no_cut {
            log::warn!("{}: {}", path.display(), no_cut.warning());
        }
        self.directory.remove_old(time, self.keep as usize)
    }
}

/// Verifies a backup in a process of its own. Verifying maps the files, and a mapped file on a failing
/// disk ends its process.
fn verify_apart(program: &Path, dir: &Path) -> Result<(), Error> {
    let mut command = Command::new(program);
    command.args(["log", "verify", "--only-files", "--"]).arg(dir).stdin(Stdio::null());

    let output = command.output().map_err(|reason| {
        Error::io("cannot start the process that verifies it".to_owned(), reason)
    })?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(Error::Failed(format!(
            "it does not pass `log verify` ({}): {}",
            output.status,
            said.trim()
        )));
    }
    Ok(())
}

/// About how many times larger all groups are than those of this `node`.
fn times_larger(node: &ShardedNode) -> u64 {
    let groups = node.slot_counts();
    let with_slots = groups.iter().filter(|(_, slots)| **slots > 0);
    let here = with_slots.clone().filter(|(it, _)| node.member_of(**it).is_some());
    with_slots.count().div_ceil(here.count().max(1)).max(1) as u64
}

//! Backups on a schedule: the flags of `oarlock serve`, and the thread that makes them.
//!
//! The thread copies the cluster from its own node, through the calls that `oarlock backup` uses, without a connection.
//! No other thread touches the backups' disk or waits for this one, so a disk that is full, gone or
//! hanging does not stop the node.

mod shelf;
mod turn;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use oarlock_raft::PeerId;
use oarlock_rpc::{Completion, End, Method, ReplySlot, Service, UnknownMethod, codec};
use oarlock_shards::node::ShardedNode;
use parking_lot::Mutex;

use self::shelf::Shelf;
use self::turn::{Activity, STANDING, Standing};
use super::copy::copy;
use super::disk_error::for_tool;
use super::incomplete::Incomplete;
use super::source::{Busy, Source, TIME_LIMIT, WAITING_FOR_MOVE};

const HEADING: &str = "Backups";

/// How often a node asks the others, unless the periods are shorter than four times this.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// A node counts as down after so many checks without an answer.
const MISSED_CHECKS_MAX: u32 = 3;

/// After a failure a node leaves backups to the others for this long, or for one period.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
/// How often the log tells of a backup that waits for a move.
const WAIT_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// A check that takes this long hangs at the disk.
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, clap::Args)]
#[expect(clippy::struct_field_names, reason = "they are the names of the flags")]
pub(crate) struct ScheduleArgs {
    /// Make backups in this directory, which must exist. Give all nodes the same flags: one of them
    /// makes each backup.
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    backup_dir: Option<PathBuf>,
    /// The time between two backups, such as 30m, 6h or 1d [default: 1h].
    #[arg(long, value_name = "TIME", help_heading = HEADING, requires = "backup_dir", value_parser = parse_period)]
    backup_every: Option<Duration>,
    /// How many scheduled backups stay in the directory [default: 24].
    #[arg(long, value_name = "COUNT", help_heading = HEADING, requires = "backup_dir",
          value_parser = clap::value_parser!(u32).range(1..))]
    backup_keep: Option<u32>,
}

fn parse_period(text: &str) -> Result<Duration, String> {
    const YEAR_SECONDS: u64 = 366 * 86_400;

    let period = humantime::parse_duration(text).ok().filter(|period| period.subsec_nanos() == 0);
    period.filter(|period| (1..=YEAR_SECONDS).contains(&period.as_secs())).ok_or_else(|| {
        "a time with its unit, from 1s to a year, such as `30m`, `6h` or `1d`".to_owned()
    })
}

impl ScheduleArgs {
    /// Fails if the backups would be in the node's directory `data`.
    pub(crate) fn check(&self, data: &Path) -> anyhow::Result<()> {
        let Some(dir) = &self.backup_dir else { return Ok(()) };
        ensure!(
            !std::path::absolute(dir)?.starts_with(std::path::absolute(data)?),
            "--backup-dir {} is within --dir, and would be lost with it; name a directory on another disk",
            dir.display()
        );
        Ok(())
    }
}

/// What the thread shares with the node: it answers the other nodes, and the node's metrics.
pub(crate) struct Schedule {
    /// The length of a period; `None` if the node makes no backups.
    pub(crate) every: Option<Duration>,
    state: Mutex<State>,
}

struct State {
    standing: Standing,
    /// If the thread has not come back by then, it hangs.
    expected_by: Instant,
}

impl Schedule {
    /// Starts the thread, if `args` name a directory. `services` are those of the client address, and
    /// `data` is the node's directory.
    pub(crate) fn start(
        args: &ScheduleArgs,
        (groups, services): (&Arc<ShardedNode>, impl Service),
        (cluster_id, data): (u64, &Path),
    ) -> anyhow::Result<Arc<Self>> {
        let every = args.backup_every.unwrap_or(Duration::from_secs(3600));
        let state =
            State { standing: Standing::default(), expected_by: Instant::now() + CHECK_TIME_MAX };
        let schedule =
            Self { every: args.backup_dir.as_ref().map(|_| every), state: Mutex::new(state) };
        let schedule = Arc::new(schedule);
        let Some(dir) = args.backup_dir.clone() else { return Ok(schedule) };

        let maker = Maker {
            schedule: Arc::clone(&schedule),
            groups: Arc::clone(groups),
            own_end: Arc::new(OwnEnd(services)),
            shelf: Shelf { dir, cluster_id },
            data: data.to_owned(),
            every,
            keep: args.backup_keep.unwrap_or(24) as usize,
            others: BTreeMap::new(),
            failed_at: None,
        };
        let builder = thread::Builder::new().name("backup-schedule".to_owned());
        builder.spawn(move || maker.run()).context("cannot start the thread for backups")?;
        Ok(schedule)
    }

    /// The newest backup of the cluster, and this node's last error.
    pub(crate) fn standing(&self) -> Standing {
        let state = self.state.lock();
        if self.every.is_none() || Instant::now() < state.expected_by {
            return state.standing.clone();
        }
        let error = Some("the disk for backups does not answer".to_owned());
        Standing { error, activity: Activity::Aside, ..state.standing }
    }

    /// Says what the thread does, and how long that may take.
    fn announce(&self, activity: Activity, time_max: Duration) {
        let mut state = self.state.lock();
        state.standing.activity = activity;
        state.expected_by = Instant::now() + time_max + CHECK_TIME_MAX;
    }
}

impl Service for Schedule {
    fn handle(&self, method: &str, _: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method != STANDING.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.complete(self.every.and_then(|_| codec::encode(&self.standing()).ok()));
        Ok(())
    }
}

/// An end to this node's own services.
struct OwnEnd<S>(S);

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
    shelf: Shelf,
    data: PathBuf,
    every: Duration,
    keep: usize,
    /// The last answer of each other node, and how many checks have had none since.
    others: BTreeMap<u64, (Activity, u32)>,
    failed_at: Option<Instant>,
}

impl Maker {
    fn run(mut self) {
        let raft = self.groups.first().replicated().raft().clone();
        let me = raft.status().id;
        let stopped = raft.stop_signal();
        let interval = CHECK_INTERVAL.min(self.every / 4);
        let dir = self.shelf.dir.display();
        let every = humantime::format_duration(self.every);
        log::info!("a backup is due every {every}; if this node makes it, it goes to {dir}");

        // Nodes that start together must not take each other for down.
        let others = raft.configuration().members().into_iter().filter(|&id| id != me);
        self.others = others.map(|id| (id.0, (Activity::Ready, 0))).collect();
        while stopped.recv_timeout(interval).is_err_and(|error| error.is_timeout()) {
            let has_rested =
                self.failed_at.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE.min(self.every));
            let is_ready =
                has_rested && raft.configuration().is_voter(me) && raft.status().leader.is_some();
            self.schedule
                .announce(if is_ready { Activity::Ready } else { Activity::Aside }, interval);
            if self.is_own_turn(me) && is_ready {
                self.take_turn(me);
            }
        }
    }

    fn take_turn(&mut self, me: PeerId) {
        // Of two nodes that announce their work and then ask, at least one hears of the other.
        let time_max = self.every.max(TIME_LIMIT);
        self.schedule.announce(Activity::Working, time_max);
        if self.is_own_turn(me) {
            // If an operator is copying this node, the backup stays due until the next check.
            let error = self.make(time_max).err().filter(|error| !error.is::<Busy>());
            let error = error.map(|error| format!("{:#}", for_tool(error)));
            if let Some(error) = &error {
                log::error!("the scheduled backup has failed: {error}");
            }
            self.failed_at = error.is_some().then(Instant::now);
            self.schedule.state.lock().standing.error = error;
        }
        let activity = if self.failed_at.is_some() { Activity::Aside } else { Activity::Ready };
        self.schedule.announce(activity, CHECK_INTERVAL);
    }

    /// Asks the other nodes and the directory, and decides.
    fn is_own_turn(&mut self, me: PeerId) -> bool {
        // A backup from the future is of a wrong clock, and must not hold up the next ones.
        let now = unix_seconds();
        let latest = now + self.every.as_secs();
        let heard = self.ask_others().into_iter().filter_map(|standing| standing.newest);
        let found = self.shelf.times(latest).next();

        let mut state = self.schedule.state.lock();
        let standing = &mut state.standing;
        standing.newest =
            heard.chain(found).chain(standing.newest).filter(|time| *time <= latest).max();
        let is_due = turn::is_due(standing.newest, now, self.every.as_secs());
        // A node that stood in for another once has no further attempt by which its error would go.
        if !is_due && self.failed_at.take_if(|at| at.elapsed() > 2 * self.every).is_some() {
            standing.error = None;
        }

        let others = self.others.iter().map(|(&id, &(activity, _))| (id, activity)).collect();
        is_due && turn::falls_to(me.0, &others)
    }

    fn ask_others(&mut self) -> Vec<Standing> {
        let ends = self.groups.first().replicated().raft().ends();
        let calls: Vec<_> =
            ends.iter().map(|(id, end)| (id.0, end.call(STANDING, Vec::new()))).collect();
        self.others.retain(|_, (_, missed)| {
            *missed += 1;
            *missed <= MISSED_CHECKS_MAX
        });

        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let mut standings = Vec::new();
        for (id, call) in calls {
            let answer = call.wait_until(deadline).ok().flatten();
            if let Some(standing) = answer.and_then(|bytes| codec::decode::<Standing>(&bytes).ok())
            {
                self.others.insert(id, (standing.activity, 0));
                standings.push(standing);
            }
        }
        standings
    }

    fn make(&self, time_max: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        let time = unix_seconds();
        let path = self.shelf.path_at(time);
        let groups = self.groups.slot_counts();
        let with_slots = groups.iter().filter(|(_, slots)| **slots > 0);
        let here = with_slots.clone().filter(|(it, _)| self.groups.member_of(**it).is_some());
        let times_larger = with_slots.count().div_ceil(here.count().max(1));
        self.shelf.prepare(&self.data, times_larger.max(1) as u64)?;

        let warned_at = Cell::new(began);
        let tell = |doing: &str| {
            let is_due = warned_at.get().elapsed() >= WAIT_WARNING_INTERVAL;
            if is_due && doing.starts_with(WAITING_FOR_MOVE) {
                log::warn!("the scheduled backup is {doing}");
                warned_at.set(Instant::now());
            }
        };

        let incomplete = Incomplete::begin(&path)?;
        let copied = copy(&Source::new(Arc::clone(&self.own_end), time_max, &tell), &incomplete)?;
        verify_apart(&copied.dir)?;
        incomplete.put_in_place(&copied.dir)?;
        self.schedule.state.lock().standing.newest = Some(time);

        log::info!(
            "made the backup {} in {:.1?}: {}",
            path.display(),
            began.elapsed(),
            copied.description
        );
        self.shelf.remove_old(time, self.keep)
    }
}

/// Verifies a backup in a process of its own. Verifying maps the files, and a mapped file on a failing
/// disk ends its process.
fn verify_apart(dir: &Path) -> anyhow::Result<()> {
    // An upgrade may have replaced the program's file.
    let running = Some(PathBuf::from("/proc/self/exe")).filter(|path| path.exists());
    let mut command = Command::new(running.map_or_else(std::env::current_exe, Ok)?);
    command.args(["log", "verify", "--only-files", "--"]).arg(dir).stdin(Stdio::null());

    let output = command.output().context("cannot start the process that verifies it")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "it does not pass `log verify` ({}): {}",
        output.status,
        said.trim()
    );
    Ok(())
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

//! `oarlock import --follow`: live migration from a running Redis or Valkey, by acting as its replica.
//!
//! The import copies a snapshot, and then forwards the source's replication stream to the cluster. That alone would not
//! give an exact copy: a command's reply may be lost, and a key may expire in the cluster before the command that
//! extends its TTL arrives. Retrying could execute a command twice, so no command is ever resent. Instead, a key whose
//! state is uncertain is marked *stale*, and is copied again at a known offset of the stream.
//!
//! In addition, every key is compared after its last write, and is marked stale if it differs. So at the cutover, when
//! the user stops the writers and presses Ctrl-C, only the most recent writes remain to be compared.
//!
//! | file | job |
//! |---|---|
//! | `link`, `spool` | the connection as a replica, and the stream on the disk |
//! | `batch` | turns commands of the stream into those for the cluster |
//! | `recopy` | copies stale keys |
//! | `checker` | the thread that compares |
//! | `other_writers` | notices the writes of other clients to the cluster |
//! | `resumption` | keeps a second run from undoing such writes |
//! | `sentinels` | notices a failover of the source |
//! | `follower` | does these in turn, until the end |

mod batch;
mod checker;
mod follower;
mod link;
mod other_writers;
mod recopy;
mod resumption;
mod sentinels;
mod spool;

use std::cell::Cell;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::exit::{Failure, LEFT_OUT, NoAnswer};
use oarlock_cli::output::{remark, say};
use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_shards::admin::retry::Retry;
use oarlock_sync::display::Utc;
use parking_lot::Mutex;
use signal_hook::consts::SIGINT;
use signal_hook::flag;

use self::follower::{Ending, Follower, STALL_MAX, Sides};
use self::link::{Link, NotMaster};
use self::recopy::Copier;
use super::libraries;
use super::report::Report;
use super::server::{Server, SourceLost};
use super::source::Source;
use super::state::{Bookmark, Following, StateDir};
use super::target::Target;
use super::time::UnixClock;

/// An interrupted import refuses to resume if it has seen no write at the source for this long.
///
/// By then the clients may have been switched to the cluster. Resuming would make the cluster equal to the source
/// again, and so undo their writes.
const IDLE_MAX: Duration = Duration::from_secs(600);

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// The import gives up after the source has made this many snapshots for it, and has disconnected it each time. Another
/// attempt would probably end in the same way, and each snapshot makes the source fork.
const SNAPSHOTS_MAX: u32 = 3;

/// For `--check`: says why `source` could not be followed, if it is a running server.
pub(super) fn check(source: &Source, clock: UnixClock, report: &Report<'_>) {
    let Some(server) = source.masters().ok().and_then(|masters| masters.into_iter().next()) else {
        return;
    };
    if let Err(error) =
        link::check_source(&server, clock).and_then(|()| link::check_replication(&server))
    {
        report.print(format_args!("note: --follow would not work: {error:#}"));
    }
}

/// Follows `source` until the user asks for the cutover.
///
/// `patience` is how long the source may be unreachable. With `replaces`, an interrupted import resumes even if other
/// clients have written to the cluster.
pub(super) fn run(
    source: &Source,
    target: &Target,
    state: StateDir,
    (patience, replaces): (Duration, bool),
    progress: &ProgressReporter,
) -> anyhow::Result<()> {
    ensure!(source.is_running(), "--follow needs a running source: redis://HOST:PORT");
    let server = Mutex::new(master_of(source, patience)?);
    let is_ending = Arc::new(AtomicBool::new(false));
    let report = Report::new(progress, target.clock()?, [].into());
    let only_db = source.only_db();
    let copier = Copier {
        target,
        report: &report,
        path: state.copy_path(0),
        only_db,
        value_bytes_max: target.value_bytes_max()?,
    };
    let databases = target.key_counts(only_db)?.into_iter().map(|(db, _)| db).collect();
    let sides =
        Sides { server, copier, databases, is_ending: &is_ending, sentinels: Mutex::default() };
    if source.has_sentinel() {
        sides.sentinels.lock().turn_to(&sides.server().addr);
    }
    if let Some(db) = only_db {
        ensure!(
            sides.databases.contains(&db),
            "the cluster has no database {db}; correct the end of the URL"
        );
    }

    let baseline = earlier_state(source, target, &state).ok().and_then(|it| it.baseline);
    if let Some(baseline) = baseline.filter(|_| !replaces)
        && key_count(target, only_db)? > 0
    {
        resumption::check(&sides, &baseline)?;
    }

    // The first Ctrl-C asks for the cutover, and the second terminates the process.
    flag::register_conditional_default(SIGINT, Arc::clone(&is_ending))?;
    flag::register(SIGINT, Arc::clone(&is_ending))?;
    let Ending { blind_spot, watched_as } = follow_and_reconnect(&sides, source, &state, patience)?;

    if report.counts().left_out_libraries == 0 {
        libraries::compare(&sides.server(), target, &report)?;
    }
    state.finish()?;
    progress.erase();
    if let Some(name) = watched_as {
        remark(format_args!(
            "note: the source's Sentinels remember the import as a replica with port 0. If they \
             stay in use, run `SENTINEL RESET {name}` on each, 30 s apart"
        ));
    }
    tell_result(key_count(target, only_db)?, progress.elapsed(), blind_spot.as_deref())?;
    ensure!(
        report.counts().left_out_libraries == 0,
        Failure(LEFT_OUT, "some of the source's functions are left out".to_owned())
    );
    ensure!(
        report.counts().left_out_other == 0,
        Failure(LEFT_OUT, "see the lines that begin with `left out`".to_owned())
    );
    Ok(())
}

fn master_of(source: &Source, patience: Duration) -> anyhow::Result<Server<'_>> {
    let mut server = source.masters()?.swap_remove(0);
    server.silence_max = patience.clamp(STALL_MAX, server.silence_max);
    Ok(server)
}

/// Follows the source, and reconnects whenever the connection is lost. Returns the result of [`Follower::run`].
fn follow_and_reconnect<'a>(
    sides: &'a Sides<'a>,
    source: &'a Source,
    state: &StateDir,
    patience: Duration,
) -> anyhow::Result<Ending> {
    let progress = sides.copier.report.progress;
    let mut retry = None;
    let mut attempts = Attempts::default();
    loop {
        let followed = follow(sides, source, state, &mut retry, &mut attempts).and_then(|ending| {
            let master =
                || master_of(source, patience).map_err(|error| SourceLost(format!("{error:#}")));
            let is_demoted = source.has_sentinel() && master()?.addr != sides.server().addr;
            ensure!(!is_demoted, NotMaster("the Sentinel names another master".to_owned()));
            Ok(ending)
        });
        let error = match followed {
            Ok(ending) => return Ok(ending),
            Err(error) if error.is::<NotMaster>() && !source.has_sentinel() => bail!(
                "{error}. To follow a master through its failovers, run FLUSHALL in Oarlock, and import from the URL of a \
                 Sentinel with --source-master NAME"
            ),
            Err(error) if error.is::<SourceLost>() || error.is::<NotMaster>() => error,
            Err(error) => return Err(error),
        };

        if retry.is_none() {
            progress.print(&format!("connecting to {} again: {error:#}", sides.server().addr));
        }
        let retry = retry.get_or_insert_with(|| Retry::new(patience).with_pause(RECONNECT_PAUSE));
        ensure!(
            retry.wait_for_next(),
            NoAnswer(format!(
                "the source is lost ({error:#}), and the cluster may lack writes. Run the same command to resume"
            ))
        );
        if source.has_sentinel()
            && let Ok(master) = master_of(source, patience)
            && master.addr != sides.server().addr
        {
            sides.sentinels.lock().turn_to(&master.addr);
            *sides.server.lock() = master;
        }
    }
}

/// Counts the snapshots that the source has made for the import. The count is reset when the source restarts, or when a
/// connection lasts for `IDLE_MAX`.
#[derive(Default)]
struct Attempts {
    run_id: Option<String>,
    snapshots: Cell<u32>,
}

impl Attempts {
    /// Fails if `server` has made too many snapshots in vain.
    fn check(&mut self, server: &Server<'_>) -> anyhow::Result<()> {
        let run_id = link::connect(server)?.1.get("run_id").map(str::to_owned);
        if self.run_id != run_id {
            *self = Self { run_id, snapshots: Cell::new(0) };
        }
        ensure!(
            self.snapshots.get() < SNAPSHOTS_MAX,
            "the source has forked {SNAPSHOTS_MAX} times for the import, and has disconnected it \
             each time. Raise its `client-output-buffer-limit replica` and its \
             `repl-backlog-size`; then run the same command to resume"
        );
        Ok(())
    }
}

fn tell_result(key_count: u64, time: Duration, blind_spot: Option<&str>) -> std::io::Result<()> {
    let claim = match blind_spot {
        None => "the same as in the source",
        Some(why) => {
            remark(format_args!(
                "warning: {why}. If another client has changed a key after its comparison, that may have gone unnoticed"
            ));
            "each was the same as in the source when it was compared"
        }
    };
    say(format_args!(
        "{key_count} keys are imported, and {claim} ({}). Start the clients with Oarlock's addresses",
        clock(time)
    ))
}

/// Follows the source on one connection, and returns the result of [`Follower::run`]. `retry` is reset once the
/// connection is established.
fn follow<'a>(
    sides: &'a Sides<'a>,
    source: &Source,
    state: &StateDir,
    retry: &mut Option<Retry>,
    attempts: &mut Attempts,
) -> anyhow::Result<Ending> {
    let server = &sides.server();
    let copier = &sides.copier;
    let Copier { target, report, .. } = copier;
    let our_count = key_count(target, source.only_db())?;
    let has_keys = our_count > 0;
    let earlier = if has_keys { Some(earlier_state(source, target, state)?) } else { None };
    let bookmark = Bookmark::new(source.name(), target.cluster_id, Vec::new());
    let save = |following| {
        let left_out = report.other_data_left_out();
        state.save(&Bookmark { following: Some(following), left_out, ..bookmark.clone() })
    };

    link::check_source(server, report.clock)?;
    attempts.check(server)?;
    let from = earlier.as_ref().and_then(|it| it.position.as_ref());
    let link = Link::open(
        server,
        from,
        (&File::create(&copier.path)?, &attempts.snapshots),
        &state.path,
        report.progress,
    )?;
    *retry = None;

    let is_same_run = from.is_some_and(|it| it.replication_id == link.position.replication_id);
    let baseline =
        earlier.as_ref().and_then(|it| it.baseline.clone()).filter(|_| !link.has_snapshot);
    let mut active_at = earlier.map_or_else(SystemTime::now, |it| it.active_at);
    if link.has_snapshot {
        let files = copier.read()?;
        ensure!(
            is_same_run || 2 * files.key_count() >= our_count,
            "the source has come back with only {} keys, so the cluster keeps its {our_count}. To follow that source, run FLUSHALL in Oarlock first",
            files.key_count()
        );
        files.key_counts.keys().try_for_each(|db| sides.check_database(*db))?;
        let note_copying =
            |_| save(Following { position: None, active_at: SystemTime::now(), baseline: None });
        note_copying(0)?;
        if has_keys {
            report.progress.print(
                "the source no longer has the missed writes in its backlog; copying all keys again",
            );
            sides.flush(None)?;
        } else {
            super::single::appear_as_one(target, report.progress)?;
        }
        copier.write(&files, note_copying)?;
        active_at = SystemTime::now();
    } else if let Some(saved) = state.bookmark()? {
        for what in saved.left_out {
            report.leave_out_other(what);
        }
    }

    let began = Instant::now();
    let mut follower = Follower::new(sides, link, active_at)?;
    if let Some(baseline) = baseline {
        follower.look_back_to(baseline);
    }
    let ending = follower.run(&save);
    if began.elapsed() >= IDLE_MAX {
        attempts.snapshots.set(0);
    }
    ending
}

/// Returns the progress of the earlier import that wrote the cluster's keys. Fails if the keys may have been written by
/// clients instead.
fn earlier_state(source: &Source, target: &Target, state: &StateDir) -> anyhow::Result<Following> {
    let fix =
        "If no client uses the cluster yet, run FLUSHALL in Oarlock, and start the import again";
    let bookmark = state
        .bookmark()?
        .filter(|it| it.source == source.name() && it.cluster_id == target.cluster_id);
    let following = bookmark.and_then(|it| it.following).with_context(|| {
        format!(
            "the cluster has keys that --follow would delete, and {} has no record of an earlier \
             --follow import of this source. {fix}",
            state.path.display()
        )
    })?;
    if following.active_at.elapsed().is_ok_and(|idle| idle > IDLE_MAX) {
        let since = Utc(following.active_at);
        bail!(
            "this import has seen no write since {since}; resuming would undo what clients have \
             written to the cluster. {fix}"
        );
    }
    Ok(following)
}

fn key_count(target: &Target, only_db: Option<u64>) -> anyhow::Result<u64> {
    Ok(target.key_counts(only_db)?.iter().map(|(_, count)| count).sum())
}

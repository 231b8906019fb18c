//! `oarlock import`: copies the keys of Redis or Valkey into a cluster.
//!
//! 1. `source`, `url`, `server`: a running source is copied into RDB files.
//! 2. `files`: the files are read to their ends, so a damaged one changes nothing. `append_only` refuses one
//!    that lacks later writes, and `sizes` reads how many keys a file says it has.
//! 3. `transfer` writes the keys: small ones in `batches`, and `large` ones in `pieces`. A bookmark in
//!    `state` lets an interrupted import resume. `libraries` loads the functions.
//! 4. `compare` reads all keys back, and `live` reads them at a running source too.
//!
//! With `--follow`, the module `follow` also applies the source's later writes.
//!
//! The supporting modules are:
//!
//! - `target` communicates with the cluster, and `report` with the user.
//! - `capacity` estimates for `--check` whether the keys fit into `maxmemory`, and refuses a target that would evict
//!   keys.
//! - `single` makes the cluster appear as a single server.
//! - `time` decides which keys have expired.
//! - `abandoned` tracks connections whose writes may still be executed, and `closing` confirms that they are closed.
//! - `tally` counts the writes that were sent.

mod abandoned;
mod append_only;
mod batches;
mod capacity;
mod closing;
mod compare;
mod files;
mod follow;
mod large;
mod libraries;
mod live;
mod pieces;
mod report;
mod server;
mod single;
mod sizes;
mod source;
mod state;
mod tally;
mod target;
mod time;
mod transfer;
mod url;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use oarlock_cli::duration;
use oarlock_cli::exit::{Failure, LEFT_OUT};
use oarlock_cli::output::{remark, say};
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_cli::resp::Reply;
use oarlock_cli::servers::Servers;

use self::capacity::SizeEstimate;
use self::files::Files;
use self::report::{Counts, Report};
use self::source::{Source, SourceArgs, WriteCounts};
use self::state::{Bookmark, StateDir};
use self::target::Target;
use self::time::UnixClock;

/// Copy the keys of an RDB file, or of a running Redis or Valkey, into the cluster, and verify
/// them. After an interruption, run the same command to resume.
#[derive(clap::Args)]
pub struct Args {
    /// Import into databases that are not empty, and overwrite keys that also exist in the source.
    /// With --follow, resume after an interruption even if that deletes what other clients have
    /// written.
    #[arg(long)]
    replace: bool,
    /// Dry run: read the source, list what would be left out, and check whether the keys fit into
    /// maxmemory. Changes nothing.
    #[arg(long)]
    check: bool,
    /// Follow a running source as its replica, so that its clients can keep writing. To cut over,
    /// stop them for a few seconds and press Ctrl-C: the import then compares both sides.
    #[arg(long, conflicts_with_all = ["check", "scan"])]
    follow: bool,

    /// Where the import keeps its progress, and its copy of a running source, until it has
    /// finished.
    #[arg(long, value_name = "DIR", default_value = "oarlock-import")]
    state_dir: PathBuf,
    /// Give up when the cluster has accepted no writes for this long, or a followed source has not
    /// responded for this long.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    servers: Servers,
    #[command(flatten)]
    source: SourceArgs,
}

pub fn run(args: &Args) -> anyhow::Result<()> {
    let progress = ProgressReporter::new(Stream::Stderr);
    let imported = import(args, &progress);
    progress.erase();
    imported
}

/// Prepares an import. It finds the cluster and locks the state directory. It also asks the nodes to close any
/// connections on which an earlier import left unacknowledged writes.
fn open(args: &Args) -> anyhow::Result<(Target, StateDir)> {
    let connector = args.servers.access.connector()?;
    let target = Target::find(connector, args.servers.addrs(), args.timeout, &args.state_dir)?;
    let state = StateDir::open(&args.state_dir)?;

    target
        .tally
        .keep_in(&state.path)
        .with_context(|| format!("cannot write in {}", state.path.display()))?;

    let recalled = target.abandoned.recall(target.cluster_id);
    recalled.with_context(|| format!("cannot read {}", state.path.display()))?;
    target.close_abandoned();
    Ok((target, state))
}

fn import(args: &Args, progress: &ProgressReporter) -> anyhow::Result<()> {
    let source = args.source.source()?;
    let (target, state) = open(args)?;
    let earlier = state.bookmark()?;
    target.check_permissions().context(if earlier.is_some() {
        "the interrupted import cannot resume yet; its keys are kept, and the same command will resume it"
    } else {
        "this import has not begun"
    })?;
    if !args.check {
        capacity::refuse_eviction(&target)?;
    }
    if args.follow {
        return follow::run(&source, &target, state, (args.timeout, args.replace), progress);
    }
    // Find out now whether the source is a standalone server, because the user may stop it once it has been copied.
    let is_single_server = earlier.is_none() && single::is_single_server(&source);
    let unix_clock = target.clock()?;
    let (files, write_counts) =
        read(&source, (&state, earlier.as_ref()), &target, unix_clock, progress)?;

    if let Some(db) = source.only_db() {
        ensure!(
            files.key_count() > 0,
            "database {db} of the source has no keys; check the number in the URL"
        );
    }

    let Databases { missing, with_keys } = look_at_databases(&files, &target)?;
    let report = Report::new(progress, unix_clock, missing);
    if let Some((db, count)) = with_keys.filter(|_| !args.replace && earlier.is_none()) {
        let fix = "With --replace, the source's keys overwrite those of the same names, and the others stay";
        ensure!(
            args.check,
            "database {db} of the cluster has {count} keys, so this import has not begun. {fix}"
        );
        report.print(format_args!("note: database {db} of the cluster has {count} keys. {fix}"));
    }
    if args.check {
        let demand = check(&source, &files, &report)?;
        libraries::check(&files, &target, args.replace, &report)?;
        demand.check(&target, with_keys.is_some(), &report)?;
        follow::check(&source, unix_clock, &report);
        return verdict(report.counts());
    }

    let old_copy_at = earlier.as_ref().filter(|_| source.is_running()).map(|it| it.began.clone());
    let mut bookmark = earlier.unwrap_or_else(|| {
        Bookmark::new(source.name(), target.cluster_id, files.checksums.clone())
    });
    if with_keys.is_none() {
        // The cluster may have been flushed since the interruption.
        bookmark.keys_done = 0;
    }
    if is_single_server {
        single::appear_as_one(&target, progress)?;
    }
    state.save(&bookmark)?;
    let save = |keys_done| state.save(&Bookmark { keys_done, ..bookmark.clone() });
    transfer::run(&files, &target, bookmark.keys_done, save, &report)
        .and_then(|()| save(files.key_count()))
        .and_then(|()| libraries::load(&files, &target, args.replace, &report))
        .and_then(|()| target.wait_for_late_writes())
        .and_then(|()| compare::run(&files, &target, &report))
        .context("the import is incomplete, and the same command will resume it")?;
    state.finish()?;

    let check = match old_copy_at {
        None if source.is_running() => check_source(&source, &write_counts, &target, &report),
        _ => SourceCheck::Skipped,
    };
    let counts = report.counts();
    progress.erase();
    say(summary(counts, check, progress.elapsed()))?;
    warn_of_later_writes(check, old_copy_at.as_deref());
    verdict(counts)
}

fn warn_of_later_writes(check: SourceCheck, old_copy_at: Option<&str>) {
    if check == SourceCheck::WasWritten {
        remark(
            "warning: clients have written to the source since it was copied, and the cluster lacks \
             those writes. Stop the clients and import again, or use --follow",
        );
    }
    if let Some(time) = old_copy_at {
        remark(format_args!(
            "warning: the source was copied at {time}, before the interruption. If clients have \
             written to it since, import again with --replace"
        ));
    }
}

/// The outcome of comparing the cluster with a running source. This is the only check that does not rely on the RDB
/// code that also copied the keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SourceCheck {
    Compared,
    WasWritten,
    Skipped,
}

/// Compares the cluster with a running `source`, unless that was written to since it was copied.
fn check_source(
    source: &Source,
    before: &WriteCounts,
    target: &Target,
    report: &Report<'_>,
) -> SourceCheck {
    if report.counts().different == 0 && !source.was_written(before) {
        match compare::with_source(source, target, report) {
            Ok(_) if source.was_written(before) => return SourceCheck::WasWritten,
            Ok(keys) => {
                for key in &keys {
                    report.differs_from_source(key);
                }
                return SourceCheck::Compared;
            }
            Err(error) => report.progress.print(&format!(
                "note: the keys were compared only with the source's copy: {error:#}"
            )),
        }
    }
    if source.was_written(before) { SourceCheck::WasWritten } else { SourceCheck::Skipped }
}

/// Reports what would be left out, and returns the space that the other keys need.
fn check(source: &Source, files: &Files, report: &Report<'_>) -> anyhow::Result<SizeEstimate> {
    let mut demand = SizeEstimate::new();
    files.for_each(("checking", report.progress), |reader, record, _| match transfer::takable(
        reader, record, report,
    )? {
        Some(record) if !report.clock.has_expired(&record) => Ok(demand.add(reader, &record)?),
        _ => Ok(()),
    })?;
    report.print(format_args!("{} is whole, and has {} keys", source.name(), files.key_count()));
    Ok(demand)
}

/// Reads and verifies the RDB files to import. For a new import, a running source is first copied into files. When the
/// `earlier` import is resumed, its files are reused, and must not have changed.
fn read(
    source: &Source,
    (state, earlier): (&StateDir, Option<&Bookmark>),
    target: &Target,
    unix_clock: UnixClock,
    progress: &ProgressReporter,
) -> anyhow::Result<(Files, WriteCounts)> {
    let value_bytes_max = target.value_bytes_max()?;
    let Some(earlier) = earlier else {
        let (paths, write_counts) = source.fetch(state, unix_clock, progress)?;
        return Ok((
            Files::check(paths, source.only_db(), value_bytes_max, progress)?,
            write_counts,
        ));
    };

    let dir = state.path.display();
    let Bookmark { began, keys_done, .. } = earlier;
    let fix = format!("To start over, remove {dir} and give --replace");
    ensure!(
        earlier.following.is_none(),
        "{dir} holds an import that can be resumed only with --follow. {fix}"
    );
    ensure!(
        earlier.source == source.name() && earlier.cluster_id == target.cluster_id,
        "{dir} holds an interrupted import of {} into cluster {}. {fix}, or name another --state-dir",
        earlier.source,
        earlier.cluster_id
    );
    let files = Files::check(
        source.paths(state, earlier.checksums.len()),
        source.only_db(),
        value_bytes_max,
        progress,
    )?;
    ensure!(
        files.checksums == earlier.checksums,
        "{} has changed since its import was interrupted. {fix}",
        earlier.source
    );
    progress
        .print(&format!("resuming after {keys_done} keys, with the source as it was at {began}"));
    Ok((files, WriteCounts::default()))
}

/// The databases of the files, as the cluster has them.
#[derive(Default)]
struct Databases {
    /// Those that the cluster does not have, with its reasons.
    missing: BTreeMap<u64, String>,
    /// The first that has keys, and their number.
    with_keys: Option<(u64, i64)>,
}

fn look_at_databases(files: &Files, target: &Target) -> anyhow::Result<Databases> {
    let mut session = target.session();
    let mut found = Databases::default();
    for &db in files.key_counts.keys() {
        match session.execute_one(db, &[b"DBSIZE"])? {
            Reply::Error(why) => {
                _ = found.missing.insert(db, why.trim_start_matches("ERR ").to_owned());
            }
            Reply::Integer(count @ 1..) => _ = found.with_keys.get_or_insert((db, count)),
            _ => {}
        }
    }
    Ok(found)
}

fn summary(counts: Counts, check: SourceCheck, time: Duration) -> String {
    let Counts { same, different, expired, left_out_keys, .. } = counts;
    let others = [(different, "different"), (expired, "expired"), (left_out_keys, "left out")];
    let others = others.iter().filter(|(count, _)| *count > 0);
    let others: Vec<_> = others.map(|(count, what)| format!("; {count} {what}")).collect();
    let claim = if check == SourceCheck::Compared {
        "the same as in the source"
    } else {
        "read back, but not compared with a running source"
    };
    format!("{same} keys are imported, and {claim}{} ({})", others.concat(), clock(time))
}

fn verdict(counts: Counts) -> anyhow::Result<()> {
    let Counts { different, left_out_keys, left_out_libraries, left_out_other, .. } = counts;
    ensure!(
        different == 0,
        "{different} keys differ from the source; if a client has changed them, stop it, and import again with --replace"
    );
    if left_out_keys + left_out_libraries + left_out_other > 0 {
        bail!(Failure(
            LEFT_OUT,
            "not everything can be imported; see the lines that begin with `left out`".to_owned()
        ));
    }
    Ok(())
}

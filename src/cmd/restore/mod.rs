//! `oarlock restore`: point-in-time recovery. Creates the first node of a new cluster from backups and the archived
//! log.

mod follow;
pub(crate) mod promote;

use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use oarlock::storage::Identity;
use oarlock_backup::bucket::{Bucket, Marker};
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::restore::{FirstNode, Moment, Restored, Sources, Status, Until, replay};
use oarlock_cli::address::check_address;
use oarlock_cli::output::{remark, say};
use oarlock_migrate::backup::bucket::BucketArgs;
use oarlock_migrate::backup::groups::scratch_beside;
use oarlock_migrate::backup::{Attempt, for_tool};
use oarlock_server::serve_standby_http;

use self::follow::{Find, follow, wait_for_source};
use super::backup::observer::TerminalObserver;
use super::shared::first_start::how_to_start;

/// Restore a backup, or recover to a point in time, as the first node of a new cluster. The source
/// is not modified.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The nodes' --backup-dir, one backup, or the directory of a stopped node. The first two may be `s3://BUCKET/PREFIX`.
    source: PathBuf,

    /// The new node's directory. It must be empty, or not exist.
    #[arg(long)]
    dir: PathBuf,

    /// The recovery target: a time such as 2027-01-04T13:20:05Z, or a log entry as `oarlock log
    /// dump` prints it. With `end`, each group is restored as far as possible, even if later writes
    /// are missing [default: the source's last write].
    #[arg(long, value_name = "TIME|INDEX")]
    until: Option<Until>,

    /// Run as a standby: keep replaying the archived log as it grows, and write the directory on
    /// `oarlock promote`, Ctrl-C or SIGTERM.
    #[arg(long, conflicts_with = "until")]
    follow: bool,

    /// Serve the standby's /metrics, /livez and /readyz at this address.
    #[arg(long, value_name = "HOST:PORT", requires = "follow", value_parser = check_address)]
    http_addr: Option<String>,

    /// An additional source, such as a copy of another machine's --backup-dir. May be repeated.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,

    /// The cluster to restore, if the source has backups of several.
    #[arg(long)]
    cluster_id: Option<u64>,

    /// The new node's id [default: one above those of the old cluster].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    id: Option<u64>,

    /// The new node's address for other nodes.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7101", value_parser = check_address)]
    peer_addr: String,

    /// The new node's address for clients.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7001", value_parser = check_address)]
    client_addr: String,

    #[command(flatten)]
    bucket: BucketArgs,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let until = args.until.unwrap_or(Until::Latest);
    let paths: Vec<_> = [&args.source].into_iter().chain(&args.with).cloned().collect();
    ensure!(
        !Bucket::is_address(&args.dir),
        "--dir is the new node's directory; the bucket is the first argument"
    );
    let options = args.bucket.options();
    let status = Arc::new(Status::default());
    let serve_http = |address| serve_standby_http(address, Arc::clone(&status));
    let _http = args.http_addr.as_deref().map(serve_http).transpose()?;

    let choose = || Sources::choose(&paths, &options, args.cluster_id, until);
    let addresses = paths.iter().filter(|path| Bucket::is_address(path));
    let buckets: Vec<_> =
        addresses.map(|path| Bucket::open(path, &options)).collect::<Result<_, _>>()?;
    let sources = if args.follow {
        // Waiting would not fix a wrong directory, so report that now.
        unused(&args.dir)?;
        wait_for_source(&buckets, choose)?
    } else {
        choose()?
    };
    let dir = unused(&args.dir)?;
    if let Some(source) = sources.around(&dir) {
        bail!("{} lies within the source {}; name another --dir", dir.display(), source.display());
    }

    let node = FirstNode {
        id: args.id,
        peer_addr: args.peer_addr.clone(),
        client_addr: args.client_addr.clone(),
    };
    let cluster_id = sources.cluster_id;
    let without_log_after = sources.newest().filter(|_| !sources.has_archive());

    let write =
        |restored: &Restored, incomplete: &Incomplete| -> anyhow::Result<(PathBuf, Identity)> {
            let built = incomplete.join("data");
            let identity = node.write(restored, cluster_id, &built)?;
            hand_over(&built, &dir)
                .context("cannot change the owner of the new files to the directory's owner")?;
            Ok((built, identity))
        };

    let outcome = if args.follow {
        ensure!(
            sources.has_archive(),
            "{} has no archived log to follow; name the nodes' whole --backup-dir",
            args.source.display()
        );
        let find: Find =
            Arc::new(move || Sources::choose(&paths, &options, Some(cluster_id), until));
        stand_by(sources, &buckets, &find, &status, &dir, write).map_err(for_tool)
    } else {
        let build = |attempt: &Attempt| {
            let scratch = scratch_beside(&attempt.incomplete.join("data"));
            let restored = replay(&sources, until, &scratch, &TerminalObserver::new())?;
            let (built, identity) = write(&restored, &attempt.incomplete)?;
            Ok((built, (restored, identity, None)))
        };
        Attempt::run(|| Incomplete::begin_over(&dir), build)
    };
    let (restored, identity, obstacle) = outcome.context("nothing was restored")?;

    report(&restored, cluster_id, without_log_after)?;
    say(how_to_start(&args.dir, identity, &node.peer_addr, &node.client_addr))?;
    check_complete(restored, obstacle)
}

/// Fails if the directory that was written may not have the data that was asked for.
fn check_complete(restored: Restored, obstacle: Option<String>) -> anyhow::Result<()> {
    if let Some(why) = restored.clock_doubt {
        bail!(
            "the directory can be started, but its data may be from a different time, because {why}. Check the \
             data, or find the last good entry with `oarlock log dump` and give its index to --until"
        );
    }
    if let Some(why) = obstacle.or(restored.lost_end) {
        bail!("the directory can be started, but later writes may be missing, because {why}");
    }
    if let Some(damage) = restored.bucket_damage {
        bail!(
            "the directory can be started, but the bucket has a damaged or missing object: {damage}"
        );
    }
    Ok(())
}

/// Runs a standby until it is promoted, then builds the directory with `write` and renames it to `dir`. Also returns
/// a reason if writes may be missing.
fn stand_by(
    sources: Sources,
    buckets: &[Bucket],
    find: &Find,
    status: &Status,
    dir: &Path,
    write: impl FnOnce(&Restored, &Incomplete) -> anyhow::Result<(PathBuf, Identity)>,
) -> anyhow::Result<(Restored, Identity, Option<String>)> {
    // Create the temporary output directory now, so that a permission problem shows up before a disaster instead of
    // during one. This also prevents a second standby from using the same directory.
    let incomplete = Incomplete::begin_over(dir)?;
    let markers = sources.promotion_markers();
    let (standby, trigger, doubt) =
        follow(sources, buckets, find, status, &incomplete, &scratch_beside(dir))?;
    // A stale archive fails only `oarlock promote`. The standby itself just warns, like any restore of an old archive,
    // because scripts that promote it with a signal rely on its exit code.
    let staleness = status.staleness();
    trigger.report("merging the groups into one snapshot");
    let restored = standby.end(&TerminalObserver::new())?;
    trigger.report(&format!("writing {} keys to the directory", restored.keys));
    let (built, identity) = write(&restored, &incomplete)?;
    incomplete.put_in_place(&built)?;

    let mut lines = restored.descriptions.clone();
    lines.push(format!(
        "promoted: {} keys are in {}; start its node",
        restored.keys,
        dir.display()
    ));
    if restored.descriptions.len() > 1 {
        lines.push(format!(
            "the {} groups were merged into one; once the nodes run, use `oarlock group add --addr HOST:PORT` once \
             for each additional group",
            restored.descriptions.len()
        ));
    }
    let warnings = if trigger.wants_marker() {
        trigger.report("writing the promotion marker");
        write_markers(&markers, identity.cluster_id, &mut lines)
    } else {
        Vec::new()
    };
    for warning in &warnings {
        remark(warning);
    }
    trigger.reply(&(lines, warnings, doubt.clone().or(staleness)));
    Ok((restored, identity, doubt))
}

/// Tells the old cluster that `successor` has replaced it, and adds the markers' addresses to `lines`. Returns warnings
/// instead of an error, because a promotion must succeed with read-only keys and during an outage of the bucket.
fn write_markers(markers: &[Marker], successor: u64, lines: &mut Vec<String>) -> Vec<String> {
    let unfenced = |why: &str| {
        format!(
            "warning: the old site may accept writes if it comes back, so make sure that it stays stopped. No \
             promotion marker was written: {why}"
        )
    };
    let mut warnings = Vec::new();
    if markers.is_empty() {
        warnings.push(unfenced("the source is not a bucket"));
    }
    for marker in markers {
        match marker.write(successor) {
            Ok(earlier) => {
                lines.push(format!(
                    "the old site refuses writes while {} exists, except at nodes that are older than version 0.5.0",
                    marker.address()
                ));
                warnings.extend(earlier.map(|(first, time)| {
                    format!(
                        "warning: another standby was already promoted, to cluster {first} at {time}, and its marker \
                         was kept. Two new clusters may now exist: {first} and this one, {successor}. Neither fences \
                         the other, so make sure that only one of them runs"
                    )
                }));
            }
            Err(error) => warnings.push(unfenced(&error.to_string())),
        }
    }
    warnings
}

/// Prints what was restored. `without_log_after` is the backup's time if no archived log was read.
fn report(
    restored: &Restored,
    cluster_id: u64,
    without_log_after: Option<Moment>,
) -> anyhow::Result<()> {
    restored.descriptions.iter().try_for_each(say)?;
    say(format_args!("restored: {} keys", restored.keys))?;
    if restored.descriptions.len() > 1 {
        say("the groups are one now; `oarlock group add` makes more again")?;
    }
    if let Some(time) = without_log_after {
        remark(format_args!(
            "warning: no archived log was read, so the writes after {time} may be missing. If the nodes keep one, name their whole --backup-dir, which on a disk has the hidden folder .archive-{cluster_id}"
        ));
    }
    if restored.keys == 0 {
        remark(
            "warning: the store was empty at that time; `oarlock log dump SOURCE --find flush` \
             shows when it was flushed",
        );
    }
    if restored.may_lack_writes {
        remark(
            "warning: if the source is from a single node that was lagging or was stopped first, \
             the last writes are missing; name copies of the other nodes' directories with --with",
        );
    }
    Ok(())
}

/// Returns the absolute path of `dir`. Fails if the restored directory could not be renamed to it.
fn unused(dir: &Path) -> anyhow::Result<PathBuf> {
    let name = dir.display();
    let mut entries = match dir.read_dir() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(std::path::absolute(dir)?),
        entries => entries.with_context(|| format!("cannot use {name} as --dir"))?,
    };

    let place = dir.canonicalize()?;
    let is_mount_point = place.join("..").metadata()?.dev() != place.metadata()?.dev();
    ensure!(!is_mount_point, "a file system is mounted at {name}; name a directory within it");
    ensure!(
        entries.next().is_none(),
        "{name} is not empty, and nothing was changed. Stop its node and move it aside, or name another --dir"
    );
    Ok(place)
}

/// If this process runs as root, changes the owner of the restored directory `built` and its files. The new owner is
/// the owner of the destination `dir`, or of its nearest existing ancestor, because the node will run as that user.
fn hand_over(built: &Path, dir: &Path) -> std::io::Result<()> {
    let is_root = built.metadata()?.uid() == 0;
    let owner =
        dir.ancestors().find_map(|it| it.metadata().ok()).filter(|it| is_root && it.uid() != 0);
    let Some(owner) = owner else { return Ok(()) };

    let give = |path: &Path| chown(path, Some(owner.uid()), Some(owner.gid()));
    built.read_dir()?.try_for_each(|entry| give(&entry?.path()))?;
    give(built)
}

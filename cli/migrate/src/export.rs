//! `oarlock export`: writes the keys to an RDB file, which Redis and Valkey load.
//!
//! The file is always made from a backup. So no client waits for an export, and no value is too large
//! for it.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use oarlock_backup::NO_NODE;
use oarlock_backup::export::write_rdb;
use oarlock_backup::incomplete::Incomplete;
use oarlock_cli::output::{remark, say};
use oarlock_cli::progress::{ProgressReporter, Stream, clock};
use oarlock_keyspace::rdb_file::{Destination, Exported};
use oarlock_storage::inspect::Salvage;

use crate::backup::bucket::{BucketArgs, fetch};
use crate::backup::{Attempt, NodeArgs, groups};

/// Write the keys of a running cluster, or of a backup, to an RDB file for Redis 7.0 or later, or for
/// Valkey.
#[derive(clap::Args)]
pub struct Args {
    /// The file to create; it must not exist yet.
    file: PathBuf,
    /// Export this backup, or the newest one in this bucket, instead of a running cluster.
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// The server that will load the file, such as redis-7.0 or valkey-9.1. Only some values need this, and the
    /// command then says so.
    #[arg(long = "for", value_name = "SERVER")]
    destination: Option<Destination>,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    bucket: BucketArgs,
}

pub fn run(args: &Args) -> anyhow::Result<()> {
    let (exported, groups) = Attempt::run(
        || Incomplete::begin(&args.file),
        |attempt| {
            let dir = match &args.from {
                Some(from) => match args.bucket.open(from)? {
                    Some(address) => {
                        let dir = attempt.incomplete.join("data");
                        remark(format_args!("exporting {}", fetch(&address, &dir)?.display()));
                        dir
                    }
                    None => from.clone(),
                },
                None => args.node.back_up(attempt)?.0,
            };

            let built = attempt.incomplete.join("export.rdb");
            let result = export(&dir, &built, args.destination)
                .with_context(|| format!("no {}", args.file.display()))?;
            Ok((built, result))
        },
    )?;

    if exported.lacks_leases {
        remark(
            "warning: elements that were just being popped are not in the file; if their workers \
             may not finish them, stop the workers, and export again",
        );
    }
    if exported.incompatible_servers.newest {
        remark(
            "warning: Redis 8.8, Valkey 9.1 and later ones crash on a stream in this file, because they store strings \
             of its length differently. For such a server, export again with `--for redis-8.8` or `--for valkey-9.1`",
        );
    }
    if exported.incompatible_servers.all_but_redis_7_4 {
        remark(
            "note: the expiring fields in this file need Redis 7.4 or later. For Valkey, export again with its \
             version, such as `--for valkey-9.1`",
        );
    }
    if exported.incompatible_servers.redis_7_0 {
        remark(
            "note: the consumers of a stream in this file need Redis 7.2 or later. For Redis 7.0, export again with \
             `--for redis-7.0`",
        );
    }
    let moment = if groups == 1 { "of one moment" } else { "of one moment for each group" };
    Ok(say(format_args!("{}: {} keys, {moment}", args.file.display(), exported.keys))?)
}

/// Writes the keys of the backup in `dir` to the new file `path`. Also returns the number of groups.
fn export(
    dir: &Path,
    path: &Path,
    destination: Option<Destination>,
) -> anyhow::Result<(Exported, usize)> {
    let scratch = groups::scratch_beside(path);
    let first = Salvage::read(dir)?;
    // Accept only a backup: the groups in a node's directory may be in the middle of a slot migration.
    let is_backup = first.identity.node_id == NO_NODE;
    ensure!(
        is_backup,
        "{} is a node's directory; start the node, and export with --addr",
        dir.display()
    );
    let groups = groups::read_groups(&first, &scratch)?;
    drop(first);

    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let progress = ProgressReporter::new(Stream::Stderr);
    let written = write_rdb(dir, &groups, &scratch, &file, destination, |keys| {
        progress.update(|| format!("{keys} keys written, {}", clock(progress.elapsed())));
    });
    progress.erase();

    let exported = written?;
    file.sync_all()?;
    Ok((exported, groups.len()))
}

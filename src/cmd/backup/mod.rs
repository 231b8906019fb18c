//! `oarlock backup`: copies a running cluster's data into a new directory or a bucket.

mod list;
pub(crate) mod observer;
pub(crate) mod survivors;

use std::path::{Path, PathBuf};

use oarlock_backup::bucket::Bucket;
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::readers::admit_within_umask;
use oarlock_cli::output::{program, remark, say};
use oarlock_migrate::backup::bucket::BucketArgs;
use oarlock_migrate::backup::{Attempt, NodeArgs};

use crate::cmd::shared::shell::quoted;

/// Copy a running cluster's data into a new directory or a bucket. The backup contains every write that was
/// answered before it began. `oarlock restore` makes a node of it.
#[derive(clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// The directory to create, which must not exist yet; or a location in a bucket, as
    /// `s3://BUCKET/PREFIX`.
    #[arg(required = true)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    bucket: BucketArgs,
}

#[derive(clap::Subcommand)]
enum Command {
    List(list::Args),
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    if let Some(Command::List(args)) = &args.command {
        return list::run(args);
    }

    let dir = args.dir.as_ref().expect("clap requires it without a subcommand");
    if let Some(place) = args.bucket.open(dir)? {
        let (address, description) = args.node.back_up_to(&place)?;
        say(format_args!("{address}: {description}"))?;
        return say_how_to_restore(Path::new(&address), &args.bucket);
    }

    let description = Attempt::run(
        || Incomplete::begin(dir),
        |attempt| {
            let (copy, description) = args.node.back_up(attempt)?;
            if let Err(warning) = admit_within_umask(&copy, dir) {
                remark(format!("warning: {warning}"));
            }
            Ok((copy, description))
        },
    )?;

    say(format_args!("{}: {description}, read again and whole", dir.display()))?;
    say_how_to_restore(dir, &args.bucket)
}

fn say_how_to_restore(backup: &Path, bucket: &BucketArgs) -> anyhow::Result<()> {
    Ok(say(format_args!(
        "To make a store of it on any machine: {} --dir NEW_DIRECTORY",
        restore_command(backup, bucket)
    ))?)
}

/// The first words of a suggested `oarlock restore` command: the program, `source`, and the bucket's flags if any.
pub(crate) fn restore_command(source: &Path, bucket: &BucketArgs) -> String {
    let flags = if Bucket::is_address(source) { bucket.options().flags() } else { Vec::new() };
    let words = [source.display().to_string()].into_iter().chain(flags);
    let words: Vec<_> = words.map(|word| quoted(&word)).collect();
    format!("{} restore {}", program(), words.join(" "))
}

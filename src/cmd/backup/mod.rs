//! `oarlock backup`: copies a running cluster's data into a new directory.
//!
//! A backup is a data directory with node id 0, which no member can have. So it cannot be started
//! by mistake as a member that has forgotten its later writes. `oarlock log new-cluster` restores
//! it.

mod attempt;
mod copy;
mod coverage;
pub(crate) mod disk_error;
pub(crate) mod groups;
mod incomplete;
mod message;
pub(crate) mod schedule;
mod serving;
mod source;
pub(crate) mod survivors;

pub(crate) use attempt::Attempt;
pub(crate) use message::{BEGIN, BEGIN_GROUP, Begin, BeginGroup, PIECE, RELAY, Relay};
pub(crate) use serving::{Backups, relay};
pub(crate) use source::NO_NODE;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use oarlock::StartError;
use oarlock::storage::DiskPersister;

use self::copy::Copied;
use self::source::{Source, TIME_LIMIT};
use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode};
use oarlock_cli::exit::UselessToRestart;
use oarlock_cli::output::program;
use oarlock_cli::output::say;
use oarlock_cli::progress::{ProgressReporter, Stream, clock};

/// Copy a running cluster's data into a new directory. The backup contains every write that was
/// answered before it began. `oarlock log new-cluster` restores it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The directory to create; it must not exist yet.
    dir: PathBuf,
    #[command(flatten)]
    node: NodeArgs,
}

// The node that is copied.
#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    /// The client address of the node to copy, preferably a follower. It keeps serving clients, and
    /// fetches the groups that it lacks from other nodes. Of several, the first that answers is copied.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    /// Give up if the copy takes longer than this [default: 1h].
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    access: Access,
}

impl NodeArgs {
    /// Makes a backup within the directory of `attempt`, and reads it again.
    pub(crate) fn back_up(&self, attempt: &Attempt) -> anyhow::Result<Copied> {
        let connector = self.access.connector()?;
        let addr = self.addr.choose(&connector);
        let progress = ProgressReporter::new(Stream::Stderr);
        let tell =
            |what: &str| progress.update(|| format!("{what}, {}", clock(progress.elapsed())));
        let back_up = || -> anyhow::Result<Copied> {
            let (end, cluster) = source::connect(addr, &connector)?;
            let end = Arc::clone(attempt.node.get_or_init(|| end));
            let source = Source::new(end, self.timeout.unwrap_or(TIME_LIMIT), &tell);
            source.report_wait(&cluster, None);
            let copied = copy::copy(&source, &attempt.incomplete)?;
            tell("reading the copy again");
            copy::verify(&copied.dir).map(|()| copied)
        };
        let copied = back_up();
        progress.erase();
        copied.with_context(|| format!("no backup from {addr}"))
    }
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let dir = &args.dir;
    let description = Attempt::run(dir, |attempt| {
        args.node.back_up(attempt).map(|copied| (copied.dir, copied.description))
    })?;

    say(format_args!("{}: {description}, read again and whole", dir.display()))?;
    Ok(say(format_args!(
        "To make a store of it, or of a copy, on any machine: {}",
        restore_command(dir)
    ))?)
}

/// The command that restores the backup in `dir`.
fn restore_command(dir: &Path) -> String {
    format!("{} log new-cluster {} ID=HOST:PORT/HOST:PORT", program(), dir.display())
}

/// Fails if `dir` is a backup, on which no node may be started.
pub(crate) fn refuse_to_serve(dir: &Path) -> anyhow::Result<()> {
    let identity = DiskPersister::read_identity(dir).map_err(StartError::from)?;
    if identity.is_some_and(|found| found.node_id == NO_NODE) {
        let message = format!(
            "{} is a backup; to make a store of it: {}",
            dir.display(),
            restore_command(dir)
        );
        return Err(UselessToRestart(message).into());
    }
    Ok(())
}

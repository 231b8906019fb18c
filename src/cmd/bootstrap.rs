//! `oarlock bootstrap`: the explicit step that creates a cluster from nodes that run with `--no-bootstrap`.

use std::path::PathBuf;

use oarlock_cli::output::say;

/// Permit a node with --no-bootstrap to bootstrap a new cluster, once.
///
/// Run it on every machine of the new cluster, as the user that runs the node. A node that has
/// data, or that finds an existing cluster, ignores the permission. Never run it when you replace
/// or add a machine.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The node's data directory; created if it does not exist.
    #[arg(long)]
    dir: PathBuf,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    oarlock::permit_bootstrap(&args.dir)?;
    Ok(say(format_args!(
        "If the node in {} is empty, it may now bootstrap a new cluster. Run this on every machine of that cluster.\n\
         A running node with a member list continues by itself. Restart a running node that has --id.",
        args.dir.display()
    ))?)
}

//! `oarlock bootstrap`: the explicit step that creates a cluster from nodes that run with `--no-bootstrap`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use oarlock_cli::output::say;
use oarlock_storage::{BootstrapPermit, StorageError};

const WHICH_DIRECTORY: &str = "Specify the node's data directory, as in `oarlock serve --dir`";

const NEXT_STEPS: &str = "Run this on every machine of the new cluster. A running node with a member list continues \
                          by itself. Restart a running node that has --id.";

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
    let dir = args.dir.as_path();
    let name = dir.display();
    let exists = dir.try_exists().with_context(|| format!("cannot read {name}"))?;
    ensure!(!exists || dir.is_dir(), "{name} is not a directory. {WHICH_DIRECTORY}");

    let was_permitted = BootstrapPermit::in_dir(dir).is_granted();
    oarlock::permit_bootstrap(dir).map_err(|error| explain(error, dir))?;
    let outcome = if was_permitted {
        format!("The node in {name} was already permitted to bootstrap a new cluster.")
    } else if exists {
        format!(
            "The node in {name} may now bootstrap a new cluster. If it already has data, this has no effect."
        )
    } else {
        format!(
            "Created the directory {name}. A node that starts with it may bootstrap a new cluster.\n\
             If the node is already running, it has another --dir and will not see this permission. In that case, \
             delete {name} and repeat the command with the node's directory."
        )
    };
    Ok(say(format_args!("{outcome}\n{NEXT_STEPS}"))?)
}

/// Replaces the advice in a storage error, which is written for a node that fails to start.
fn explain(error: StorageError, dir: &Path) -> anyhow::Error {
    let has_settings = ["oarlock.toml", "node/oarlock.toml"].iter().any(|it| dir.join(it).exists());
    match error {
        StorageError::Foreign { .. } if has_settings => {
            anyhow!("{} holds a node's settings, not its data. {WHICH_DIRECTORY}", dir.display())
        }
        StorageError::Foreign { path, what } => {
            anyhow!("{}: {what}. {WHICH_DIRECTORY}", path.display())
        }
        StorageError::Io { operation, path, source }
        | StorageError::NoSpace { operation, path, source } => {
            anyhow::Error::new(source).context(format!("cannot {operation} {}", path.display()))
        }
        other => other.into(),
    }
}

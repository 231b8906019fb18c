//! `oarlock bootstrap`: the explicit step that creates a cluster from nodes that run with `--no-bootstrap`.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use oarlock_cli::output::say;
use oarlock_storage::inspect::snapshot_bytes_in;
use oarlock_storage::{BootstrapPermit, StorageError};

// Each batch in a log segment begins at a sector boundary: see "Batches" in `docs/internals/wal-format.md`.
const SECTOR_BYTES: usize = 512;
const BATCH_MAGIC: &[u8] = b"OBAT";
const ENTRY_COUNT: Range<usize> = 48..52;

const WHICH_DIRECTORY: &str = "Specify the node's data directory, as in `oarlock serve --dir`";

const NEXT_STEPS: &str = "Run this on every machine of the new cluster. A running node with a member list continues \
                          by itself. Restart a running node that has --id.";

/// Permit a node with --no-bootstrap to bootstrap a new cluster, once.
///
/// Run it on every machine of the new cluster, as the user that runs the node. It changes nothing
/// if the node has data. A node that finds an existing cluster ignores the permission. Never run
/// it when you replace or add a machine.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The node's data directory; created if it does not exist.
    #[arg(long)]
    dir: PathBuf,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let dir = args.dir.as_path();
    let name = dir.display();
    let unreadable = || format!("cannot read {name}");
    let exists = dir.try_exists().with_context(unreadable)?;
    ensure!(!exists || dir.is_dir(), "{name} is not a directory. {WHICH_DIRECTORY}");
    if exists && has_data(dir).with_context(unreadable)? {
        return Ok(say(format_args!(
            "The node in {name} already has data, so it needs no permission to bootstrap. Nothing was changed."
        ))?);
    }

    let was_permitted = BootstrapPermit::in_dir(dir).is_granted();
    oarlock::permit_bootstrap(dir).map_err(|error| explain(error, dir))?;
    let outcome = if was_permitted {
        format!("The node in {name} was already permitted to bootstrap a new cluster.")
    } else if exists {
        format!("The node in {name} is empty, and may now bootstrap a new cluster.")
    } else {
        format!(
            "Created the directory {name}. A node that starts with it may bootstrap a new cluster.\n\
             If the node is already running, it has another --dir and will not see this permission. In that case, \
             delete {name} and repeat the command with the node's directory."
        )
    };
    Ok(say(format_args!("{outcome}\n{NEXT_STEPS}"))?)
}

/// Whether the node has stored a snapshot or a log entry.
///
/// The existence of a log is not enough, because a node with `--id` creates an empty one before it waits for the
/// permission. The offline tools cannot be used either: they lock the directory, and the node may be running.
fn has_data(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let is_segment = entry.file_name().to_string_lossy().starts_with("wal-")
            && path.extension().is_some_and(|extension| extension == "log");
        if is_segment && has_entries(&path)? {
            return Ok(true);
        }
    }
    Ok(snapshot_bytes_in(dir) > 0)
}

fn has_entries(segment: &Path) -> io::Result<bool> {
    let mut file = match File::open(segment) {
        // A running node has just compacted its log.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        opened => BufReader::new(opened?),
    };
    let mut sector = [0; SECTOR_BYTES];
    loop {
        match file.read_exact(&mut sector) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read?,
        }
        // A batch without entries holds only a term or a vote, which an interrupted bootstrap can leave.
        if sector.starts_with(BATCH_MAGIC) && sector[ENTRY_COUNT].iter().any(|byte| *byte != 0) {
            return Ok(true);
        }
    }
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

#[cfg(test)]
mod tests {
    use oarlock_storage::{Identity, inspect};

    use super::has_data;

    #[test]
    fn a_log_with_a_term_but_no_entry_is_not_data() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("node");
        drop(inspect::Copy::begin(&dir, Identity { cluster_id: 1, node_id: 1 }, 3).unwrap());
        assert!(!has_data(&dir).unwrap());
    }
}

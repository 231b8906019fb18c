//! `oarlock backup`: copies a running cluster's data into a new directory.
//!
//! A backup is a data directory with node id 0, which no member can have. So it cannot be started
//! by mistake as a member that has forgotten its later writes. `oarlock log new-cluster` restores
//! it.

mod message;
mod serving;
mod source;

pub(crate) use message::{BEGIN, BEGIN_GROUP, Begin, BeginGroup, PIECE};
pub(crate) use serving::Backups;
pub(crate) use source::NO_NODE;

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use oarlock::StartError;
use oarlock::storage::inspect::{self, Copy};
use oarlock::storage::{DiskPersister, Identity};
use oarlock_shards::node::{FIRST, group_dir, group_dirs};

use self::source::Source;
use super::group;
use super::shared::access::{ADDR_VARIABLE, Access, Connector, one_address};
use super::shared::process::exit::UselessToRestart;
use super::shared::process::output::{remark, say};
use super::shared::process::program;

/// Copy a running cluster's data into a new directory. The backup contains every write that was
/// answered before it began. `oarlock log new-cluster` restores it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The directory to create; it must not exist yet.
    dir: PathBuf,
    /// The client address of the node to copy, preferably a follower. It keeps serving clients.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001", value_parser = one_address)]
    addr: String,
    #[command(flatten)]
    access: Access,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let connector = args.access.connector()?;
    let dir = &args.dir;
    ensure!(!dir.exists(), "{} is there already; name a new directory", dir.display());
    let name = dir.file_name().with_context(|| format!("{} has no name", dir.display()))?;
    let incomplete = dir.with_file_name(format!("{}.incomplete", name.display()));

    // Only the owner may read the backup: the data may be protected by a password.
    let made = DirBuilder::new().mode(0o700).create(&incomplete);
    if made.as_ref().is_err_and(|error| error.kind() == ErrorKind::AlreadyExists) {
        let path = incomplete.display();
        bail!("{path} is there: a backup is under way, or was broken off; then remove it");
    }
    made.with_context(|| format!("cannot make {}", incomplete.display()))?;

    let copied = back_up(&args.addr, &connector, &incomplete, dir);
    if copied.is_err() {
        // If the removal fails, the next backup reports the leftover directory.
        drop(fs::remove_dir_all(&incomplete));
    }

    let contents = copied.with_context(|| format!("no backup from {}", args.addr))?;
    say(format_args!("{}: {contents}, read again and whole", dir.display()))?;
    Ok(say(format_args!(
        "To make a store of it, or of a copy, on any machine: {}",
        restore_command(dir)
    ))?)
}

/// Builds the backup in the directory `incomplete`, and renames that to `dir` when it is whole.
fn back_up(
    addr: &str,
    connector: &Connector,
    incomplete: &Path,
    dir: &Path,
) -> anyhow::Result<String> {
    rehearse(incomplete)?;
    let description = copy(addr, connector, incomplete)?;
    put_in_place(incomplete, dir)?;
    Ok(description)
}

/// Copies all groups into `dir`, and returns a description for the user.
///
/// Groups are copied one after the other, so a slot that moves meanwhile could be missing from both
/// copies. The backup fails in that case.
fn copy(addr: &str, connector: &Connector, dir: &Path) -> anyhow::Result<String> {
    let source = Source::at(addr, connector)?;
    if let Some(contents) = source.copy(None, dir)? {
        let last = contents.last_index;
        let bytes = contents.snapshot.map_or(0, |head| head.bytes);
        return Ok(format!("all up to entry {last}, with a snapshot of {bytes} bytes"));
    }

    let before = group::at_rest(addr, connector)?;
    for group in before.groups.iter().map(|each| each.group) {
        remark(format_args!("copying {group}"));
        let position = if group == FIRST { dir.to_owned() } else { group_dir(dir, group) };
        source.copy(Some(group), &position)?;
    }

    let is_unmoved = group::at_rest(addr, connector)?.settled == before.settled;
    ensure!(is_unmoved, "slots have moved meanwhile; try again");
    Ok(format!("{} groups", before.groups.len()))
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

/// Runs the final steps on an empty backup in `dir`. A file system that cannot lock, read or rename
/// as needed then fails now, and not after everything was copied.
fn rehearse(dir: &Path) -> anyhow::Result<()> {
    let [trial, named] = ["trial", "trial-named"].map(|name| dir.join(name));
    drop(Copy::begin(&trial, Identity { cluster_id: 0, node_id: NO_NODE }, 1)?);
    put_in_place(&trial, &named)
        .with_context(|| format!("a backup cannot be made in {}", dir.display()))?;
    Ok(fs::remove_dir_all(&named)?)
}

/// Verifies the backup by reading it again, and then renames it to `dir`.
fn put_in_place(incomplete: &Path, dir: &Path) -> anyhow::Result<()> {
    for part in group_dirs(incomplete).values().map(PathBuf::as_path).chain([incomplete]) {
        let report = inspect::verify(part)?;
        ensure!(report.is_clean(), "{} is damaged already: {report:?}", part.display());
    }

    let named = fs::rename(incomplete, dir).and_then(|()| {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    });
    named.with_context(|| format!("cannot rename the backup to {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rehearsal_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        rehearse(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing of it stays");
    }
}

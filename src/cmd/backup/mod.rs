//! `oarlock backup`: what a running cluster has, copied into a new directory.
//!
//! The directory is that of a node which no cluster has, number 0. So none can be started from it by mistake, as if
//! it had forgotten what came later; `oarlock log new-cluster` makes a store of it.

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
use super::shared::member::check_address;
use super::shared::process::exit::UselessToRestart;
use super::shared::process::output::{remark, say};
use super::shared::process::program;

/// Copy what a running cluster has into a new directory. It has every write that was answered before. `oarlock log
/// new-cluster` makes a store of it.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The directory; nothing may be there yet.
    dir: PathBuf,
    /// The client address of the node that is to be asked, a follower best. Clients go on.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = check_address)]
    addr: String,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let dir = &args.dir;
    ensure!(!dir.exists(), "{} is there already; name a new directory", dir.display());
    let name = dir.file_name().with_context(|| format!("{} has no name", dir.display()))?;
    let incomplete = dir.with_file_name(format!("{}.incomplete", name.display()));
    // Other users must not read what clients may need a password for.
    let made = DirBuilder::new().mode(0o700).create(&incomplete);
    if made.as_ref().is_err_and(|error| error.kind() == ErrorKind::AlreadyExists) {
        let place = incomplete.display();
        bail!("{place} is there: a backup is under way, or was broken off; then remove it");
    }
    made.with_context(|| format!("cannot make {}", incomplete.display()))?;
    let copied =
        rehearse(&incomplete).and_then(|()| copy(&args.addr, &incomplete)).and_then(|contents| {
            put_in_place(&incomplete, dir)?;
            Ok(contents)
        });
    if copied.is_err() {
        // If it cannot be removed, the next backup says so.
        drop(fs::remove_dir_all(&incomplete));
    }
    let contents = copied.with_context(|| format!("no backup from {}", args.addr))?;
    say(format_args!("{}: {contents}, read again and whole", dir.display()))?;
    Ok(say(format_args!(
        "To make a store of it, or of a copy, on any machine: {}",
        how_to_begin(dir)
    ))?)
}

/// Returns what was copied, in words. Groups are copied one after the other, so a slot that moves meanwhile could be missed
/// in both.
fn copy(addr: &str, dir: &Path) -> anyhow::Result<String> {
    let source = Source::at(addr)?;
    if let Some(contents) = source.copy(None, dir)? {
        let (last, bytes) = (contents.last_index, contents.snapshot.map_or(0, |head| head.bytes));
        return Ok(format!("all up to entry {last}, with a snapshot of {bytes} bytes"));
    }
    let before = group::at_rest(addr)?;
    for group in before.groups.iter().map(|each| each.group) {
        remark(format_args!("copying {group}"));
        let place = if group == FIRST { dir.to_owned() } else { group_dir(dir, group) };
        source.copy(Some(group), &place)?;
    }
    let is_unmoved = group::at_rest(addr)?.settled == before.settled;
    ensure!(is_unmoved, "slots have moved meanwhile; try again");
    Ok(format!("{} groups", before.groups.len()))
}

/// The command that makes a store of a backup.
fn how_to_begin(dir: &Path) -> String {
    format!("{} log new-cluster {} ID=HOST:PORT/HOST:PORT", program(), dir.display())
}

/// Refuses a directory that is a backup.
pub(crate) fn refuse(dir: &Path) -> anyhow::Result<()> {
    let identity = DiskPersister::read_identity(dir).map_err(StartError::from)?;
    if identity.is_some_and(|found| found.node_id == NO_NODE) {
        let words =
            format!("{} is a backup; to make a store of it: {}", dir.display(), how_to_begin(dir));
        return Err(UselessToRestart(words).into());
    }
    Ok(())
}

/// Does with an empty backup in `dir` all that is done with the real one in the end: a file system that cannot lock,
/// read or rename as that needs shows it here, and not after everything was copied.
fn rehearse(dir: &Path) -> anyhow::Result<()> {
    let [trial, named] = ["trial", "trial-named"].map(|name| dir.join(name));
    drop(Copy::begin(&trial, Identity { cluster_id: 0, node_id: NO_NODE }, 1)?);
    put_in_place(&trial, &named)
        .with_context(|| format!("a backup cannot be made in {}", dir.display()))?;
    Ok(fs::remove_dir_all(&named)?)
}

/// Reads all of it again, and gives it its name.
fn put_in_place(incomplete: &Path, dir: &Path) -> anyhow::Result<()> {
    for part in group_dirs(incomplete).values().map(PathBuf::as_path).chain([incomplete]) {
        let report = inspect::verify(part)?;
        ensure!(report.is_clean(), "{} is damaged already: {report:?}", part.display());
    }
    let named = fs::rename(incomplete, dir).and_then(|()| {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    });
    named.with_context(|| format!("cannot name it {}", dir.display()))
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

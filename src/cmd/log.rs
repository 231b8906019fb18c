//! `oarlock log`: works on the data directory of a stopped node. It verifies, dumps or repairs the
//! directory, or bootstraps a new cluster from it. Each command covers all groups in the directory.

mod dump;
mod each_group;
mod search;
mod suggestions;

use std::path::{Path, PathBuf};

use anyhow::bail;
use oarlock::storage::inspect::{self, Repaired, Salvage};
use oarlock::storage::{DiskPersister, StorageError};
use oarlock_backup as backup;
use oarlock_backup::bucket::Bucket;
use oarlock_cli::output::{remark, say};
use oarlock_migrate::backup::bucket::{BucketArgs, fetch};
use oarlock_migrate::backup::groups::{MissingGroups, read_groups, scratch_beside};
use oarlock_migrate::backup::{Attempt, for_tool};
use oarlock_node::begin_new_cluster;
use oarlock_raft::PeerId;
use oarlock_server::Member;
use oarlock_shards::node::group_dirs;

use self::each_group::for_each_group;
use super::backup::survivors::SurvivorArgs;
use crate::cmd::shared::first_start::how_to_start;
use crate::cmd::shared::member::parse_member;

/// Inspect or repair the directory of a stopped node, or start a new cluster from it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Read the whole directory, and list every defect with its file and offset. Changes nothing.
    Verify {
        /// The node's directory, or a backup. For a bucket, the newest backup is read.
        dir: PathBuf,
        #[command(flatten)]
        bucket: BucketArgs,
        /// Check only the files. This skips replaying a backup to check that it has all its groups,
        /// which needs memory.
        #[arg(long, hide = true)]
        only_files: bool,
    },
    Dump(dump::Args),
    /// Salvage the readable part of a damaged directory, for a node with a new id. The damaged
    /// directory is kept next to the new one. If the damage is only in a group other than group 1,
    /// print what to do instead.
    Repair {
        /// The node's directory.
        dir: PathBuf,
        /// The node id for the repaired directory. It must never have been used in the cluster.
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        as_node: u64,
    },
    /// Disaster recovery: start a new one-node cluster from the data of one old node, or from a
    /// backup. Use this when a majority of the old cluster is permanently lost; writes that only
    /// the lost nodes had are gone. The old directory is kept next to the new one.
    NewCluster {
        /// The old node's directory, a copy of it, or a backup.
        dir: PathBuf,
        /// The new cluster's first node: an id that no old node had, its --peer-addr, and its
        /// --client-addr.
        #[arg(value_name = "ID=HOST:PORT/HOST:PORT", value_parser = parse_member)]
        first: Member,
        #[command(flatten)]
        survivors: SurvivorArgs,
    },
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    match &args.command {
        Command::Verify { dir, bucket, only_files } => {
            if let Some(address) = bucket.open(dir)? {
                return verify_in_bucket(&address);
            }
            for_each_group(dir, |group, folder| {
                if let Some(group) = group {
                    say(format_args!("{group}:"))?;
                }
                verify(folder)
            })?;
            if *only_files { Ok(()) } else { verify_groups(dir) }
        }
        Command::Repair { dir, .. } | Command::NewCluster { dir, .. }
            if Bucket::is_address(dir) =>
        {
            bail!(
                "this command modifies a local directory in place; for a bucket, use `oarlock restore`"
            )
        }
        Command::Dump(args) => dump::run(args),
        Command::Repair { dir, as_node } => repair(dir, *as_node).map_err(for_tool),
        Command::NewCluster { dir, first, survivors } => {
            new_cluster(dir, first, survivors).map_err(for_tool)
        }
    }
}

/// Verifies a backup in a bucket by downloading it. The download checks each object.
fn verify_in_bucket(address: &Bucket) -> anyhow::Result<()> {
    Attempt::in_temporary_dir(|attempt| {
        let copy = attempt.incomplete.join("data");
        let backup = fetch(address, &copy)?;
        verify_groups(&copy)?;
        Ok(say(format_args!("{}: no damage", backup.display()))?)
    })
}

fn verify(dir: &Path) -> anyhow::Result<()> {
    let report = inspect::verify(dir)?;
    for note in &report.notes {
        say(format_args!("note: {note}"))?;
    }
    for defect in &report.defects {
        say(defect)?;
    }

    if let Some(found) = &report.summary {
        let voted_for = found.hard_state.voted_for;
        let voted_for = voted_for.map_or("nobody".to_owned(), |id| PeerId(id).to_string());
        say(format_args!("term {}, voted for {voted_for}", found.hard_state.current_term))?;
        match found.snapshot {
            Some((last_included, bytes)) => {
                say(format_args!("snapshot {last_included}, {bytes} bytes"))?;
            }
            None => say("no snapshot")?,
        }
        say(format_args!(
            "{} entries behind it, the last is {}, in {} segments",
            found.entry_count, found.last, found.segment_count
        ))?;
    }

    match report.refusal {
        Some(refusal) => {
            if let Ok(salvage) = Salvage::read(dir) {
                say(format_args!("what can be saved ends with entry {}", salvage.last()))?;
            }
            // The same error that a node would report when started on this directory.
            bail!(refusal)
        }
        None if report.is_clean() => Ok(say(format_args!("{}: no damage", dir.display()))?),
        None => {
            let count = report.defects.len();
            bail!("{}: {count} defects; a node can start despite them", dir.display())
        }
    }
}

/// Fails if `dir` is a backup that lacks a group.
fn verify_groups(dir: &Path) -> anyhow::Result<()> {
    if DiskPersister::read_identity(dir)?.is_none_or(|found| found.node_id != backup::NO_NODE) {
        return Ok(());
    }
    // Keep temporary files in the system's temporary directory, because the disk that holds the backup may be
    // read-only.
    let scratch = scratch_beside(&std::env::temp_dir().join("oarlock"));
    let salvage = Salvage::read(dir).map_err(anyhow::Error::from);
    match salvage.and_then(|salvage| read_groups(&salvage, &scratch).map(drop)) {
        Err(error) if !error.is::<MissingGroups>() => {
            remark(format_args!(
                "note: cannot check whether the backup has all its groups: {error:#}"
            ));
            Ok(())
        }
        checked => checked,
    }
}

fn repair(dir: &Path, as_node: u64) -> anyhow::Result<()> {
    // Only group 1 can be repaired. A repair writes a new node id, and a node refuses to start if the folder of one of
    // its other groups has a different id. For damage in such a group, tell the operator what to do instead.
    let node_dir = node_dir_around(dir);
    let is_first_intact = || inspect::verify(dir).is_ok_and(|report| report.refusal.is_none());
    if node_dir.is_some() || (!group_dirs(dir).is_empty() && is_first_intact()) {
        refuse_damaged_replicas(node_dir.as_deref().unwrap_or(dir))?;
    }

    let repaired = inspect::repair(dir, as_node)?;
    print_repair(&repaired)?;
    for (group, folder) in group_dirs(&repaired.evidence) {
        say(format_args!(
            "{group} stays behind in {}, because that replica belongs to the old id. The cluster makes \
             it anew; keep the folder until `oarlock health` finds nothing",
            folder.display()
        ))?;
    }
    Ok(say(format_args!(
        "{} is node {}'s now: it must join the cluster as a new node, in place of the old one, which \
         must never be started again",
        dir.display(),
        repaired.identity.node_id
    ))?)
}

/// If `folder` belongs to a group other than group 1, returns the node's directory that contains it.
fn node_dir_around(folder: &Path) -> Option<PathBuf> {
    let folder = folder.canonicalize().ok()?;
    let parent = folder.parent()?;
    let is_of_node = !matches!(DiskPersister::read_identity(parent), Ok(None));
    (is_of_node && group_dirs(parent).values().any(|it| *it == folder)).then(|| parent.to_owned())
}

/// Checks the folders of all groups other than group 1 in the node directory `dir`. Fails if a node would refuse to
/// open one of them, with an error that says how to fix that.
fn refuse_damaged_replicas(dir: &Path) -> anyhow::Result<()> {
    let mut defects = Vec::new();
    let mut folders = Vec::new();
    for (group, folder) in group_dirs(dir) {
        let refusal = inspect::verify(&folder).map_or_else(Some, |report| report.refusal);
        if let Some(refusal @ StorageError::InUse { .. }) = refusal {
            bail!(refusal);
        }
        if let Some(refusal) = refusal {
            defects.push(format!("{group}: {refusal}"));
            folders.push(folder.display().to_string());
        }
    }
    if defects.is_empty() {
        return Ok(());
    }

    let is_backup =
        DiskPersister::read_identity(dir)?.is_some_and(|it| it.node_id == backup::NO_NODE);
    let fix = if is_backup {
        "A backup cannot be repaired: use another one".to_owned()
    } else {
        format!(
            "A group other than group 1 needs no repair, and the node keeps its id. While a \
             majority of the replicas is running elsewhere, move {} out of the node's directory, \
             and start the node: the replica is then recreated (at feature level 1, `oarlock \
             health` says how to replace the node)",
            folders.join(" and ")
        )
    };
    bail!(
        "{}\nNothing was changed. {fix}. If there is no other copy, `oarlock log new-cluster` saves what \
         is readable",
        defects.join("\n")
    )
}

fn new_cluster(dir: &Path, first: &Member, survivors: &SurvivorArgs) -> anyhow::Result<()> {
    let Some(client_addr) = &first.client_addr else {
        bail!("give the node's client address as well: {first}/HOST:PORT");
    };
    refuse_nested_backup(dir)?;
    let mut salvage = Salvage::read(dir)?;
    let scratch = scratch_beside(salvage.dir());
    let groups = survivors.merge_groups(&mut salvage, &scratch)?;

    let former_id = PeerId(salvage.identity.node_id);
    let former = (salvage.identity, salvage.current_term);
    let new = (PeerId(first.id), first.address());
    let (identity, term) =
        begin_new_cluster(former, salvage.snapshot.as_mut(), &mut salvage.entries, new)?;
    salvage.current_term = term;
    let repaired = salvage.put_in_place(identity)?;
    print_repair(&repaired)?;

    if groups > 1 {
        say(format_args!("{groups} groups are one now; `oarlock group add` makes more again"))?;
    }
    let is_backup = former_id.0 == backup::NO_NODE;
    if survivors.has_further_directories() {
        say("lost: acknowledged writes that none of these directories had yet, if any")?;
    } else if !is_backup {
        say(format_args!(
            "lost: acknowledged writes that node {former_id} did not have yet, if any"
        ))?;
    }
    Ok(say(format_args!(
        "{} {}",
        how_to_start(dir, identity, &first.peer_addr, client_addr),
        if is_backup {
            "The cluster that the backup is of may go on."
        } else {
            "No node of the old cluster must be started again."
        },
    ))?)
}

/// Fails if a subdirectory of `dir` is a backup. This happens when the operator runs `cp -r BACKUP DIR` and `DIR`
/// already exists. Without this check, the command would use the old data in `dir` and silently ignore the backup.
fn refuse_nested_backup(dir: &Path) -> anyhow::Result<()> {
    let groups = group_dirs(dir);
    let is_backup = |path: &PathBuf| {
        let identity = DiskPersister::read_identity(path);
        matches!(identity, Ok(Some(it)) if it.node_id == backup::NO_NODE)
            && groups.values().all(|it| it != path)
    };
    let mut inside =
        std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    if let Some(backup) = inside.find(is_backup) {
        let [dir, backup] = [dir, &backup].map(Path::display);
        bail!(
            "the backup {backup} lies inside {dir}, and would not be used; nothing was changed. \
             To restore it, move {dir} aside, and put the backup in its place. To continue from \
             the directory's own data, move the backup out"
        );
    }
    Ok(())
}

/// Prints what was salvaged, what was lost, and where the old directory is kept.
fn print_repair(repaired: &Repaired) -> std::io::Result<()> {
    let snapshot =
        repaired.snapshot.map_or("no snapshot".to_owned(), |id| format!("snapshot {id}"));
    let entries = repaired.entries.map_or("no entries behind it".to_owned(), |(first, last)| {
        format!("entries {first} to {last}")
    });
    say(format_args!("saved: {snapshot}, {entries}"))?;
    for lost in &repaired.given_up {
        say(format_args!("given up: {lost}"))?;
    }
    say(format_args!("the old directory is kept as {}", repaired.evidence.display()))
}

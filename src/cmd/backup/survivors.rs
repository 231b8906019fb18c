//! Disaster recovery: merges the Raft groups in the directories of stopped nodes into one group, for a new cluster.
//!
//! A node may have replicas of only some groups, so the operator can name additional directories with `--with`. Each
//! group is taken from the directory that has its most up-to-date log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{bail, ensure};
use oarlock::storage::inspect::{Salvage, Scratch};
use oarlock::storage::{DiskPersister, StorageError};
use oarlock_backup::NO_NODE;
use oarlock_backup::restore::fencing_floor;
use oarlock_cli::output::remark;
use oarlock_kvserver::Level;
use oarlock_kvserver::sharding::{Action, RequestReader};
use oarlock_migrate::backup::groups::{describe_slots, failed, read_groups};
use oarlock_raft::{NewClusterError, PeerId, first_of_new_cluster};
use oarlock_shards::node::{FIRST, Replayed, group_dirs};
use oarlock_shards::{GroupId, Slots};

// Where `new-cluster` finds the groups that its directory lacks.
#[derive(clap::Args)]
pub(crate) struct SurvivorArgs {
    /// The directory of another old node, a copy of it, or a backup of the same cluster. It is not
    /// modified. Each group is taken from the directory that has its most up-to-date log. May be
    /// repeated.
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,
    /// Continue even if some groups are in none of the directories. Their keys are lost.
    #[arg(long)]
    allow_missing_groups: bool,
}

impl SurvivorArgs {
    pub(crate) fn has_further_directories(&self) -> bool {
        !self.with.is_empty()
    }

    /// Reads the other Raft groups from the old nodes' directories, and merges their keys into `first`, the recovered
    /// copy of group 1. Returns the number of groups that were found, including group 1.
    pub(crate) fn merge_groups(
        &self,
        first: &mut Salvage,
        scratch: &Arc<Scratch>,
    ) -> anyhow::Result<usize> {
        let is_backup = first.identity.node_id == NO_NODE;
        let folders = self.folders(first.dir());
        if is_backup && self.with.is_empty() && !self.allow_missing_groups {
            read_groups(first, scratch)?;
        }
        self.take_furthest_first_group(first)?;

        let read_first = Replayed::groups_in(first.snapshot.as_ref(), &first.entries, scratch)
            .and_then(|groups| Ok((groups, replay(FIRST, first, scratch)?)));
        let (mut missing, mut replayed) = match read_first {
            Err(why) if folders.is_empty() && !is_backup => {
                remark(format_args!(
                    "note: fencing numbers may go backwards, and the check for missing groups failed: {why}"
                ));
                return Ok(1);
            }
            read => read.map_err(|why| failed(first.dir(), &why))?,
        };
        // Decide whether the directory belongs to the key-value store. If none of these conditions holds, it may hold
        // the custom state machine of a library user, whose snapshot and log must be left as they are.
        let is_of_store =
            is_backup || replayed.keyspace().level() >= Level::TWO || has_served_clients(first);
        if folders.is_empty() && !replayed.knows_further_groups() && !is_of_store {
            return Ok(1);
        }
        replayed.skip_fencing_numbers(fencing_floor());
        missing.retain(|group, slots| *group != FIRST && !slots.is_empty());

        let mut others = Vec::new();
        for (&group, folders) in &folders {
            let Some((copy, is_whole)) = furthest_copy(folders, &mut first.given_up)? else {
                continue;
            };
            remark(format_args!("reading {group}{}", self.origin(&copy)));
            others.push(replay(group, &copy, scratch).map_err(|why| failed(copy.dir(), &why))?);
            first.given_up.extend(copy.given_up.iter().map(|of| format!("{group}: {of}")));
            if is_whole {
                missing.remove(&group);
            }
        }

        // Decide whether a missing group is an error. At feature level 1 every node has a replica of every group, so
        // the operator does not expect to need another node's directory. In that case a missing group is only reported.
        let must_be_whole = is_backup || replayed.keyspace().level() >= Level::TWO;
        let may_lack = self.allow_missing_groups || !must_be_whole;
        let lacks: Vec<_> = missing
            .iter()
            .map(|(it, slots)| format!("{it}, with {}", describe_slots(slots)))
            .collect();
        if !may_lack && !lacks.is_empty() {
            bail!(refusal(&lacks.join("; or of ")));
        }
        first.given_up.extend(lacks.iter().map(|it| format!("{it}: no whole copy of it is here")));

        let count = others.len() + 1;
        let merged =
            replayed.merge_on_disk(others, scratch).map_err(|why| failed(first.dir(), &why))?;
        ensure!(
            may_lack || merged.incomplete.is_empty(),
            refusal(&describe_slots(&merged.incomplete))
        );

        first.given_up.extend(merged.incomplete.iter().map(incomplete_keys));
        first.entries = Vec::new();
        first.snapshot = Some(merged.snapshot);
        Ok(count)
    }

    /// Finds the subdirectories that hold each group's replicas, in `dir` and in the `--with` directories. Group 1 is
    /// not included, because its files are at the top level of a node's directory.
    fn folders(&self, dir: &Path) -> BTreeMap<GroupId, Vec<PathBuf>> {
        let mut folders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (group, folder) in self.further(dir).into_iter().chain([dir]).flat_map(group_dirs) {
            folders.entry(group).or_default().push(folder);
        }
        folders
    }

    /// The `--with` directories, without duplicates and without `dir`, which a shell wildcard may have included.
    fn further(&self, dir: &Path) -> Vec<&Path> {
        let place = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut seen = BTreeSet::from([place(dir)]);
        self.with.iter().map(PathBuf::as_path).filter(|it| seen.insert(place(it))).collect()
    }

    /// Looks in the `--with` directories for a copy of group 1 whose log is more up to date than the log in `first`. If
    /// there is one, the snapshot and the log of the most up-to-date copy replace those in `first`.
    fn take_furthest_first_group(&self, first: &mut Salvage) -> anyhow::Result<()> {
        for dir in self.further(first.dir()) {
            if let Some(node_dir) = node_dir_around(dir) {
                bail!(
                    "{} is the folder of one group; name its node's directory: --with {}",
                    dir.display(),
                    node_dir.display()
                );
            }
            let other = match Salvage::read(dir) {
                // Group 1 is unreadable in this directory, but its other groups may still be useful.
                Err(why @ StorageError::Foreign { .. }) if !group_dirs(dir).is_empty() => {
                    let identity = DiskPersister::read_identity(dir)?;
                    ensure!(
                        identity.is_some_and(|it| it.cluster_id == first.identity.cluster_id),
                        why
                    );
                    continue;
                }
                read => read?,
            };
            ensure!(
                other.identity.cluster_id == first.identity.cluster_id,
                "{} belongs to cluster {}, but {} belongs to cluster {}; nothing was changed",
                dir.display(),
                other.identity.cluster_id,
                first.dir().display(),
                first.identity.cluster_id
            );

            first.current_term = first.current_term.max(other.current_term);
            if position(&other) > position(first) {
                remark(format_args!("{FIRST} has a more up-to-date log in {}", dir.display()));
                first.snapshot = other.snapshot;
                first.entries = other.entries;
                first.given_up = other.given_up;
            }
        }
        Ok(())
    }

    /// Returns " from DIR" for a progress message about `copy`. Without `--with` there is only one possible source, so
    /// the result is empty.
    fn origin(&self, copy: &Salvage) -> String {
        if self.with.is_empty() { String::new() } else { format!(" from {}", copy.dir().display()) }
    }
}

/// If `dir` is the folder of a group other than group 1, returns the node's directory that contains it.
fn node_dir_around(dir: &Path) -> Option<PathBuf> {
    let dir = dir.canonicalize().ok()?;
    let parent = dir.parent()?;
    let is_of_node = matches!(DiskPersister::read_identity(parent), Ok(Some(_)));
    (is_of_node && group_dirs(parent).values().any(|it| *it == dir)).then(|| parent.to_owned())
}

fn replay(group: GroupId, copy: &Salvage, scratch: &Arc<Scratch>) -> Result<Replayed, String> {
    Replayed::on_disk(group, copy.snapshot.as_ref(), &copy.entries, scratch)
}

/// Whether `copy` has a non-empty snapshot, or a log entry with a client request. The caller has already replayed
/// `copy` as a key-value store without errors, and uses this as evidence that it really is one.
///
/// A successful replay alone does not prove that it is a store, because an empty log is valid for any state machine.
fn has_served_clients(copy: &Salvage) -> bool {
    let mut reader = RequestReader::default();
    copy.snapshot.as_ref().is_some_and(|it| !it.is_empty())
        || copy.entries.iter().any(|entry| {
            reader
                .read(entry)
                .is_some_and(|it| matches!(it.action, Action::Execute(ops) if !ops.is_empty()))
        })
}

/// The term and index of the last log entry. Comparing these pairs finds the more up-to-date log, as in a Raft
/// election.
fn position(copy: &Salvage) -> (u64, u64) {
    (copy.last().term, copy.last().index)
}

/// Reads the replicas of one group from `folders`, and returns the one with the most up-to-date log. The flag is `true`
/// if at least one replica had finished its initial copy of the data (see `has_caught_up`).
///
/// If no replica can be read, this returns `None` and adds the reasons to `given_up`, the list of losses that is shown
/// to the operator.
fn furthest_copy(
    folders: &[PathBuf],
    given_up: &mut Vec<String>,
) -> anyhow::Result<Option<(Salvage, bool)>> {
    let mut furthest: Option<Salvage> = None;
    let mut is_whole = false;
    let mut unreadable = Vec::new();
    for folder in folders {
        match Salvage::read(folder) {
            Ok(copy) => {
                is_whole |= has_caught_up(&copy);
                furthest = furthest.into_iter().chain([copy]).max_by_key(position);
            }
            // The node had received nothing for this group yet, or none of the group's data is
            // readable.
            Err(why @ StorageError::Foreign { .. }) => unreadable.push(why.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    if furthest.is_none() {
        given_up.append(&mut unreadable);
    }
    Ok(furthest.map(|copy| (copy, is_whole)))
}

/// Whether a replica's log reaches the entry that added the replica to its group.
///
/// Before that entry, the replica is still receiving its initial copy of the data, and may lack any number of old keys.
/// A backup always counts as caught up.
///
/// The check calls `first_of_new_cluster` with the replica's own id, only to see the error: that function refuses an id
/// that already occurs in the group's membership, according to the snapshot and the log.
fn has_caught_up(copy: &Salvage) -> bool {
    let snapshot = copy.snapshot.as_ref().map(|snapshot| &snapshot.meta);
    let own = (PeerId(copy.identity.node_id), String::new());
    let entry = first_of_new_cluster((PeerId(NO_NODE), 0), snapshot, &copy.entries, own);
    copy.identity.node_id == NO_NODE || matches!(entry, Err(NewClusterError::Known { .. }))
}

fn refusal(what: &str) -> String {
    format!(
        "there is no complete copy of {what}. Nothing was changed. Add the directories of other \
         old nodes, or a backup, each with --with DIR. To continue without those keys, add \
         --allow-missing-groups"
    )
}

fn incomplete_keys(slots: &Slots) -> String {
    let start = slots.start;
    let last = slots.end - 1;
    format!("keys of the slots {start}-{last}, which no group here has whole; another node may")
}

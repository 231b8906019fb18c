//! `oarlock log`: looks at the directory of a node that is down, saves the readable part of a damaged one, and begins a
//! new cluster with the directory of one node.

use std::io::{BufWriter, ErrorKind, Write, stdout};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, bail};
use oarlock::storage::inspect::{self, Record, Repaired, Salvage};
use oarlock::storage::{Identity, StorageError};
use oarlock_raft::{PeerId, first_of_new_cluster};
use oarlock_shards::node::{FIRST, Replayed, group_dirs};

use super::backup;
use super::shared::member::Member;
use super::shared::process::output::{json as readable, remark, say};
use super::shared::process::program;

/// Look at the directory of a node that is down, save a damaged one, or begin a new cluster with it.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Read everything and name every defect with its file and offset. Changes nothing.
    Verify {
        /// The node's directory.
        dir: PathBuf,
    },
    /// Show everything, record by record. Changes nothing.
    Dump {
        /// The node's directory.
        dir: PathBuf,
        /// One JSON object a line.
        #[arg(long)]
        json: bool,
    },
    /// Save what can be saved of a damaged directory, for a node with another id. The damaged
    /// directory is kept beside the new one.
    Repair {
        /// The node's directory.
        dir: PathBuf,
        /// The id of the node that the repaired directory is for; one that no node ever had.
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
        as_node: u64,
    },
    /// Begin a new cluster, of one node, with what a node of an old one had. For when a majority of the old one is gone
    /// for good: what only they had is lost. The old directory is kept beside the new one.
    NewCluster {
        /// The old node's directory, or a copy.
        dir: PathBuf,
        /// The first node of the new cluster: a number that no node of the old one had, its --peer-addr, and its
        /// --client-addr.
        #[arg(value_name = "ID=HOST:PORT/HOST:PORT")]
        first: Member,
    },
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    match &args.command {
        Command::Verify { dir } => {
            std::iter::once(dir).chain(group_dirs(dir).values()).try_for_each(|dir| verify(dir))
        }
        Command::Dump { dir, json } => dump(dir, *json),
        Command::Repair { dir, as_node } => repair(dir, *as_node),
        Command::NewCluster { dir, first } => new_cluster(dir, first),
    }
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
        let voted_for = found.hard_state.voted_for.map_or("nobody".to_owned(), |id| id.to_string());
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
            // In the words of a node that is started here.
            bail!(refusal)
        }
        None if report.is_clean() => Ok(say(format_args!("{}: no damage", dir.display()))?),
        None => {
            let count = report.defects.len();
            bail!("{}: {count} defects; a node starts in spite of them", dir.display())
        }
    }
}

fn dump(dir: &Path, json: bool) -> anyhow::Result<()> {
    let mut out = BufWriter::new(stdout().lock());
    let mut written = Ok(());
    inspect::dump(dir, &mut |record: &Record| {
        if written.is_ok() {
            written = if json {
                readable(record)
                    .map_err(std::io::Error::from)
                    .and_then(|json| writeln!(out, "{json}"))
            } else {
                writeln!(out, "{record}")
            };
        }
    })?;
    match written.and_then(|()| out.flush()) {
        // The reader has seen enough.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => Ok(result?),
    }
}

fn repair(dir: &Path, as_node: u64) -> anyhow::Result<()> {
    let done = inspect::repair(dir, as_node)?;
    tell(&done)?;
    Ok(say(format_args!(
        "{} is node {}'s now: it must join the cluster as a new node, in place of the old one, which \
         must never be started again",
        dir.display(),
        done.identity.node_id
    ))?)
}

fn new_cluster(dir: &Path, first: &Member) -> anyhow::Result<()> {
    let Some(client_addr) = &first.client_addr else {
        bail!("say where it listens for clients as well: {first}/HOST:PORT");
    };
    let mut salvage = Salvage::read(dir)?;
    let groups = merge_groups(&mut salvage)?;
    let former = (PeerId(salvage.identity.node_id), salvage.current_term);
    let snapshot = salvage.snapshot.as_ref().map(|snapshot| &snapshot.meta);
    let new = (PeerId(first.id), first.address());
    let entry = first_of_new_cluster(former, snapshot, &salvage.entries, new)?;
    salvage.current_term = entry.id.term;
    salvage.entries.push(entry);
    let identity = Identity { cluster_id: unlike(salvage.identity.cluster_id), node_id: first.id };
    let done = salvage.put_in_place(identity)?;
    tell(&done)?;
    if groups > 1 {
        say(format_args!("{groups} groups are one now; `oarlock group add` makes more again"))?;
    }
    let is_backup = former.0.0 == backup::NO_NODE;
    if !is_backup {
        say(format_args!(
            "lost: acknowledged writes that node {} did not have yet, if any",
            former.0
        ))?;
    }
    Ok(say(format_args!(
        "{} is node {}'s now, the only one of cluster {}. Start it:\n\n  {} serve --id {} --dir {} --client-addr \
         {client_addr} --peer-addr {} --join {client_addr}\n\nThen let new nodes join it. {}",
        dir.display(),
        first.id,
        identity.cluster_id,
        program(),
        first.id,
        dir.display(),
        first.peer_addr,
        if is_backup {
            "The cluster that the backup is of may go on."
        } else {
            "No node of the old cluster must be started again."
        },
    ))?)
}

/// Takes the keys of the directory's further groups into `first`. Returns how many groups there were.
fn merge_groups(first: &mut Salvage) -> anyhow::Result<usize> {
    let dirs = group_dirs(first.dir());
    if dirs.is_empty() {
        return Ok(1);
    }
    let replay = |group, salvage: &Salvage| {
        remark(format_args!("reading {group}"));
        Replayed::new(group, salvage.snapshot.as_ref(), &salvage.entries)
            .map_err(|why| anyhow!("{}: {why}; nothing was changed", salvage.dir().display()))
    };
    let mut others = Vec::new();
    for (&group, dir) in &dirs {
        match Salvage::read(dir) {
            Ok(salvage) => {
                others.push(replay(group, &salvage)?);
                first.given_up.extend(salvage.given_up.iter().map(|of| format!("{group}: {of}")));
            }
            // This member had received nothing yet, or nothing of it can be read.
            Err(why @ StorageError::Foreign { .. }) => first.given_up.push(why.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    let merged = replay(FIRST, first)?.merge(others);
    first.given_up.extend(merged.incomplete.iter().map(|slots| {
        let (start, last) = (slots.start, slots.end - 1);
        format!("keys of the slots {start}-{last}, which no group here has whole; another node may")
    }));
    (first.snapshot, first.entries) = (Some(merged.snapshot), Vec::new());
    Ok(dirs.len() + 1)
}

/// The number of another cluster, each time another: a directory from which two clusters are begun gives two numbers.
fn unlike(cluster_id: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    oarlock::cluster_id_of(format!("{cluster_id}, {now:?}").as_bytes())
}

/// Prints which part was saved, which was given up, and where the old directory is.
fn tell(done: &Repaired) -> std::io::Result<()> {
    let snapshot = done.snapshot.map_or("no snapshot".to_owned(), |id| format!("snapshot {id}"));
    let entries = done.entries.map_or("no entries behind it".to_owned(), |(first, last)| {
        format!("entries {first} to {last}")
    });
    say(format_args!("saved: {snapshot}, {entries}"))?;
    for lost in &done.given_up {
        say(format_args!("given up: {lost}"))?;
    }
    say(format_args!("the old directory is kept as {}", done.evidence.display()))
}

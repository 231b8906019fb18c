//! `oarlock backup`: what a running cluster has, copied into a new directory.
//!
//! The directory is that of a node which no cluster has, number 0. So none can be started from it by mistake, as if
//! it had forgotten what came later; `oarlock log new-cluster` makes a store of it.

mod message;
mod serving;

pub(crate) use message::{BEGIN, PIECE};
pub(crate) use serving::Backups;

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock::StartError;
use oarlock::storage::inspect::{self, Copy};
use oarlock::storage::{DiskPersister, Identity, SnapshotMeta, StorageError};
use oarlock_kvserver::MemberRole;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{self, EndOptions, TcpEnd};
use oarlock_rpc::{End as _, Method};

use self::message::{Begin, Begun, Contents, Piece, PieceOf, Place, SnapshotHead};
use super::member::check_address;
use super::node_status::{ClusterStatus, MemberReport};
use super::process::exit::{NoAnswer, UselessToRestart};
use super::process::output::say;
use super::process::program;
use super::status;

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

/// The directory's node: none that runs.
pub(crate) const NO_NODE: u64 = 0;

/// How long one answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// How long the node may be behind the others, or not answer at all.
const PATIENCE: Duration = Duration::from_secs(20);
/// A piece may come over a slow line.
const PIECE_WITHIN: Duration = Duration::from_secs(30);
/// How often it is asked again.
const ASK_EVERY: Duration = Duration::from_millis(50);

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
    say(format_args!(
        "{}: all up to entry {}, with a snapshot of {} bytes, read again and whole",
        dir.display(),
        contents.last_index,
        contents.snapshot.map_or(0, |snapshot| snapshot.bytes)
    ))?;
    Ok(say(format_args!(
        "To make a store of it, or of a copy, on any machine: {}",
        how_to_begin(dir)
    ))?)
}

fn copy(addr: &str, dir: &Path) -> anyhow::Result<Contents> {
    let (source, contents) = Source::begin(addr)?;
    let copied = source.copy(&contents, dir);
    // So that the node need not keep it any longer; if it does not hear of that, it notices.
    drop(source.ask::<_, Piece>(PIECE, &PieceOf { number: contents.number, place: Place::End }));
    match copied {
        Ok(()) => Ok(contents),
        Err(error) => Err(match error.downcast::<StorageError>() {
            Ok(StorageError::NoSpace { source, .. }) => {
                anyhow!("no room for it beside {}: {source}", dir.display())
            }
            Ok(error) => error.into(),
            Err(error) => error,
        }),
    }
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
    let report = inspect::verify(incomplete)?;
    ensure!(report.is_clean(), "{} is damaged already: {report:?}", incomplete.display());
    let named = fs::rename(incomplete, dir).and_then(|()| {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    });
    named.with_context(|| format!("cannot name it {}", dir.display()))
}

/// The node that is asked.
struct Source(TcpEnd);

impl Source {
    /// Begins a backup that has everything that is answered by now.
    fn begin(addr: &str) -> anyhow::Result<(Self, Contents)> {
        let mut options = EndOptions::client(addr);
        options.call_timeout = PIECE_WITHIN;
        // Behind one address there may be several nodes; from here on it is this one.
        let cluster = ask_status(&TcpEnd::connect(options.clone())?)?;
        let asked = tcp::Identity { cluster_id: cluster.cluster_id, node_id: cluster.asked };
        let source = Self(TcpEnd::connect(options.insist_on(asked))?);
        let contents = source.wait_until_ready()?;
        Ok((source, contents))
    }

    fn wait_until_ready(&self) -> anyhow::Result<Contents> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let cluster = ask_status(&self.0)?;
            let last_index = |member: &MemberReport| Some(member.status.as_ref()?.last_index);
            let members = cluster.members.iter().map(|member| (member.role, last_index(member)));
            let needed = answered_through(&members.collect::<Vec<_>>());
            // An entry that was never committed may be gone meanwhile: then it is not waited for for ever.
            let for_now = deadline.min(Instant::now() + PATIENCE / 10);
            while let Ok(at_least) = needed
                && Instant::now() < for_now
            {
                match self.ask(BEGIN, &Begin { at_least }) {
                    Some(Begun::Ready(contents)) => return Ok(contents),
                    Some(Begun::Behind) => thread::sleep(ASK_EVERY),
                    Some(Begun::SeveralGroups) => bail!(
                        "a backup holds one group, and this cluster has several; `oarlock group remove` the others first"
                    ),
                    Some(Begun::Busy) => bail!(
                        "a backup of that node is under way, or was broken off less than a minute ago; ask another"
                    ),
                    None => bail!(
                        "no answer; where clients need a password, run this on the machine of that node"
                    ),
                }
            }
            if Instant::now() >= deadline {
                needed?;
                bail!("the node is behind the others; ask another, with --addr");
            }
            thread::sleep(ASK_EVERY);
        }
    }

    fn ask<Q: Wire, A: Wire>(&self, method: Method, question: &Q) -> Option<A> {
        let args = codec::encode(question).expect("a few numbers fit");
        // The end gives up by itself.
        let bytes = self.0.call(method, args).wait()?;
        codec::decode(&bytes).ok()
    }

    fn copy(&self, contents: &Contents, dir: &Path) -> anyhow::Result<()> {
        let identity = Identity { cluster_id: contents.cluster_id, node_id: NO_NODE };
        let mut copy = Copy::begin(dir, identity, contents.current_term)?;
        let mut last = 0;
        if let Some(SnapshotHead { last_included, configuration, bytes }) = &contents.snapshot {
            check_room(dir, *bytes)?;
            let configuration = (**configuration).into();
            let meta = SnapshotMeta { last_included: *last_included, configuration };
            let mut writer = copy.snapshot(meta)?;
            while writer.len_bytes() < *bytes {
                match self.piece(contents.number, Place::Snapshot(writer.len_bytes()))? {
                    Piece::Content(content) if !content.is_empty() => writer.write(&content)?,
                    other => bail!("expected more of the snapshot, got {other:?}"),
                }
            }
            copy.keep(writer)?;
            last = last_included.index;
        }
        while last < contents.last_index {
            match self.piece(contents.number, Place::Log(last + 1))? {
                Piece::Entries(entries)
                    if entries.first().is_some_and(|first| first.id.index == last + 1) =>
                {
                    copy.append(&entries)?;
                    last += entries.len() as u64;
                }
                other => bail!("expected entry {}, got {other:?}", last + 1),
            }
        }
        Ok(())
    }

    /// A piece, however often it must be asked for.
    fn piece(&self, number: u64, place: Place) -> anyhow::Result<Piece> {
        // Once more at least, if an answer was lost.
        let deadline = Instant::now() + PIECE_WITHIN + PATIENCE;
        loop {
            match self.ask(PIECE, &PieceOf { number, place }) {
                Some(Piece::Refused(why)) => bail!("{why}"),
                Some(piece) => return Ok(piece),
                None if Instant::now() >= deadline => bail!("the node answers no more"),
                None => thread::sleep(ASK_EVERY),
            }
        }
    }
}

/// Refuses to begin what cannot fit.
fn check_room(dir: &Path, needed: u64) -> anyhow::Result<()> {
    // A file system that does not say is tried.
    let Ok(system) = rustix::fs::statvfs(dir) else { return Ok(()) };
    let free = system.f_bavail.saturating_mul(system.f_frsize);
    ensure!(
        free >= needed || system.f_blocks == 0,
        "no room for it beside {}: {free} bytes are free, and the snapshot has {needed}",
        dir.display()
    );
    Ok(())
}

fn ask_status(end: &TcpEnd) -> anyhow::Result<ClusterStatus> {
    let cluster = status::ask(end, Instant::now() + ANSWER_WITHIN);
    cluster.with_context(|| NoAnswer("no answer; is a node running there?".to_owned()))
}

/// An index up to which everything was committed that was answered before these `members` answered; each has its last
/// index, if it did. Whatever was answered is on a majority, of which one at least is in any other majority.
fn answered_through(members: &[(MemberRole, Option<u64>)]) -> anyhow::Result<u64> {
    let voters = || members.iter().filter(|(role, _)| *role != MemberRole::Learner);
    ensure!(
        voters().all(|(role, _)| *role == MemberRole::Voter),
        "the members are being changed; try again when that is done"
    );
    let heard = || voters().filter_map(|(_, last_index)| *last_index);
    ensure!(
        2 * heard().count() > voters().count(),
        "no majority of the nodes answers; of one that is stopped, the directory can be copied"
    );
    Ok(heard().max().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_rehearsed_and_does_not_begin_without_room() {
        let dir = tempfile::tempdir().unwrap();
        rehearse(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing of it stays");
        check_room(dir.path(), 1).unwrap();
        let error = check_room(dir.path(), u64::MAX).unwrap_err().to_string();
        assert!(error.contains("no room for it"), "{error}");
    }

    #[test]
    fn a_majority_of_voters_knows_of_everything_that_was_answered() {
        use MemberRole::{Joining, Learner, Voter};
        let through = |members: &[_]| answered_through(members).map_err(|error| error.to_string());
        assert_eq!(through(&[(Voter, Some(7)), (Voter, Some(9)), (Voter, None)]), Ok(9));
        let few = through(&[(Voter, Some(7)), (Voter, None), (Voter, None), (Learner, Some(9))]);
        assert!(few.unwrap_err().contains("no majority"));
        let changing = through(&[(Voter, Some(7)), (Voter, Some(7)), (Joining, Some(7))]);
        assert!(changing.unwrap_err().contains("being changed"));
        assert!(through(&[]).is_err(), "a node of no cluster");
    }
}

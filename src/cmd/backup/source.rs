//! The command's side of a backup: asks a node for what it has of one group, and writes that into a directory.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock::storage::inspect::Copy;
use oarlock::storage::{Identity, SnapshotMeta, StorageError};
use oarlock_kvserver::MemberRole;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{self, EndOptions, TcpEnd};
use oarlock_rpc::{End as _, Method};
use oarlock_shards::GroupId;

use super::message::{
    BEGIN, BEGIN_GROUP, Begin, BeginGroup, Begun, Contents, PIECE, Piece, PieceOf, Place,
    SnapshotHead,
};
use crate::cmd::shared::node_messages;
use crate::cmd::shared::node_messages::{AskGroup, ClusterStatus, GROUP, MemberReport};
use crate::cmd::shared::process::exit::NoAnswer;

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

/// The node that is asked.
pub(super) struct Source(TcpEnd);

impl Source {
    pub(super) fn at(addr: &str) -> anyhow::Result<Self> {
        let mut options = EndOptions::client(addr);
        options.call_timeout = PIECE_WITHIN;
        // Behind one address there may be several nodes; from here on it is this one.
        let cluster = Self(TcpEnd::connect(options.clone())?).status(None)?;
        let asked = tcp::Identity { cluster_id: cluster.cluster_id, node_id: cluster.asked };
        Ok(Self(TcpEnd::connect(options.insist_on(asked))?))
    }

    /// Copies into `dir` everything that `group`, or the only group, has answered by now. `None` if there is no only group.
    pub(super) fn copy(
        &self,
        group: Option<GroupId>,
        dir: &Path,
    ) -> anyhow::Result<Option<Contents>> {
        let Some(contents) = self.begin(group)? else { return Ok(None) };
        let copied = self.copy_pieces(&contents, dir);
        // So that the node need not keep it any longer; if it does not hear of that, it notices.
        drop(self.ask::<_, Piece>(PIECE, &PieceOf { number: contents.number, place: Place::End }));
        match copied.map_err(anyhow::Error::downcast::<StorageError>) {
            Ok(()) => Ok(Some(contents)),
            Err(Ok(StorageError::NoSpace { source, .. })) => {
                bail!("no room for it beside {}: {source}", dir.display())
            }
            Err(Ok(error)) => Err(error.into()),
            Err(Err(error)) => Err(error),
        }
    }

    fn begin(&self, group: Option<GroupId>) -> anyhow::Result<Option<Contents>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let cluster = self.status(group)?;
            let last_index = |member: &MemberReport| Some(member.status.as_ref()?.last_index);
            let members = cluster.members.iter().map(|member| (member.role, last_index(member)));
            let needed = answered_through(&members.collect::<Vec<_>>());
            // An entry that was never committed may be gone meanwhile: then it is not waited for for ever.
            let for_now = deadline.min(Instant::now() + PATIENCE / 10);
            while let Ok(at_least) = needed
                && Instant::now() < for_now
            {
                let begun = match group {
                    None => self.ask(BEGIN, &Begin { at_least }),
                    Some(group) => self.ask(BEGIN_GROUP, &BeginGroup { group, at_least }),
                };
                match begun {
                    Some(Begun::Ready(contents)) => return Ok(Some(contents)),
                    Some(Begun::Behind) => thread::sleep(ASK_EVERY),
                    Some(Begun::SeveralGroups) => return Ok(None),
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

    fn status(&self, group: Option<GroupId>) -> anyhow::Result<ClusterStatus> {
        let Some(group) = group else {
            let cluster = node_messages::ask_status(&self.0, Instant::now() + ANSWER_WITHIN);
            return cluster
                .with_context(|| NoAnswer("no answer; is a node running there?".to_owned()));
        };
        self.ask(GROUP, &AskGroup(group))
            .with_context(|| format!("{group} does not run at that node; ask another, with --addr"))
    }

    fn ask<Q: Wire, A: Wire>(&self, method: Method, question: &Q) -> Option<A> {
        let args = codec::encode(question).expect("a few numbers fit");
        // The end gives up by itself.
        let bytes = self.0.call(method, args).wait()?;
        codec::decode(&bytes).ok()
    }

    fn copy_pieces(&self, contents: &Contents, dir: &Path) -> anyhow::Result<()> {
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

    #[test]
    fn a_backup_does_not_begin_without_room() {
        let dir = tempfile::tempdir().unwrap();
        check_room(dir.path(), 1).unwrap();
        let error = check_room(dir.path(), u64::MAX).unwrap_err().to_string();
        assert!(error.contains("no room for it"), "{error}");
    }
}

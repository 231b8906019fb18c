//! The command's side of a backup: fetches one group's snapshot and log from a node, and writes
//! them into a directory.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock::storage::inspect::Copy;
use oarlock::storage::{Identity, SnapshotMeta, StorageError};
use oarlock_kvserver::MemberRole;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{self, TcpEnd};
use oarlock_rpc::{Denial, End as _, Method};
use oarlock_shards::GroupId;

use super::message::{
    BEGIN, BEGIN_GROUP, Begin, BeginGroup, BeginReply, Contents, PIECE, Piece, PieceRequest,
    Position, SnapshotHead,
};
use crate::cmd::shared::access::Connector;
use crate::cmd::shared::node_messages;
use crate::cmd::shared::node_messages::{AskGroup, ClusterStatus, GROUP, MemberReport};
use crate::cmd::shared::process::exit::NoAnswer;

/// The node id of a backup. No running node has it.
pub(crate) const NO_NODE: u64 = 0;

/// How long a node may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the node may lag behind the others, or fail to answer.
const LAG_MAX: Duration = Duration::from_secs(20);
/// How long one piece may take, perhaps over a slow link.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A connection to the node that is copied.
pub(super) struct Source(TcpEnd);

impl Source {
    pub(super) fn at(addr: &str, connector: &Connector) -> anyhow::Result<Self> {
        let mut options = connector.end_options(addr);
        options.call_timeout = PIECE_TIMEOUT;
        // A load balancer may put several nodes behind one address: stay with the one that
        // answered.
        let first = TcpEnd::connect(options.clone())?;
        let cluster = node_messages::ask_status(&first, Instant::now() + STATUS_TIMEOUT)?
            .with_context(|| {
                NoAnswer(format!("no answer; {}", node_messages::likely_cause(addr)))
            })?;
        drop(first);
        let asked = tcp::Identity { cluster_id: cluster.cluster_id, node_id: cluster.asked };
        Ok(Self(TcpEnd::connect(options.insist_on(asked))?))
    }

    /// Copies into `dir` every write that `group` has answered by now. Without a `group` it copies
    /// the node's only group, and returns `None` if the node has several.
    pub(super) fn copy(
        &self,
        group: Option<GroupId>,
        dir: &Path,
    ) -> anyhow::Result<Option<Contents>> {
        let Some(contents) = self.begin(group)? else { return Ok(None) };
        let copied = self.copy_pieces(&contents, dir);
        // Let the node release its pinned state. If this request is lost, the node does so after a
        // minute.
        drop(self.ask::<_, Piece>(
            PIECE,
            &PieceRequest { number: contents.number, position: Position::End },
        ));

        match copied.map_err(anyhow::Error::downcast::<StorageError>) {
            Ok(()) => Ok(Some(contents)),
            Err(Ok(StorageError::NoSpace { source, .. })) => {
                bail!("no room for it beside {}: {source}", dir.display())
            }
            Err(Ok(error)) => Err(error.into()),
            Err(Err(error)) => Err(error),
        }
    }

    /// Begins the backup at the node, as soon as the node has committed every answered write.
    fn begin(&self, group: Option<GroupId>) -> anyhow::Result<Option<Contents>> {
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let cluster = self.status(group)?;
            let last_index = |member: &MemberReport| Some(member.status.as_ref()?.last_index);
            let members = cluster.members.iter().map(|member| (member.role, last_index(member)));
            let needed = answered_through(&members.collect::<Vec<_>>());

            // The required index may belong to an uncommitted entry that is discarded later, so
            // compute it anew from time to time.
            let recompute_at = deadline.min(Instant::now() + LAG_MAX / 10);
            while let Ok(at_least) = needed
                && Instant::now() < recompute_at
            {
                let begun = match group {
                    None => self.ask(BEGIN, &Begin { at_least }),
                    Some(group) => self.ask(BEGIN_GROUP, &BeginGroup { group, at_least }),
                };
                match begun? {
                    Some(BeginReply::Ready(contents)) => return Ok(Some(contents)),
                    Some(BeginReply::Behind) => thread::sleep(RETRY_PAUSE),
                    Some(BeginReply::SeveralGroups) => return Ok(None),
                    Some(BeginReply::Busy) => bail!(
                        "a backup of that node is under way, or was broken off less than a minute ago; ask another"
                    ),
                    None => bail!("no answer; has the node stopped?"),
                }
            }

            if Instant::now() >= deadline {
                needed?;
                bail!("the node is behind the others; ask another, with --addr");
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    fn status(&self, group: Option<GroupId>) -> anyhow::Result<ClusterStatus> {
        let Some(group) = group else {
            let cluster = node_messages::ask_status(&self.0, Instant::now() + STATUS_TIMEOUT)?;
            return cluster
                .with_context(|| NoAnswer("no answer; is a node running there?".to_owned()));
        };
        self.ask(GROUP, &AskGroup(group))?
            .with_context(|| format!("{group} does not run at that node; ask another, with --addr"))
    }

    fn ask<Q: Wire, A: Wire>(&self, method: Method, question: &Q) -> Result<Option<A>, Denial> {
        let args = codec::encode(question).expect("a few numbers fit");
        // The call has a time-out of its own.
        let bytes = self.0.call(method, args).reply()?;
        Ok(bytes.and_then(|bytes| codec::decode(&bytes).ok()))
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
                match self.piece(contents.number, Position::Snapshot(writer.len_bytes()))? {
                    Piece::Content(content) if !content.is_empty() => writer.write(&content)?,
                    other => bail!("expected more of the snapshot, got {other:?}"),
                }
            }
            copy.keep(writer)?;
            last = last_included.index;
        }

        while last < contents.last_index {
            match self.piece(contents.number, Position::Log(last + 1))? {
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

    /// Fetches a piece, and repeats the request if no answer comes.
    fn piece(&self, number: u64, position: Position) -> anyhow::Result<Piece> {
        // Long enough for one more attempt after a lost answer.
        let deadline = Instant::now() + PIECE_TIMEOUT + LAG_MAX;
        loop {
            match self.ask(PIECE, &PieceRequest { number, position })? {
                Some(Piece::Refused(why)) => bail!("{why}"),
                Some(piece) => return Ok(piece),
                None if Instant::now() >= deadline => bail!("the node has stopped answering"),
                None => thread::sleep(RETRY_PAUSE),
            }
        }
    }
}

/// Fails early if the file system has no room for `needed` bytes.
fn check_room(dir: &Path, needed: u64) -> anyhow::Result<()> {
    // If the file system reports no size, just try.
    let Ok(system) = rustix::fs::statvfs(dir) else { return Ok(()) };
    let free = system.f_bavail.saturating_mul(system.f_frsize);
    ensure!(
        free >= needed || system.f_blocks == 0,
        "no room for it beside {}: {free} bytes are free, and the snapshot has {needed}",
        dir.display()
    );
    Ok(())
}

/// An index that covers every write answered so far, given each member's role and last index
/// (`None` if it did not answer).
///
/// An answered write is on a majority of the voters, and any two majorities share a node. So the
/// highest last index among a majority covers it.
fn answered_through(members: &[(MemberRole, Option<u64>)]) -> anyhow::Result<u64> {
    let voters = || members.iter().filter(|(role, _)| *role != MemberRole::Learner);
    ensure!(
        voters().all(|(role, _)| *role == MemberRole::Voter),
        "the members are being changed; try again when that is done"
    );

    let last_indexes = || voters().filter_map(|(_, last_index)| *last_index);
    ensure!(
        2 * last_indexes().count() > voters().count(),
        "no majority of the nodes answers; you can copy a stopped node's directory instead"
    );
    Ok(last_indexes().max().unwrap_or(0))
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

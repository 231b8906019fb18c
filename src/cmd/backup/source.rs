//! The maker's side of a backup: fetches one group's snapshot and log from a node, and writes
//! them into a directory.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use oarlock::storage::inspect::Copy;
use oarlock::storage::{Identity, SnapshotMeta};
use oarlock_kvserver::MemberRole;
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::tcp::{self, TcpEnd};
use oarlock_rpc::{Denial, End, Method};
use oarlock_shards::GroupId;
use oarlock_shards::node::{GROUPS_CALL, GroupsCall, GroupsReply, Report};

use super::incomplete::Incomplete;
use super::message::{
    BEGIN, BEGIN_GROUP, Begin, BeginGroup, BeginReply, Contents, PIECE, Piece, PieceRequest,
    Position, SnapshotHead,
};
use crate::cmd::shared::access::Connector;
use crate::cmd::shared::node_messages;
use crate::cmd::shared::node_messages::{
    Ask, AskGroup, CLUSTER, ClusterStatus, GROUP, MemberReport,
};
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

/// How long a backup may take, unless the operator says otherwise.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(3600);
/// How often the node is asked whether slots still move.
const MOVES_INTERVAL: Duration = Duration::from_millis(200);

/// Connects to the node at the client address `addr`. Also returns what the node says of its cluster.
pub(super) fn connect(
    addr: &str,
    connector: &Connector,
) -> anyhow::Result<(Arc<dyn End>, ClusterStatus)> {
    let mut options = connector.end_options(addr);
    options.call_timeout = PIECE_TIMEOUT;
    // A load balancer may put several nodes behind one address: stay with the one that answered.
    let first = TcpEnd::connect(options.clone())?;
    let cluster = node_messages::ask_status(&first, Instant::now() + STATUS_TIMEOUT)?
        .with_context(|| NoAnswer(format!("no answer; {}", node_messages::likely_cause(addr))))?;
    drop(first);
    let asked = tcp::Identity { cluster_id: cluster.cluster_id, node_id: cluster.asked };
    Ok((Arc::new(TcpEnd::connect(options.insist_on(asked))?), cluster))
}

/// Lets the node at `end` release the state that it has pinned under `number`. If this request is lost,
/// the node does so after a minute.
pub(super) fn release(end: &dyn End, number: u64) {
    let request = PieceRequest { number, position: Position::End };
    drop(ask_until::<_, Piece>(end, PIECE, &request, Instant::now() + STATUS_TIMEOUT));
}

fn ask_until<Q: Wire, A: Wire>(
    end: &dyn End,
    method: Method,
    question: &Q,
    deadline: Instant,
) -> Result<Option<A>, Denial> {
    let args = codec::encode(question).expect("a few numbers fit");
    let bytes = end.call(method, args).reply_until(deadline)?;
    Ok(bytes.and_then(|bytes| codec::decode(&bytes).ok()))
}

/// The node that is copied.
pub(crate) struct Source<'a> {
    end: Arc<dyn End>,
    time_limit: Duration,
    deadline: Instant,
    /// It is told what the backup is doing, many times a second.
    tell: &'a dyn Fn(&str),
    /// What it was told last.
    doing: RefCell<String>,
}

impl<'a> Source<'a> {
    pub(super) fn new(end: Arc<dyn End>, time_limit: Duration, tell: &'a dyn Fn(&str)) -> Self {
        let doing = RefCell::new("waiting for the node's answer".to_owned());
        Self { end, time_limit, deadline: oarlock_sync::deadline_in(time_limit), tell, doing }
    }

    /// Waits until no slots move, and returns the report of the groups.
    pub(super) fn groups_at_rest(&self) -> anyhow::Result<Report> {
        let mut answered_at = Instant::now();
        loop {
            if let Some(GroupsReply(Ok(report))) = self.ask(GROUPS_CALL, &GroupsCall(None))? {
                let Some((arrived, total)) = report.moving else { return Ok(report) };
                self.report(format!("waiting for a move: {arrived} of {total} slots have arrived"));
                answered_at = Instant::now();
            } else {
                self.report("waiting for the node to reach a leader");
            }
            let no_leader =
                || NoAnswer("the node cannot reach a leader; see `oarlock status`".to_owned());
            ensure!(answered_at.elapsed() < LAG_MAX, no_leader());
            thread::sleep(MOVES_INTERVAL);
        }
    }

    /// See [`release`].
    pub(super) fn release(&self, number: u64) {
        release(&*self.end, number);
    }

    /// Copies into `dir` every write that `group` has answered by now. Without a `group` it copies
    /// the node's only group, and returns `None` if the node has several.
    pub(super) fn copy(
        &self,
        group: Option<GroupId>,
        dir: &Path,
        incomplete: &Incomplete,
    ) -> anyhow::Result<Option<Contents>> {
        let Some(contents) = self.begin(group)? else { return Ok(None) };
        let noted = incomplete.note_pinned(contents.number).map_err(anyhow::Error::from);
        let copied = noted.and_then(|()| self.copy_pieces(&contents, group, dir));
        self.release(contents.number);
        copied.map(|()| Some(contents))
    }

    /// Begins the backup at the node, as soon as the node has committed every answered write.
    fn begin(&self, group: Option<GroupId>) -> anyhow::Result<Option<Contents>> {
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let cluster = self.status(group)?;
            self.report_wait(&cluster);
            let needed = needed_index(&cluster);
            let has_leader = has_leader(&cluster);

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
                    // Without a leader the node cannot tell who may make a backup.
                    None if !has_leader => break,
                    None => bail!("no answer; has the node stopped?"),
                }
            }

            if Instant::now() >= deadline {
                needed?;
                ensure!(has_leader, "the node cannot reach a leader; see `oarlock health`");
                bail!("the node is behind the others; ask another, with --addr");
            }
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// Tells what a backup waits for while the node reports `cluster`.
    pub(super) fn report_wait(&self, cluster: &ClusterStatus) {
        self.report(match needed_index(cluster) {
            Err(obstacle) => format!("waiting, because {}", obstacle.cause),
            Ok(_) if has_leader(cluster) => {
                "waiting for the node to have all answered writes".into()
            }
            Ok(_) => "waiting for the node to reach a leader".into(),
        });
    }

    fn status(&self, group: Option<GroupId>) -> anyhow::Result<ClusterStatus> {
        let Some(group) = group else {
            return self
                .ask(CLUSTER, &Ask)?
                .with_context(|| NoAnswer("no answer; is a node running there?".to_owned()));
        };
        self.ask(GROUP, &AskGroup(group))?
            .with_context(|| format!("{group} does not run at that node; ask another, with --addr"))
    }

    /// Makes one call; `None` if no answer comes. Fails once the backup's time is over.
    fn ask<Q: Wire, A: Wire>(&self, method: Method, question: &Q) -> anyhow::Result<Option<A>> {
        let deadline = self.deadline.min(Instant::now() + PIECE_TIMEOUT);
        let answer = ask_until(&*self.end, method, question, deadline)?;
        let limit = humantime::format_duration(self.time_limit);
        // A state that the node has pinned must be returned, so that it is released.
        let has_pinned = answer.is_some() && [BEGIN.name, BEGIN_GROUP.name].contains(&method.name);
        ensure!(
            has_pinned || Instant::now() < self.deadline,
            "it has not ended within its time limit of {limit}, and was {}",
            self.doing.borrow()
        );
        Ok(answer)
    }

    fn report(&self, doing: impl Into<String>) {
        let doing = doing.into();
        (self.tell)(&doing);
        self.doing.replace(doing);
    }

    fn copy_pieces(
        &self,
        contents: &Contents,
        group: Option<GroupId>,
        dir: &Path,
    ) -> anyhow::Result<()> {
        let of_group = group.map_or_else(String::new, |group| format!(" of {group}"));
        let identity = Identity { cluster_id: contents.cluster_id, node_id: NO_NODE };
        let mut copy = Copy::begin(dir, identity, contents.current_term)?;
        let mut last = 0;
        if let Some(SnapshotHead { last_included, configuration, bytes }) = &contents.snapshot {
            check_room(dir, *bytes)?;
            let configuration = (**configuration).into();
            let meta = SnapshotMeta { last_included: *last_included, configuration };
            let mut writer = copy.snapshot(meta)?;
            while writer.len_bytes() < *bytes {
                let [done, all] = [writer.len_bytes(), *bytes].map(|bytes| bytes.div_ceil(1 << 20));
                self.report(format!("copying the snapshot{of_group}: {done} of {all} MiB"));
                match self.piece(contents.number, Position::Snapshot(writer.len_bytes()))? {
                    Piece::Content(content) if !content.is_empty() => writer.write(&content)?,
                    other => bail!("expected more of the snapshot, got {other:?}"),
                }
            }
            copy.keep(writer)?;
            last = last_included.index;
        }

        while last < contents.last_index {
            self.report(format!(
                "copying the log{of_group}: entry {last} of {}",
                contents.last_index
            ));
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

fn has_leader(cluster: &ClusterStatus) -> bool {
    let own = cluster.members.iter().find(|member| member.id == cluster.asked);
    own.and_then(|own| own.status.as_ref()?.leader).is_some()
}

/// The index that a backup must reach.
fn needed_index(cluster: &ClusterStatus) -> Result<u64, Obstacle> {
    let last_index = |member: &MemberReport| Some(member.status.as_ref()?.last_index);
    let members = cluster.members.iter().map(|member| (member.role, last_index(member)));
    answered_through(&members.collect::<Vec<_>>())
}

/// Why it is not known which writes were answered.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{cause}; {cure}")]
struct Obstacle {
    cause: &'static str,
    cure: &'static str,
}

/// An index that covers every write answered so far, given each member's role and last index
/// (`None` if it did not answer).
///
/// An answered write is on a majority of the voters, and any two majorities share a node. So the
/// highest last index among a majority covers it.
fn answered_through(members: &[(MemberRole, Option<u64>)]) -> Result<u64, Obstacle> {
    let voters = || members.iter().filter(|(role, _)| *role != MemberRole::Learner);
    if voters().any(|(role, _)| *role != MemberRole::Voter) {
        let cure = "try again when that is done";
        return Err(Obstacle { cause: "the members are being changed", cure });
    }

    let last_indexes = || voters().filter_map(|(_, last_index)| *last_index);
    if 2 * last_indexes().count() <= voters().count() {
        let cure = "you can copy a stopped node's directory instead";
        return Err(Obstacle { cause: "no majority of the nodes answers", cure });
    }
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

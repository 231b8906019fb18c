//! The node's side of a backup. The node *pins* its committed state, which means that it holds on to its current
//! snapshot and log. It sends them piece by piece, while it keeps serving clients.
//!
//! Pinning copies nothing: the pinned state is immutable, and each piece is read only when it is requested. However,
//! the state's files and memory cannot be freed until the backup ends. A node therefore serves only one backup at a
//! time, and releases a state after a minute without a request. One backup may pin a state for each group.

use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_raft::{CommittedState, PeerId};
use oarlock_rpc::Completion;
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, ShardedNode};
use oarlock_storage::Entry;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::message::{
    BeginReply, CommitIndex, CommitsCall, CommitsStep, Contents, DonorCall, HOLD_MAX, Piece,
    PieceRequest, Position, RelayRequest, SnapshotHead,
};
use oarlock_shards::admin::verify::comparison_of;

/// The size of a piece. A piece of the log is larger if a single entry is.
const PIECE_BYTES: usize = 1 << 20;

/// A backup ends when no piece has been requested for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

const DIVERGED: &str = "this node's data differs from that of the other replicas; ask another node";

/// The pinned states of the node's running or most recent backup.
#[derive(Default)]
pub struct Backups(Mutex<Vec<PinnedState>>);

struct PinnedState {
    /// The id of the backup, if that has several parts.
    backup: Option<u64>,
    group: GroupId,
    /// A random id, so that a request cannot accidentally match another pinned state on any node.
    number: u64,
    /// Sends requests for pieces to the state's thread, which exits when this sender is dropped.
    piece_requests: Sender<(Position, Completion)>,
    sender_thread: Thread,
}

/// What a backup client asks a node to pin.
#[derive(Clone, Copy)]
pub struct Wanted {
    /// The id of the backup, if that has several parts.
    pub backup: Option<u64>,
    /// `None` means the node's only group.
    pub group: Option<GroupId>,
    pub at_least: u64,
}

impl Backups {
    /// Pins a state, unless another backup is running.
    pub fn begin(&self, node: &ShardedNode, cluster_id: u64, wanted: Wanted, reply: Completion) {
        // A node that has stopped does not answer.
        if let Some(begun) = self.try_begin(node, cluster_id, wanted) {
            answer(reply, &begun);
        }
    }

    fn try_begin(&self, node: &ShardedNode, cluster_id: u64, wanted: Wanted) -> Option<BeginReply> {
        let Wanted { backup, group, at_least } = wanted;
        let mut pinned = self.0.lock();
        pinned.retain(|state| !state.sender_thread.is_finished());
        if pinned.iter().any(|state| backup.is_none() || state.backup != backup) {
            // Another backup is running. If that backup has not pinned group 1 here, this node only supplies some other
            // groups to it. A new backup's first request then gets `SeveralGroups` instead of `Busy`. The new backup
            // can proceed group by group, and waits only if it later needs a group from this node.
            let is_donor = pinned.iter().all(|state| state.group != FIRST);
            let may_wait = is_donor && group.is_none() && node.has_other_groups();
            return Some(if may_wait { BeginReply::SeveralGroups } else { BeginReply::Busy });
        }

        let Some(member) = node.member_of(group.unwrap_or(FIRST)) else {
            return Some(BeginReply::Behind);
        };
        let committed = match member.replicated().raft().committed_state(at_least) {
            Ok(Some(committed)) => committed,
            Err(_) if group.is_none_or(|group| group == FIRST) => return None,
            // A replica also stops when its group removes it.
            _ => return Some(BeginReply::Behind),
        };
        if group.is_none() && node.has_other_groups() {
            return Some(BeginReply::SeveralGroups);
        }

        let number = fastrand::u64(..);
        let contents = contents(&committed, number, cluster_id);
        let (piece_requests, requests) = unbounded();
        let is_diverged = member.replicated().consistency().is_diverged;
        let on_damage = comparison_of(node, group.unwrap_or(FIRST), member.replicated());
        let send = move || send_pieces((!is_diverged).then_some(&committed), &requests, on_damage);
        match Thread::optional("backup").spawn(send) {
            Ok(sender_thread) => {
                let sender_thread = sender_thread.detached_on_drop();
                let group = group.unwrap_or(FIRST);
                pinned.retain(|state| state.group != group);
                pinned.push(PinnedState { backup, group, number, piece_requests, sender_thread });
                Some(BeginReply::Ready(contents))
            }
            Err(error) => {
                log::error!("no backup: {error}");
                None
            }
        }
    }

    /// Passes a request for a piece on to the thread of its state, which replies.
    pub fn piece(&self, PieceRequest { number, position }: PieceRequest, reply: Completion) {
        let mut pinned = self.0.lock();
        let unsent_reply = match pinned.iter().find(|state| state.number == number) {
            Some(state) => {
                state.piece_requests.send((position, reply)).err().map(|unsent| unsent.0.1)
            }
            None => Some(reply),
        };
        // Remove the states now, because the next backup may start before the threads of this one have exited.
        if position == Position::End {
            pinned.retain(|state| state.number != number && state.backup != Some(number));
        }
        drop(pinned);

        if let Some(reply) = unsent_reply {
            let why = "the node was started again meanwhile, or was not asked for a minute";
            answer(reply, &Piece::Refused(why.to_owned()));
        }
    }
}

/// Freezes or releases the commit index of a group, or forwards that call to the group's leader.
pub fn step_commits(node: &ShardedNode, call: CommitsCall, reply: Completion) {
    let Some(member) = node.member_of(call.group) else { return };
    let replicated = member.replicated();
    let last = match call.step {
        CommitsStep::Hold => replicated.raft().hold_commits(HOLD_MAX),
        CommitsStep::Release => replicated.raft().release_commits(),
    };

    match (last, call.step) {
        (Some(last), CommitsStep::Hold) => answer(reply, &CommitIndex(last.index)),
        // Confirm with a majority that this replica is still the leader. If it still leads in the same term, no later
        // leader can have committed anything while its commit index was frozen.
        (Some(last), CommitsStep::Release) => replicated.ask_read_index(move |confirmed| {
            if confirmed.is_ok_and(|confirmed| confirmed.term == last.term) {
                answer(reply, &CommitIndex(last.index));
            }
        }),
        (None, _) => {
            if let Some(leader) = replicated.leader().1.filter(|_| !call.is_forwarded) {
                let call = DonorCall::Commits(CommitsCall { is_forwarded: true, ..call });
                relay(node, &RelayRequest { donor: leader.node().0, call }, reply);
            }
        }
    }
}

/// Forwards a call to the node that supplies the data (the *donor*). This node keeps no state about it.
pub fn relay(node: &ShardedNode, RelayRequest { donor, call }: &RelayRequest, reply: Completion) {
    if let Some(end) = node.first().replicated().raft().end_to(PeerId(*donor)) {
        let (method, args) = call.encode();
        end.start(method, args, reply);
    }
}

/// The thread of a pinned state. It sends pieces until the state is released, or the client stops asking.
///
/// If the replica's data has diverged from the other replicas, `committed` is `None`, and every request for a piece is
/// refused with that reason. The backup cannot be refused earlier, because `BeginReply` has no variant for this reason.
fn send_pieces(
    committed: Option<&CommittedState>,
    requests: &Receiver<(Position, Completion)>,
    on_damage: impl Fn(),
) {
    while let Ok((position, reply)) = requests.recv_timeout(IDLE_MAX) {
        let piece = match committed.map(|committed| piece(committed, position)) {
            Some(Ok(piece)) => piece,
            Some(Err(error)) => {
                log::error!("cannot back up this node: {error}");
                on_damage();
                Piece::Refused(error)
            }
            None => Piece::Refused(DIVERGED.to_owned()),
        };
        answer(reply, &piece);
        if position == Position::End {
            return;
        }
    }
}

fn answer<T: Wire>(reply: Completion, value: &T) {
    match codec::encode(value) {
        Ok(bytes) => reply.reply(bytes),
        // Pieces are far smaller than the codec's limit, and so is each entry.
        Err(error) => log::error!("a piece of a backup cannot be encoded: {error}"),
    }
}

fn contents(committed: &CommittedState, number: u64, cluster_id: u64) -> Contents {
    let snapshot = committed.snapshot.as_ref().map(|snapshot| SnapshotHead {
        last_included: snapshot.meta.last_included,
        configuration: snapshot.meta.configuration.clone().into(),
        bytes: snapshot.len() as u64,
    });
    let base = snapshot.as_ref().map_or(0, |snapshot| snapshot.last_included.index);
    let last_index = committed.entries.last().map_or(base, |entry| entry.id.index);
    let current_term = committed.current_term;
    Contents { number, cluster_id, current_term, snapshot, last_index }
}

fn piece(committed: &CommittedState, position: Position) -> Result<Piece, String> {
    match position {
        Position::Snapshot(at) => content(committed, at),
        Position::Log(index) => verified(entries(&committed.entries, index)),
        Position::End => Ok(Piece::Entries(Vec::new())),
    }
}

fn content(committed: &CommittedState, at: u64) -> Result<Piece, String> {
    let snapshot = committed.snapshot.as_ref().ok_or("there is no snapshot")?;
    let at = usize::try_from(at).unwrap_or(usize::MAX);
    // Verify first: bytes that the disk has corrupted must not be copied under a new checksum.
    snapshot.check(at, PIECE_BYTES).map_err(|error| error.to_string())?;
    Ok(Piece::Content(snapshot.copy(at, PIECE_BYTES).into()))
}

/// Builds a piece from `entries`. Fails if an entry that was spilled to disk has been corrupted.
fn verified(entries: Vec<Entry>) -> Result<Piece, String> {
    entries.iter().try_for_each(|entry| entry.data.check()).map_err(|error| error.to_string())?;
    Ok(Piece::Entries(entries))
}

/// The entries from `index` on that fit into one piece.
fn entries(all: &[Entry], index: u64) -> Vec<Entry> {
    let begin = all.partition_point(|entry| entry.id.index < index);
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        let is_first = bytes == 0;
        bytes += entry.logical_bytes();
        is_first || bytes <= PIECE_BYTES as u64
    };
    all[begin..].iter().take_while(fits).cloned().collect()
}

#[cfg(test)]
mod tests {
    use oarlock_storage::EntryId;

    use super::*;

    #[test]
    fn pieces_of_the_log_follow_each_other_and_none_is_empty_before_the_end() {
        let entry = |index: u64| Entry {
            id: EntryId::new(index, 1),
            tag: 0,
            data: vec![7; if index == 9 { 2 * PIECE_BYTES } else { PIECE_BYTES / 3 }].into(),
        };
        let all: Vec<Entry> = (5..12).map(entry).collect();
        let mut next = 5;
        let mut counts = Vec::new();
        while next < 12 {
            let piece = entries(&all, next);
            assert_eq!(piece[0], all[next as usize - 5]);
            next += piece.len() as u64;
            counts.push(piece.len());
        }
        assert_eq!(counts, [2, 2, 1, 2]);
        assert!(entries(&all, 12).is_empty());
    }
}

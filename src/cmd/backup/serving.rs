//! A node's side of a backup: it notes its state, and sends it piece by piece, while it goes on serving.
//!
//! The noted state does not change, and nothing is copied before it is asked for. But its files and memory are kept until
//! the backup is done. So there is one backup at a time, and it ends by itself after a minute without a request.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_raft::CommittedState;
use oarlock_rpc::ReplySlot;
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, ShardedNode};
use oarlock_storage::Entry;
use parking_lot::Mutex;

use super::message::{Begun, Contents, Piece, PieceOf, Place, SnapshotHead};

/// A piece has about so many bytes, at least one entry.
const PIECE_BYTES: usize = 1 << 20;

/// A backup that asks for nothing for so long has ended.
const KEPT: Duration = Duration::from_secs(60);

/// The backup that is under way, or was the last.
#[derive(Default)]
pub(crate) struct Backups(Mutex<Option<UnderWay>>);

struct UnderWay {
    /// No other has it, at any node.
    number: u64,
    asked: Sender<(Place, ReplySlot)>,
    giving: JoinHandle<()>,
}

impl Backups {
    /// Begins one of `group`, or of the only group, unless another is under way.
    pub(crate) fn begin(
        &self,
        node: &ShardedNode,
        cluster_id: u64,
        (group, at_least): (Option<GroupId>, u64),
        reply: ReplySlot,
    ) {
        // A node that has stopped does not answer.
        if let Some(begun) = self.try_begin(node, cluster_id, group, at_least) {
            answer(reply, &begun);
        }
    }

    fn try_begin(
        &self,
        node: &ShardedNode,
        cluster_id: u64,
        group: Option<GroupId>,
        at_least: u64,
    ) -> Option<Begun> {
        let mut under_way = self.0.lock();
        if under_way.as_ref().is_some_and(|last| !last.giving.is_finished()) {
            return Some(Begun::Busy);
        }
        let Some(member) = node.member_of(group.unwrap_or(FIRST)) else {
            return Some(Begun::Behind);
        };
        let Some(committed) = member.replicated().raft().committed_state(at_least).ok()? else {
            return Some(Begun::Behind);
        };
        if group.is_none() && node.has_other_groups() {
            return Some(Begun::SeveralGroups);
        }
        let number = fastrand::u64(..);
        let contents = contents(&committed, number, cluster_id);
        let (asked, requests) = unbounded();
        let giving = thread::Builder::new().name("backup".to_owned());
        match giving.spawn(move || give(&committed, &requests)) {
            Ok(giving) => {
                *under_way = Some(UnderWay { number, asked, giving });
                Some(Begun::Ready(contents))
            }
            Err(error) => {
                log::error!("no backup: {error}");
                None
            }
        }
    }

    /// Has a piece given.
    pub(crate) fn piece(&self, PieceOf { number, place }: PieceOf, reply: ReplySlot) {
        let mut under_way = self.0.lock();
        let unasked = match under_way.as_ref().filter(|last| last.number == number) {
            Some(last) => last.asked.send((place, reply)).err().map(|unsent| unsent.0.1),
            None => Some(reply),
        };
        // The next backup may begin before the thread of this one has ended.
        under_way.take_if(|last| last.number == number && place == Place::End);
        drop(under_way);
        if let Some(reply) = unasked {
            let why = "the node was started again meanwhile, or was not asked for a minute";
            answer(reply, &Piece::Refused(why.to_owned()));
        }
    }
}

/// Sends pieces until the backup is done, or asks for none for a minute.
fn give(committed: &CommittedState, requests: &Receiver<(Place, ReplySlot)>) {
    while let Ok((place, reply)) = requests.recv_timeout(KEPT) {
        answer(reply, &piece(committed, place));
        if place == Place::End {
            return;
        }
    }
}

fn answer<T: Wire>(reply: ReplySlot, value: &T) {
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

fn piece(committed: &CommittedState, place: Place) -> Piece {
    let given = match place {
        Place::Snapshot(at) => content(committed, at),
        Place::Log(index) => Ok(Piece::Entries(entries(&committed.entries, index))),
        Place::End => Ok(Piece::Entries(Vec::new())),
    };
    given.unwrap_or_else(|error| {
        log::error!("no backup of this node: {error}");
        Piece::Refused(error)
    })
}

fn content(committed: &CommittedState, at: u64) -> Result<Piece, String> {
    let snapshot = committed.snapshot.as_ref().ok_or("there is no snapshot")?;
    let at = usize::try_from(at).unwrap_or(usize::MAX);
    // What a disk has spoilt since is not to be copied under a new checksum.
    snapshot.check(at, PIECE_BYTES).map_err(|error| error.to_string())?;
    Ok(Piece::Content(snapshot.copy(at, PIECE_BYTES).into()))
}

/// Those from `index` on, as many as one piece has.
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
        let (mut next, mut counts) = (5, Vec::new());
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

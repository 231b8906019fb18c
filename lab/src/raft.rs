//! What the suites 2A to 2D need of a Raft.

use crate::net::{End, Handlers};
use crate::persister::Persister;
use crate::record::Role;
use crate::rt::Sender;

/// A position in the log. The first entry has index 1.
pub type Index = u64;

/// A term. The first election is for term 1.
pub type Term = u64;

/// A Raft peer. The value is a handle: its clones share one peer.
///
/// There is no `kill`, because a crash ends the peer's threads.
pub trait LabRaft: Clone + Send + Sync + 'static {
    /// Starts peer `me` from the state in `persister`, and returns at once. `peers[i]` leads to
    /// peer `i`.
    ///
    /// The peer sends committed entries on `apply`, in order. That channel has no buffer, and its
    /// reader calls [`snapshot`](Self::snapshot), so do not send while you hold a lock. After a
    /// restart, the service loads the snapshot from `persister` by itself. So the first command to
    /// send is the first one that the snapshot does not cover.
    fn make(peers: Vec<End>, me: usize, persister: Persister, apply: Sender<ApplyMsg>) -> Self;

    /// Adds a handler for each kind of call that the other peers make.
    fn serve(&self, handlers: &mut Handlers);

    /// The current term, and whether the peer believes that it leads.
    fn get_state(&self) -> (Term, bool);

    /// Appends `command` to the log, and returns the new entry's index and term without waiting
    /// for agreement. Returns `None` if the peer does not lead.
    fn start(&self, command: Vec<u8>) -> Option<(Index, Term)>;

    /// Tells the peer that `snapshot` holds the service's state up to and including `index`, so
    /// that the peer can discard those entries.
    fn snapshot(&self, index: Index, snapshot: Vec<u8>);

    /// Returns a copy of the peer's state, which the harness checks against the rules of the Raft
    /// paper. The harness calls this whenever all threads are blocked. The method may take locks,
    /// but must not wait for anything else.
    fn inspect(&self) -> Inspection;
}

/// A message on the apply channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApplyMsg {
    /// A committed entry.
    Command {
        /// The entry's index.
        index: Index,
        /// The entry's term.
        term: Term,
        /// The bytes that were given to [`LabRaft::start`].
        command: Vec<u8>,
    },
    /// A snapshot from the leader, which replaces the service's state.
    Snapshot {
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The term of that entry.
        term: Term,
        /// The bytes that were given to the leader's [`LabRaft::snapshot`].
        snapshot: Vec<u8>,
    },
}

/// The state of a peer, as [`LabRaft::inspect`] returns it. Leave the fields that your Raft does
/// not have yet at their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The current term.
    pub term: Term,
    /// The peer that got this peer's vote in the current term.
    pub voted_for: Option<usize>,
    /// Whether the peer follows, campaigns or leads.
    pub role: Role,
    /// The highest index that the peer knows to be committed.
    pub commit_index: Index,
    /// The index of the last entry that the snapshot covers; 0 without a snapshot.
    pub snapshot_index: Index,
    /// The term of that entry; 0 without a snapshot.
    pub snapshot_term: Term,
    /// The term of each entry from `snapshot_index + 1` on. A dummy entry does not belong here.
    pub log: Vec<Term>,
}

impl Inspection {
    pub(crate) fn last_index(&self) -> Index {
        self.snapshot_index + self.log.len() as Index
    }

    /// The term and the index of the last entry. The more up-to-date log has the greater pair.
    pub(crate) fn last_entry(&self) -> (Term, Index) {
        (self.log.last().copied().unwrap_or(self.snapshot_term), self.last_index())
    }

    /// The term of the entry at `index`; `None` if the log ends before it, or has discarded it.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        match index.checked_sub(self.snapshot_index)? {
            0 => Some(self.snapshot_term),
            behind => self.log.get(behind as usize - 1).copied(),
        }
    }

    /// Whether the peer's log has an entry with this index and term. An index below the snapshot's
    /// last index always counts, because its term is no longer known.
    pub(crate) fn holds(&self, index: Index, term: Term) -> bool {
        index < self.snapshot_index || self.term_at(index) == Some(term)
    }
}

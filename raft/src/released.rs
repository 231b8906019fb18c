//! Released names that have been replaced. Each forwards to its replacement.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::error::{ReadError, Stopped};
use crate::raft::{CommittedState, LeadershipTransferError, Raft};
use crate::replicated::Replicated;
use crate::replicated::state_machine::StateMachine;
use crate::rules::Rules;
use crate::types::{EntryId, Index, PeerId, Term};

// Re-exports, because `use Trouble::*` does not work through a type alias.
#[doc(no_inline)]
pub use crate::raft::{CommittedState as Holdings, LeadershipTransferError as HandOverError};
#[doc(no_inline)]
pub use crate::rules::HealthIssue as Trouble;

/// A peer's state at the time when it forwarded a read to the leader. The type exists only for
/// compatibility with earlier releases, and its value is ignored: a leader always confirms its
/// leadership with a majority before it serves a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vouch {
    /// The peer.
    pub peer: PeerId,
    /// Its current term.
    pub term: Term,
    /// The last index that the peer had applied.
    pub applied: Index,
}

/// Which peer serves a forwarded read. It is always the peer that was asked.
#[derive(Debug)]
pub enum ReadBy<'a, M> {
    /// This peer, from its state.
    Us(&'a M),
    /// Never returned.
    Voucher,
}

#[doc(hidden)]
impl Raft {
    /// The former name of [`transfer_leadership`](Self::transfer_leadership).
    pub fn hand_over(&self, timeout: Duration) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_leadership(timeout)
    }

    /// The former name of [`transfer_leadership_to`](Self::transfer_leadership_to).
    pub fn hand_over_to(
        &self,
        successor: PeerId,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_leadership_to(successor, timeout)
    }

    /// The former name of [`committed_state`](Self::committed_state).
    pub fn holdings(&self, at_least: Index) -> Result<Option<CommittedState>, Stopped> {
        self.committed_state(at_least)
    }
}

#[doc(hidden)]
impl<M: StateMachine> Replicated<M> {
    /// The former name of [`transfer_leadership`](Self::transfer_leadership).
    pub fn hand_over(&self, timeout: Duration) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_leadership(timeout)
    }

    /// The former name of [`transfer_leadership_to`](Self::transfer_leadership_to).
    pub fn hand_over_to(
        &self,
        successor: PeerId,
        timeout: Duration,
    ) -> Result<PeerId, LeadershipTransferError> {
        self.transfer_leadership_to(successor, timeout)
    }

    /// Returns this peer's id, term and applied index, and the leader if one is known.
    #[deprecated(note = "use `leader`")]
    pub fn vouch(&self) -> (Vouch, Option<PeerId>) {
        let (term, leader) = self.leader();
        let applied = self.status().last_applied;
        let peer = self.raft().shared().look(|rules, _| rules.me());
        (Vouch { peer, term, applied }, leader)
    }

    /// The same as [`read_with`](Self::read_with).
    #[deprecated(note = "use `read_with`")]
    pub fn read_vouched_with(
        &self,
        _vouch: Vouch,
        done: impl FnOnce(Result<ReadBy<'_, M>, ReadError>) + Send + 'static,
    ) {
        self.read_with(move |state| done(state.map(ReadBy::Us)));
    }

    /// The same as [`ask_read_index`](Self::ask_read_index).
    #[deprecated(note = "use `ask_read_index`")]
    pub fn read_index_with(
        &self,
        _vouch: Vouch,
        done: impl FnOnce(Result<EntryId, ReadError>) + Send + 'static,
    ) {
        self.ask_read_index(done);
    }

    /// Runs `f` on this peer's state, on the applier thread. The read is not linearizable: other
    /// peers may have applied more. `here` is never called.
    #[deprecated(note = "use `read_with`, or `ask_read_index` and `read_from_until`")]
    pub fn look_with<R>(
        &self,
        here: impl FnOnce(&M) -> Option<R>,
        f: impl FnOnce(&M) -> R + Send + 'static,
        done: impl FnOnce(Result<R, ReadError>) + Send + 'static,
    ) {
        drop(here);
        let begin = |rules: &mut Rules, now| {
            let committed = rules.log().id_at(rules.commit_index()).unwrap_or_default();
            Some(rules.begin_read_at(committed, now))
        };
        self.begin_read(begin, Box::new(move |state| done(state.map(f))));
    }
}

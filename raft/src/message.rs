//! The RPCs between peers, in their wire format: those of Figures 2 and 13, and this crate's
//! extensions.
//!
//! The encoding is not self-describing, and peers of different releases must understand each other.
//! Fields must therefore not be added, removed or reordered.

use std::sync::Arc;

use oarlock_rpc_core::Method;
use oarlock_rpc_core::codec::{CodecError, Wire};
use serde::{Deserialize, Serialize};

use crate::configuration::Configuration;
use crate::types::{Entry, EntryId, EntryKind, Index, PeerId, SnapshotMeta, Term};

/// `RequestVote`, for votes and pre-votes.
pub(crate) const REQUEST_VOTE: Method = Method::urgent("Raft.RequestVote");
/// `AppendEntries`.
pub(crate) const APPEND_ENTRIES: Method = Method::urgent("Raft.AppendEntries");
/// `TimeoutNow` (dissertation 3.10).
pub(crate) const TIMEOUT_NOW: Method = Method::urgent("Raft.TimeoutNow");
/// `InstallSnapshot`. It uses the bulk connection, so that no heartbeat waits behind a chunk.
pub(crate) const INSTALL_SNAPSHOT: Method = Method::bulk("Raft.InstallSnapshot");

/// Asks a voter for its applied index. It has no arguments.
pub(crate) const APPLIED: Method = Method::urgent("Raft.Applied");

/// Asks a member for its progress or result in a comparison of states.
pub(crate) const DIGEST: Method = Method::urgent("Raft.Digest");
/// Tells a member the result of a comparison.
pub(crate) const COMPARISON: Method = Method::urgent("Raft.Comparison");

/// The largest command that fits a message with room for the fields around it.
pub(crate) const COMMAND_BYTES_MAX: usize = 48 << 20;

/// The arguments of `RequestVote` (Figure 2; PreVote is section 9.6 of the dissertation).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct RequestVoteArgs {
    /// Whether this is a pre-vote, which only asks whether the receiver would vote in `term`, and
    /// changes nothing at the receiver.
    pub pre_vote: bool,
    /// Whether the current leader asked the candidate to campaign, in a leadership transfer. A
    /// voter normally refuses candidates while it hears from a leader, but it considers this
    /// request (dissertation 4.2.3).
    pub is_transfer: bool,
    /// The candidate's term; in a pre-vote, the term in which it would campaign.
    pub term: Term,
    /// The candidate.
    pub candidate_id: PeerId,
    /// The candidate's last entry.
    pub last_log: EntryId,
}

/// The answer to `RequestVote`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct RequestVoteReply {
    /// The receiver's `current_term`.
    pub term: Term,
    /// Whether the candidate has (or would have) the vote.
    pub vote_granted: bool,
    /// Whether the candidate's removal from the cluster is committed.
    pub candidate_retired: bool,
}

/// The arguments of `AppendEntries` (Figure 2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendEntriesArgs {
    pub term: Term,
    pub leader_id: PeerId,
    /// The entry right before the new ones (`prev_log_index` and `prev_log_term`).
    pub prev_log: EntryId,
    /// The leader's `commit_index`.
    pub leader_commit: Index,
    /// The new entries; empty for a heartbeat.
    pub entries: Vec<Entry>,
}

impl AppendEntriesArgs {
    /// Whether the entries follow `prev_log` without a gap, have terms that neither decrease nor
    /// exceed the sender's, and are of kinds that this build knows.
    ///
    /// Checked once, when a message arrives. The rules rely on it.
    pub(crate) fn is_well_formed(&self) -> bool {
        let before = std::iter::once(self.prev_log).chain(self.entries.iter().map(|e| e.id));
        let is_run = before.zip(&self.entries).all(|(before, entry)| {
            before.index.checked_add(1) == Some(entry.id.index) && before.term <= entry.id.term
        });
        let last = self.entries.last().map_or(self.prev_log, |entry| entry.id);
        is_run && last.term <= self.term && self.entries.iter().all(is_known)
    }
}

/// Whether this build knows the entry's kind and, for a configuration, can decode it.
fn is_known(entry: &Entry) -> bool {
    match EntryKind::from_tag(entry.tag) {
        Some(EntryKind::Command | EntryKind::NoOp) => true,
        Some(EntryKind::Configuration) => Configuration::decode(&entry.data).is_ok(),
        None => false,
    }
}

/// The answer to `AppendEntries`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct AppendEntriesReply {
    /// The receiver's `current_term`.
    pub term: Term,
    pub outcome: AppendOutcome,
    /// Whether the receiver's disk has room for further entries.
    pub has_room: bool,
}

/// Whether the receiver accepted the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum AppendOutcome {
    /// The receiver is in a later term than the sender.
    StaleTerm,
    /// The receiver's log matches the leader's up to this index, durably.
    Matched { index: Index },
    /// `prev_log` is not in the receiver's log (section 5.3, the optimisation at its end).
    Conflict {
        /// The term of the receiver's entry at that index, if it has one.
        term: Option<Term>,
        /// The index of the receiver's first entry with that term. If `term` is `None`, this is the
        /// index after the receiver's last entry.
        first_index: Index,
    },
}

impl AppendOutcome {
    /// The outcome for a receiver that has `prev_log`, but refuses entries for now because too many
    /// of its entries are unapplied.
    ///
    /// The outcome is encoded as a `Conflict` whose `first_index` is the index after `prev_log`. A
    /// real conflict never has that index, so the leader can tell the two apart.
    pub(crate) fn backlogged(prev_log: EntryId) -> Self {
        Self::Conflict { term: None, first_index: prev_log.index.saturating_add(1) }
    }
}

/// The arguments of `TimeoutNow`, by which a leader tells the receiver to campaign at once
/// (dissertation 3.10).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TimeoutNowArgs {
    pub term: Term,
    pub leader_id: PeerId,
}

/// The answer to `TimeoutNow`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct TimeoutNowReply {
    /// The receiver's `current_term`.
    pub term: Term,
}

/// The answer to `Applied`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppliedReply {
    /// The receiver's `last_applied`.
    pub applied_index: Index,
}

/// The arguments of `InstallSnapshot` (Figure 13): one chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct InstallSnapshotArgs {
    pub term: Term,
    pub leader_id: PeerId,
    /// `last_included_index` and `last_included_term`.
    pub last_included: EntryId,
    /// The configuration at that entry.
    #[serde(with = "serde_bytes")]
    pub configuration: Vec<u8>,
    /// The chunk's offset in the snapshot, in bytes.
    pub offset: u64,
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    /// Whether this is the last chunk.
    pub done: bool,
}

impl InstallSnapshotArgs {
    /// Whether the configuration can be decoded.
    ///
    /// Checked once, when a message arrives. The rules rely on it.
    pub(crate) fn is_well_formed(&self) -> bool {
        self.configuration().is_ok()
    }

    /// Decodes the configuration in force at `last_included`.
    pub(crate) fn configuration(&self) -> Result<Configuration, CodecError> {
        Configuration::decode(&self.configuration)
    }

    /// The snapshot's metadata.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        let configuration: Arc<[u8]> = self.configuration.as_slice().into();
        SnapshotMeta { last_included: self.last_included, configuration }
    }
}

/// The answer to `InstallSnapshot`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct InstallSnapshotReply {
    /// The receiver's `current_term`.
    pub term: Term,
    /// The offset of the chunk that the receiver wants next; `None` once it has everything up to
    /// `last_included` on disk.
    pub wants: Option<u64>,
}

impl Wire for RequestVoteArgs {}
impl Wire for RequestVoteReply {}
impl Wire for AppendEntriesArgs {
    const MAX_BYTES: usize = oarlock_rpc_core::codec::MAX_BYTES;

    fn len_hint(&self) -> usize {
        /// An upper estimate for the fixed fields of one entry, and for those of the message.
        const OVERHEAD_BYTES: usize = 64;
        self.entries.iter().map(|entry| OVERHEAD_BYTES + entry.data.len()).sum::<usize>()
            + OVERHEAD_BYTES
    }
}

impl Wire for AppendEntriesReply {}
impl Wire for TimeoutNowArgs {}
impl Wire for TimeoutNowReply {}
impl Wire for AppliedReply {}
impl Wire for InstallSnapshotArgs {
    const MAX_BYTES: usize = oarlock_rpc_core::codec::MAX_BYTES;
}

impl Wire for InstallSnapshotReply {}

#[cfg(test)]
mod tests;

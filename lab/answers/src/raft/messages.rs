//! The three calls between peers, with the fields of Figures 2 and 13.

use oarlock_lab::{Index, Rpc, Term};
use serde::{Deserialize, Serialize};

use super::log::Entry;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RequestVote {
    pub(super) term: Term,
    pub(super) candidate: usize,
    pub(super) last_log_index: Index,
    pub(super) last_log_term: Term,
}

#[derive(Serialize, Deserialize)]
pub(super) struct RequestVoteReply {
    pub(super) term: Term,
    pub(super) granted: bool,
}

impl Rpc for RequestVote {
    const NAME: &'static str = "RequestVote";
    type Reply = RequestVoteReply;
}

#[derive(Serialize, Deserialize)]
pub(super) struct AppendEntries {
    pub(super) term: Term,
    pub(super) prev_log_index: Index,
    pub(super) prev_log_term: Term,
    pub(super) entries: Vec<Entry>,
    pub(super) leader_commit: Index,
}

#[derive(Serialize, Deserialize)]
pub(super) struct AppendEntriesReply {
    pub(super) term: Term,
    pub(super) success: bool,
    /// After a conflict: the first index that the leader should send next.
    pub(super) try_from: Index,
}

impl Rpc for AppendEntries {
    const NAME: &'static str = "AppendEntries";
    type Reply = AppendEntriesReply;
}

#[derive(Serialize, Deserialize)]
pub(super) struct InstallSnapshot {
    pub(super) term: Term,
    pub(super) last_included_index: Index,
    pub(super) last_included_term: Term,
    pub(super) data: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct InstallSnapshotReply {
    pub(super) term: Term,
}

impl Rpc for InstallSnapshot {
    const NAME: &'static str = "InstallSnapshot";
    type Reply = InstallSnapshotReply;
}

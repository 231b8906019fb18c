//! The messages between `oarlock backup` and the node that it copies.

use std::time::Duration;

use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::GroupId;
use oarlock_storage::{Entry, EntryId, Payload};
use serde::{Deserialize, Serialize};

/// Begins a backup. The node pins its committed state, which means that it keeps the current snapshot and log from
/// being deleted. It releases the state when the backup ends or stops sending requests.
pub const BEGIN: Method = Method::urgent("Node.Backup");

/// Begins the backup of one group, on a node that has several.
pub const BEGIN_GROUP: Method = Method::urgent("Node.BackupGroup");

/// Like [`BEGIN_GROUP`], for a backup that pins all groups at once.
pub const BEGIN_PART: Method = Method::urgent("Node.BackupPart");

/// Holds or releases the commits of one group.
pub const COMMITS: Method = Method::urgent("Node.BackupCommits");

/// A leader releases a hold automatically after this time.
pub(super) const HOLD_MAX: Duration = Duration::from_millis(500);

/// Fetches one piece of a backup. The same piece may be fetched again.
pub const PIECE: Method = Method::bulk("Node.BackupPiece");

/// Asks the node to forward a call to another node, and to return that node's reply. It is used to copy a group of
/// which the first node has no replica.
pub const RELAY: Method = Method::bulk("Node.BackupRelay");

/// A call for the node `donor`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RelayRequest {
    pub donor: u64,
    pub call: DonorCall,
}

/// The calls that can be relayed.
#[derive(Debug, Serialize, Deserialize)]
pub enum DonorCall {
    Begin(BeginGroup),
    Piece(PieceRequest),
    Part(BeginPart),
    Commits(CommitsCall),
}

impl DonorCall {
    /// The method and the arguments by which the donor is called.
    pub(super) fn encode(&self) -> (Method, Vec<u8>) {
        match self {
            Self::Begin(begin) => (BEGIN_GROUP, encode(begin)),
            Self::Piece(request) => (PIECE, encode(request)),
            Self::Part(begin) => (BEGIN_PART, encode(begin)),
            Self::Commits(call) => (COMMITS, encode(call)),
        }
    }

    /// Like [`encode`](Self::encode), but if `donor` names another node, wraps the call in a `RelayRequest`. The node
    /// that is called directly then forwards it to the donor.
    pub(super) fn encode_for(self, donor: Option<u64>) -> (Method, Vec<u8>) {
        match donor {
            Some(donor) => (RELAY, encode(&RelayRequest { donor, call: self })),
            None => self.encode(),
        }
    }
}

pub(super) fn encode(question: &impl Wire) -> Vec<u8> {
    codec::encode(question).expect("a few numbers fit")
}

/// A state that a node has pinned for a backup.
///
/// For a backup that pins several groups at once, `number` may also be the id of the whole backup. The value then
/// stands for all states that the node has pinned for that backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Pin {
    /// The node that holds the pin. `None` if it is the node that is called directly.
    pub(super) donor: Option<u64>,
    pub(super) number: u64,
}

impl Pin {
    /// The call for the piece at `position`.
    pub(super) fn call_for(self, position: Position) -> (Method, Vec<u8>) {
        DonorCall::Piece(PieceRequest { number: self.number, position }).encode_for(self.donor)
    }
}

/// The backup must contain all entries up to the index `at_least`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Begin {
    pub at_least: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BeginGroup {
    pub group: GroupId,
    pub at_least: u64,
}

/// Asks a node to pin `group` for the backup with the id `backup`, in addition to the groups that it has already pinned
/// for that backup. An earlier pin of the same group is replaced.
#[derive(Debug, Serialize, Deserialize)]
pub struct BeginPart {
    /// The random id that the maker has chosen.
    pub backup: u64,
    pub group: GroupId,
    pub at_least: u64,
}

/// A call for the leader of `group`. Another replica forwards it, once.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CommitsCall {
    pub group: GroupId,
    pub step: CommitsStep,
    pub is_forwarded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitsStep {
    /// Freeze the commit index for at most [`HOLD_MAX`]. All entries up to the index in the reply are committed.
    Hold,
    /// End the hold, if there is one. No entry beyond the index in the reply was committed when the
    /// call was made.
    Release,
}

/// The reply to a [`CommitsCall`]. Without a leader there is no reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CommitIndex(pub u64);

/// The reply to [`Begin`], [`BeginGroup`] and [`BeginPart`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum BeginReply {
    /// The backup has begun, and its pieces can be fetched.
    Ready(Contents),
    /// The node has not committed the required index yet.
    Behind,
    /// Another backup of this node is running.
    Busy,
    /// The node has several groups, and each must be backed up by itself.
    SeveralGroups,
}

/// Describes the state that a node has pinned for a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// Identifies the backup in requests for its pieces.
    pub number: u64,
    pub cluster_id: u64,
    pub current_term: u64,
    pub snapshot: Option<SnapshotHead>,
    /// The index of the last entry, which is in the log or covered by the snapshot.
    pub last_index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub last_included: EntryId,
    pub configuration: Payload,
    pub bytes: u64,
}

/// A request for one piece of the backup `number`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct PieceRequest {
    pub number: u64,
    pub position: Position,
}

/// Where a piece begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// At this byte of the snapshot.
    Snapshot(u64),
    /// At the entry with this index.
    Log(u64),
    /// No piece: the backup is complete, and the node may release its state.
    End,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// Bytes of the snapshot. Empty only at the snapshot's end.
    Content(Payload),
    /// Entries of the log. Empty only at the log's end.
    Entries(Vec<Entry>),
    /// The reason why the node cannot send the piece.
    Refused(String),
}

impl Wire for RelayRequest {}
impl Wire for Begin {}
impl Wire for BeginGroup {}
impl Wire for BeginPart {}
impl Wire for CommitsCall {}
impl Wire for CommitIndex {}
impl Wire for BeginReply {}
impl Wire for PieceRequest {}
impl Wire for Piece {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

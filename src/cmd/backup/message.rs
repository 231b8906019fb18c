//! What `oarlock backup` asks of a node, and what it is answered.

use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, Wire};
use oarlock_shards::GroupId;
use oarlock_storage::{Entry, EntryId, Payload};
use serde::{Deserialize, Serialize};

/// Begins a backup: the node notes what it has, and keeps it until it was not asked for a while.
pub(crate) const BEGIN: Method = Method::urgent("Node.Backup");

/// The same for one of several groups.
pub(crate) const BEGIN_GROUP: Method = Method::urgent("Node.BackupGroup");

/// Gives a piece of it. The same piece may be asked for again.
pub(crate) const PIECE: Method = Method::bulk("Node.BackupPiece");

/// The node is to have committed everything up to this index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Begin {
    pub(crate) at_least: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BeginGroup {
    pub(crate) group: GroupId,
    pub(crate) at_least: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Begun {
    /// This is there to be asked for.
    Ready(Contents),
    /// The node has not come as far yet.
    Behind,
    /// Another backup is under way there.
    Busy,
    /// The first group does not have all keys: ask for each group.
    SeveralGroups,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contents {
    /// Which backup of this node it is.
    pub(crate) number: u64,
    pub(crate) cluster_id: u64,
    pub(crate) current_term: u64,
    pub(crate) snapshot: Option<SnapshotHead>,
    /// The last entry, of the log or the snapshot.
    pub(crate) last_index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    pub(crate) last_included: EntryId,
    pub(crate) configuration: Payload,
    pub(crate) bytes: u64,
}

/// Which piece of which backup.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PieceOf {
    pub(crate) number: u64,
    pub(crate) place: Place,
}

/// Where a piece begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    /// At this byte of the snapshot.
    Snapshot(u64),
    /// At the entry with this index.
    Log(u64),
    /// Nowhere: that was all.
    End,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Piece {
    /// Of the snapshot; never nothing, as long as there is more.
    Content(Payload),
    /// Of the log; the same.
    Entries(Vec<Entry>),
    /// There is none, and why.
    Refused(String),
}

impl Wire for Begin {}
impl Wire for BeginGroup {}
impl Wire for Begun {}
impl Wire for PieceOf {}
impl Wire for Piece {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

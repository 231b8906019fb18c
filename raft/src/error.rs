//! The crate's errors. [`SubmitError`] also tells a caller whether a command may have taken effect,
//! and whether a retry is useful.

use std::any::Any;

use oarlock_rpc_core::codec::CodecError;
use oarlock_storage::EntryId;

use crate::types::PeerId;

/// A peer could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The durable state holds a snapshot this build cannot read.
    #[error(
        "the snapshot's configuration cannot be read: {0}; start a build that supports its format"
    )]
    Snapshot(CodecError),
    /// The log holds an entry this build does not know.
    #[error("log entry {id} is of kind {tag}, unknown to this build; start a newer one")]
    UnknownEntry {
        /// Which entry.
        id: EntryId,
        /// The entry's tag.
        tag: u8,
    },
    /// The log holds a configuration this build cannot read.
    #[error("log entry {id} is a configuration that cannot be read: {source}; start a newer build")]
    Configuration {
        /// Which entry.
        id: EntryId,
        /// The decoding error.
        source: CodecError,
    },
    /// The state machine refused the snapshot, cannot decode the first command after it, or has a database that cannot
    /// be used with this log.
    #[error("the state machine cannot restore the data on disk at entry {last_included}: {source}")]
    Restore {
        /// The snapshot's last entry, or that command. If the database is at fault, the log's last entry.
        last_included: EntryId,
        /// The state machine's error.
        source: RestoreError,
    },
    /// A thread could not be started.
    #[error("cannot start a thread: {0}; free some resources and try again")]
    Thread(#[from] std::io::Error),
}

/// A state machine could not restore a snapshot. The text says why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);

impl From<CodecError> for RestoreError {
    fn from(error: CodecError) -> Self {
        Self(error.to_string())
    }
}

/// The peer has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this peer has stopped: {0}")]
pub struct Stopped(pub String);

impl Stopped {
    pub(crate) fn killed() -> Self {
        Self("it was told to".to_owned())
    }

    /// The reason for stopping when another peer contradicts this one: both lead the same term, or
    /// they hold different entries at a committed index.
    pub(crate) fn contradicted(what: &str) -> Self {
        Self(format!(
            "{what}. Nodes have lost what they had, or two clusters were started under one number: stop all, look at each \
             directory with `oarlock log verify`, and go on from the one that has most, with `oarlock log new-cluster`"
        ))
    }

    /// The reason for stopping when this peer's removal from the cluster is committed.
    pub fn removed() -> Self {
        Self("it was removed from its cluster; its directory is of no use any more".to_owned())
    }
}

/// Why a command has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This peer does not lead, or is about to stop leading; nothing was appended.
    #[error("the command was not taken: {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// The leader has reached its limit of unapplied entries; nothing was appended.
    #[error("too much is waiting to be applied; try again later")]
    Busy,
    /// The disks of a majority are full; nothing was appended.
    #[error("the disks of a majority have no room for further entries; free some space")]
    NoSpace,
    /// The command is larger than the options allow; nothing was appended.
    #[error("the command has {len} bytes, more than the {limit} allowed")]
    TooLarge {
        /// Its encoded size, in bytes.
        len: usize,
        /// The limit, in bytes.
        limit: usize,
    },
    /// The command cannot be encoded; nothing was appended.
    #[error("the command cannot be encoded: {0}")]
    Encode(CodecError),
    /// The command was appended, but another leader's entry replaced it. It never takes effect.
    #[error("leadership was lost before the command was committed; it has no effect")]
    Superseded,
    /// The command was appended, or forwarded to the leader, and may or may not take effect.
    #[error("the command{} may or may not take effect", at_entry(*.id))]
    Unknown {
        /// The command's entry; `None` if the command was forwarded and the leader did not reply.
        id: Option<EntryId>,
    },
    /// The peer stopped.
    #[error("{stopped}")]
    Stopped {
        /// Why the peer stopped.
        stopped: Stopped,
        /// The command's entry, if it was appended. In that case it may still take effect.
        id: Option<EntryId>,
    },
}

impl SubmitError {
    /// Whether the command may have taken effect, or may still do so.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::Stopped { id: Some(_), .. })
    }

    /// Whether the same command may succeed later, or at another peer.
    ///
    /// If the command also [may have taken effect](Self::may_have_taken_effect), a retry can apply
    /// it twice. `Node::execute` in the crate `oarlock-node` prevents that.
    pub fn is_retry_useful(&self) -> bool {
        !matches!(self, Self::TooLarge { .. } | Self::Encode(_))
    }
}

/// A read was not served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This peer does not lead, or leads no longer.
    #[error("this peer is not the leader; {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// No leader was confirmed in time, or this peer did not catch up in time.
    #[error(
        "not served in time: no leader is known that a majority of the members follows, or this peer has yet to catch up"
    )]
    TimedOut,
    /// The peer stopped.
    #[error("{0}")]
    Stopped(#[from] Stopped),
}

/// Why a snapshot of the state machine could not be saved.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The peer has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The storage could not write the snapshot; the log is unchanged.
    #[error("the snapshot could not be written: {0}")]
    Storage(#[from] oarlock_storage::StorageError),
    /// The state is damaged, so the peer stops. The next start reports how to recover.
    #[error("the state is damaged: {0}")]
    Damaged(String),
    /// The state machine could not serialise its state; the log is unchanged.
    #[error("the state machine could not write its state: {0}")]
    StateMachine(String),
}

impl SnapshotError {
    /// Converts a storage error that occurred while a snapshot was being finished.
    ///
    /// Finishing a snapshot verifies the data that was spilled, that is, moved from memory to temporary files. That
    /// data may be part of the state, so a checksum error is reported as a damaged state.
    pub(crate) fn from_finish_error(error: oarlock_storage::StorageError) -> Self {
        match error {
            oarlock_storage::StorageError::Damaged { .. } => Self::Damaged(error.to_string()),
            other => Self::Storage(other),
        }
    }
}

fn at_entry(id: Option<EntryId>) -> String {
    id.map_or_else(String::new, |id| format!(" at {id}"))
}

/// The part of an error message that names the leader, or says why there may be none.
pub(crate) fn leader_is(leader: Option<PeerId>) -> String {
    leader.map_or_else(
        || {
            "there is no leader now; a majority of the members must run and reach each other"
                .to_owned()
        },
        |peer| format!("peer {peer} leads"),
    )
}

/// Wraps a panic in the embedding program's code: its state machine, or a callback.
///
/// Such a panic stops the peer, and [`Stopped`] carries its message. Dropping the peer does not
/// raise the panic again, because the program may be able to go on without this peer. Any other
/// panic in a peer's thread is a bug in this crate, and is raised again on drop.
pub(crate) struct StateMachinePanic(pub(crate) Box<dyn Any + Send>);

/// The message that `panic` was raised with.
pub(crate) fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

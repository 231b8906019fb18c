//! What can go wrong, and the two questions every caller asks of it.

use std::any::Any;

use oarlock_rpc::codec::CodecError;
use oarlock_storage::EntryId;

use crate::types::PeerId;

/// A peer could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The durable state holds a snapshot this build cannot read.
    #[error("the snapshot's configuration cannot be read: {0}; start a build that knows it")]
    Snapshot(CodecError),
    /// The log holds an entry this build does not know.
    #[error("log entry {id} is of kind {tag}, unknown to this build; start a newer one")]
    UnknownEntry {
        /// Which entry.
        id: EntryId,
        /// The kind it claims.
        tag: u8,
    },
    /// The log holds a configuration this build cannot read.
    #[error("log entry {id} is a configuration that cannot be read: {source}; start a newer build")]
    Configuration {
        /// Which entry.
        id: EntryId,
        /// What is wrong with it.
        source: CodecError,
    },
    /// The state machine refused the snapshot, or cannot read the first command behind it.
    #[error("the state machine cannot take over what the disk holds at {last_included}: {source}")]
    Restore {
        /// The snapshot's last entry, or that command.
        last_included: EntryId,
        /// What the state machine said.
        source: RestoreError,
    },
    /// A thread could not be started.
    #[error("cannot start a thread: {0}; free some resources and try again")]
    Thread(#[from] std::io::Error),
}

/// A state machine could not take over a snapshot's content; says why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(pub String);

impl From<CodecError> for RestoreError {
    fn from(error: CodecError) -> Self {
        Self(error.to_string())
    }
}

/// The peer does not run any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this peer has stopped: {0}")]
pub struct Stopped(pub String);

impl Stopped {
    pub(crate) fn killed() -> Self {
        Self("it was told to".to_owned())
    }

    /// Of a peer that another one contradicts: both believe that they lead a term, or have different entries where one was
    /// committed.
    pub(crate) fn contradicted(what: &str) -> Self {
        Self(format!(
            "{what}. Nodes have lost what they had, or two clusters were started under one number: stop all, look at each \
             directory with `oarlock log verify`, and go on from the one that has most, with `oarlock log new-cluster`"
        ))
    }

    /// Of a peer that was removed from its cluster, and knows that this is committed.
    pub fn removed() -> Self {
        Self("it was removed from its cluster; its directory is of no use any more".to_owned())
    }
}

/// A command was not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This peer does not lead, or is giving way to another; nothing was appended.
    #[error("the command was not taken: {}", leader_is(*.leader))]
    NotLeader {
        /// The leader, as far as this peer knows.
        leader: Option<PeerId>,
    },
    /// The leader holds as much as it may that is not applied yet; nothing was appended.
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
    /// The command was appended, and another leader's entry took its place: it never takes effect.
    #[error("leadership was lost before the command was committed; it has no effect")]
    Superseded,
    /// The command was appended, or passed on to the leader, and its fate is not known: it may or may not take effect.
    #[error("the command{} may or may not take effect", place(*.id))]
    Unknown {
        /// Where it was appended; `None` if the leader that it was passed on to did not say.
        id: Option<EntryId>,
    },
    /// The peer stopped.
    #[error("{stopped}")]
    Stopped {
        /// Why.
        stopped: Stopped,
        /// Where the command had been appended, if it had: then it may take effect.
        id: Option<EntryId>,
    },
}

impl SubmitError {
    /// Whether the command may have taken effect, or may still do so.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::Stopped { id: Some(_), .. })
    }

    /// Whether the same command may succeed later, or at another peer, without being changed. If it also
    /// [may have taken effect](Self::may_have_taken_effect), it may then do so twice: give commands numbers of your own, and have the state
    /// machine remember them, as `Once` of the crate `oarlock` does.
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
    /// No leader was found and confirmed in time, or a peer that lags behind did not catch up.
    #[error(
        "not served in time: no leader is known that a majority of the members follows, or this peer has yet to catch up"
    )]
    TimedOut,
    /// The peer stopped.
    #[error("{0}")]
    Stopped(#[from] Stopped),
}

/// A snapshot of the service's could not be made current.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The peer does not run any more.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// It could not be written; the log is as it was.
    #[error("the snapshot could not be written: {0}")]
    Storage(#[from] oarlock_storage::StorageError),
    /// The state is not what it was, so the peer stops: the next start tells what can be done.
    #[error("the state is damaged: {0}")]
    Damaged(String),
    /// The state machine could not write its state down; the log is as it was.
    #[error("the state machine could not write its state: {0}")]
    StateMachine(String),
}

fn place(id: Option<EntryId>) -> String {
    id.map_or_else(String::new, |id| format!(" at {id}"))
}

/// Which member leads, or what it takes that one does.
pub(crate) fn leader_is(leader: Option<PeerId>) -> String {
    leader.map_or_else(
        || {
            "there is no leader now; a majority of the members must run and reach each other"
                .to_owned()
        },
        |peer| format!("peer {peer} leads"),
    )
}

/// What a thread ends with after a panic in the embedder's code: its state machine, or a callback. Such a panic stops the
/// peer, and [`Stopped`] says what it said. It is not raised again where the peer is dropped, since that would end a program
/// that may go on without it. A panic in the peer's own threads is a mistake in this crate, and is raised again there.
pub(crate) struct StateMachinePanic(pub(crate) Box<dyn Any + Send>);

/// The message that `panic` was raised with.
pub(crate) fn text_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}

//! The events at a peer, in a form that can be the key of a cache.

/// The number of a peer, from 1.
pub(crate) type Node = u8;

/// The number of a distinct message.
pub(crate) type MessageId = u32;

/// An `Input` of `oarlock_raft::simulation::model`, which documents the variants. Messages and
/// membership changes are given by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    Timeout,
    BootstrapTimeout,
    TransferTimeout,
    RequestVote(Node),
    Replicate(Node),
    /// Like `Replicate`, with at most one entry, as if the entries were large.
    ReplicateOne(Node),
    Heartbeat(Node),
    Receive(MessageId),
    ReceiveUntracked(MessageId),
    CallFailed(MessageId),
    CallerRestarted(Node),
    FinishWrite,
    Apply,
    Submit,
    Snapshot {
        retains_entries: bool,
    },
    Change(u8),
    Transfer(Node),
    Read(u8),
    ShortRead(u8),
    ReadAt {
        index: u8,
        term: u8,
    },
    Crash {
        written_steps: u8,
    },
    /// The peer restarts with an empty disk, which has a new storage id.
    LoseDisk,
    /// The peer restarts with a copy of its disk from the beginning of the search.
    RollBackDisk,
}

impl Event {
    pub(crate) fn replaces_disk(self) -> bool {
        matches!(self, Self::LoseDisk | Self::RollBackDisk)
    }

    pub(crate) fn restarts(self) -> bool {
        self.replaces_disk() || matches!(self, Self::Crash { .. })
    }
}

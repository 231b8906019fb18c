//! A state of the whole cluster.

use crate::event::{MessageId, Node};

pub(crate) const PEERS_MAX: usize = 4;
pub(crate) const DELAYED_MAX: usize = 2;

/// The number of a distinct state of a peer.
pub(crate) type PeerStateId = u32;

/// The number of a distinct `History`.
pub(crate) type HistoryId = u32;

/// A state of the cluster. The search compares these exactly, not by their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) peers: [PeerStateId; PEERS_MAX],
    /// The messages that the network holds back, in descending order.
    pub(crate) delayed: [Delayed; DELAYED_MAX],
    pub(crate) history: HistoryId,
    pub(crate) crashes: u8,
    pub(crate) reads: u8,
    /// The peer whose disk was lost or rolled back, or 0.
    pub(crate) damaged: Node,
}

impl State {
    pub(crate) fn peer(&self, node: Node) -> PeerStateId {
        self.peers[usize::from(node) - 1]
    }

    pub(crate) fn set_peer(&mut self, node: Node, id: PeerStateId) {
        self.peers[usize::from(node) - 1] = id;
    }
}

/// A slot for a delayed message. The default is an empty slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Delayed(u32);

impl Delayed {
    const ORPHANED: u32 = 1 << 31;

    pub(crate) fn new(message: MessageId) -> Self {
        Self(message + 1)
    }

    pub(crate) fn message(self) -> Option<MessageId> {
        (self.0 & !Self::ORPHANED).checked_sub(1)
    }

    /// Marks a request whose sender has restarted. It can still arrive, but its reply cannot.
    pub(crate) fn orphaned(self) -> Self {
        Self(self.0 | Self::ORPHANED)
    }

    pub(crate) fn is_orphaned(self) -> bool {
        self.0 & Self::ORPHANED != 0
    }
}

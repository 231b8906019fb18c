//! What every message between peers says beside its contents: which directory its sender has, which cluster that is
//! of, and what the sender remembers of the receiver. [`crate::rules`] (`storage_identity.rs`) makes use of it.
//!
//! It is the last [`PeerHeader::BYTES`] bytes of each request and each answer, always as many.

use oarlock_rpc::codec::{self, Wire};
use oarlock_storage::StorageId;
use serde::{Deserialize, Serialize};

use crate::configuration::{Bootstrap, Configuration};
use crate::types::{Index, PeerId, Term};

/// What a message says of its sender, and of its receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerHeader {
    /// The sender's directory.
    pub(crate) storage_id: StorageId,
    /// How the sender's cluster was founded, as its log says.
    pub(crate) bootstrap: Bootstrap,
    /// The voters of that cluster, for people to see which one it is.
    pub(crate) voters: VoterSet,
    /// What the receiver has told the sender that it has.
    pub(crate) receiver: LastAcknowledged,
    /// Whether the sender met the receiver's directory before its own first term.
    pub(crate) met_early: bool,
    /// The last entry on the sender's disk. A leader acknowledges nothing, so its followers remember this.
    pub(crate) durable_index: Index,
}

/// What a peer is known to have had on disk, since it said so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastAcknowledged {
    /// In which directory.
    pub(crate) storage_id: StorageId,
    /// The latest term that it spoke of.
    pub(crate) term: Term,
    /// The last entry that it acknowledged in that term, or had on disk as its leader.
    pub(crate) index: Index,
    /// Whether it voted in that term: for the peer that remembers this, or as its leader for itself.
    pub(crate) has_voted: bool,
}

/// Some voters: a bit for each id below 64. Others are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoterSet(u64);

impl VoterSet {
    pub(crate) fn of(configuration: &Configuration) -> Self {
        let bits =
            configuration.voters().iter().filter_map(|id| 1_u64.checked_shl(id.0.try_into().ok()?));
        Self(bits.fold(0, |set, bit| set | bit))
    }

    pub(crate) fn ids(self) -> Vec<PeerId> {
        (0..u64::from(u64::BITS)).filter(|id| self.0 >> id & 1 == 1).map(PeerId).collect()
    }
}

impl LastAcknowledged {
    /// Adds what the peer said now. Messages may come in any order.
    pub(crate) fn add(&mut self, said: Self) {
        if (said.storage_id, said.term) == (self.storage_id, self.term) {
            self.index = self.index.max(said.index);
            self.has_voted |= said.has_voted;
        } else if said.storage_id != self.storage_id || said.term > self.term {
            *self = said;
        }
    }
}

impl Wire for PeerHeader {}

impl PeerHeader {
    /// How long it is, encoded.
    pub(crate) const BYTES: usize = 60;

    /// Puts the card behind a message.
    pub(crate) fn append_to(&self, message: &mut Vec<u8>) {
        let begin = message.len();
        codec::encode_behind(self, message).expect("a few numbers are far below the limit");
        debug_assert_eq!(message.len() - begin, Self::BYTES, "a card has a fixed length");
    }

    /// The message, and the card behind it; `None` if there is none, as in messages of other builds.
    pub(crate) fn split(message: &[u8]) -> Option<(&[u8], Self)> {
        let (message, header) =
            message.split_at_checked(message.len().checked_sub(Self::BYTES)?)?;
        Some((message, codec::decode(header).ok()?))
    }
}

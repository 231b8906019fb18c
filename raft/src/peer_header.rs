//! The peer header, which accompanies every request and reply between peers.
//!
//! The header identifies the sender's cluster, and carries the sender's storage id, a random number
//! that identifies its data directory. It also echoes the term, vote and log index that the
//! receiver last acknowledged to the sender. `rules/storage_identity.rs` uses these fields to
//! detect data directories that were lost, or rolled back to an older copy.
//!
//! On the wire the header comes after the message, as its last [`PeerHeader::BYTES`] bytes.

use oarlock_rpc_core::codec::{self, Wire};
use oarlock_storage::StorageId;
use serde::{Deserialize, Serialize};

use crate::configuration::{Bootstrap, Configuration};
use crate::types::{Index, PeerId, Term};

/// Information about the sender and the receiver that accompanies a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PeerHeader {
    /// The sender's storage id.
    pub(crate) storage_id: StorageId,
    /// The bootstrap state of the sender's cluster, according to the sender's log.
    pub(crate) bootstrap: Bootstrap,
    /// The voters of the sender's cluster. Only shown to operators, to tell two clusters apart.
    pub(crate) voters: VoterSet,
    /// The state that the receiver last acknowledged to the sender.
    pub(crate) receiver: LastAcknowledged,
    /// Whether the sender saw the receiver's current storage id before the sender had left its
    /// initial term (term 0). The bootstrap uses this to rule out that the receiver's data
    /// directory has replaced a lost one (`rules/storage_identity.rs`).
    pub(crate) met_early: bool,
    /// The index of the last entry on the sender's disk. Followers record this index for their
    /// leader, because a leader does not acknowledge entries as a follower does. The record reveals
    /// it if the leader's data directory is later rolled back.
    pub(crate) durable_index: Index,
}

/// The latest state that a peer has acknowledged, and therefore must have on its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LastAcknowledged {
    /// The peer's storage id at that time.
    pub(crate) storage_id: StorageId,
    /// The peer's latest term.
    pub(crate) term: Term,
    /// The last entry that the peer acknowledged in that term; for a leader, the last on its disk.
    pub(crate) index: Index,
    /// Whether the peer is known to have voted in that term. Either it voted for the peer that
    /// keeps this record, or it was the leader and so voted for itself.
    pub(crate) has_voted: bool,
}

/// A set of voters, with one bit for each id below 64. Higher ids are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
    /// Merges a further acknowledgement into this record. Messages may arrive in any order.
    pub(crate) fn add(&mut self, acknowledged: Self) {
        if (acknowledged.storage_id, acknowledged.term) == (self.storage_id, self.term) {
            self.index = self.index.max(acknowledged.index);
            self.has_voted |= acknowledged.has_voted;
        } else if acknowledged.storage_id != self.storage_id || acknowledged.term > self.term {
            *self = acknowledged;
        }
    }
}

impl Wire for PeerHeader {}

impl PeerHeader {
    /// The length of an encoded header.
    pub(crate) const BYTES: usize = 60;

    /// Appends the header to an encoded message.
    pub(crate) fn append_to(&self, message: &mut Vec<u8>) {
        let begin = message.len();
        codec::encode_behind(self, message).expect("a few numbers are far below the limit");
        debug_assert_eq!(message.len() - begin, Self::BYTES, "a peer header has a fixed length");
    }

    /// Splits received bytes into message and header. Returns `None` if there is no valid header,
    /// as in the messages of other builds.
    pub(crate) fn split(message: &[u8]) -> Option<(&[u8], Self)> {
        let header_offset = message.len().checked_sub(Self::BYTES)?;
        let (message, header) = message.split_at_checked(header_offset)?;
        Some((message, codec::decode(header).ok()?))
    }
}

//! The basic types: terms, indexes, peer ids and kinds of entries.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use oarlock_storage::{Entry, EntryId, Snapshot, SnapshotFile, SnapshotMeta};

/// A term: the logical clock of section 5.1. A peer's term never decreases.
pub type Term = u64;

/// A position in the log; the first entry has index 1.
pub type Index = u64;

/// The id of a peer. An id is never reused for another peer.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct PeerId(pub u64);

/// A node may leave a Raft group and join it again, but a peer id is never reused. So the node gets
/// a new peer id each time, and a *generation* number distinguishes these ids. In generation 0, the
/// peer id equals the node id. In later generations, the peer id packs a fixed bit pattern, the
/// generation and the node id into its 64 bits.
#[doc(hidden)]
impl PeerId {
    const NODE_BITS: u32 = 32;
    const GENERATION_BITS: u32 = 14;
    const MARK_SHIFT: u32 = Self::NODE_BITS + Self::GENERATION_BITS;
    const MARK: u64 = 0x2_A5A5;

    /// The peer id of this node in `generation`; `None` if the node id or the generation is too
    /// large to encode.
    pub fn in_generation(self, generation: u16) -> Option<Self> {
        let node = self.node();
        let generation = u64::from(generation);
        if generation == 0 {
            return Some(node);
        }
        let fits = node.0 >> Self::NODE_BITS == 0 && generation >> Self::GENERATION_BITS == 0;
        fits.then_some(Self(
            Self::MARK << Self::MARK_SHIFT | generation << Self::NODE_BITS | node.0,
        ))
    }

    /// The node on which this peer runs.
    #[must_use]
    pub fn node(self) -> Self {
        if self.generation() == 0 { self } else { Self(self.0 % (1 << Self::NODE_BITS)) }
    }

    /// How many peers of its group the node has had before this one.
    pub fn generation(self) -> u16 {
        let generation = (self.0 >> Self::NODE_BITS) % (1 << Self::GENERATION_BITS);
        if self.0 >> Self::MARK_SHIFT == Self::MARK { generation as u16 } else { 0 }
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node().0.fmt(f)
    }
}

/// What a log entry is for: the meaning of [`Entry::tag`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A command of the state machine.
    Command,
    /// Written by a new leader, so that it has an entry of its own term to commit (section 8).
    NoOp,
    /// An encoded [`Configuration`](crate::Configuration). It is in force as soon as it is in the
    /// log, committed or not (section 6).
    Configuration,
}

impl EntryKind {
    /// The tag that stands for this kind in the log.
    pub const fn tag(self) -> u8 {
        self as u8
    }

    /// The kind a tag stands for; `None` for one this build does not know.
    pub const fn from_tag(tag: u8) -> Option<Self> {
        match tag {
            0 => Some(Self::Command),
            1 => Some(Self::NoOp),
            2 => Some(Self::Configuration),
            _ => None,
        }
    }
}

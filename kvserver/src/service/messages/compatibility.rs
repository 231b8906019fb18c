//! The encodings that exist only because earlier releases must be able to read our calls and log entries.
//!
//! In those releases, a request is a single list of operations, and a forwarded call is recognized by its [`Vouch`]
//! field. The types here give the current information proper names, and encode it in those older formats.

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::{Batch, Callers, Level};
use oarlock_raft::{PeerId, Vouch};
use serde::{Serialize, Serializer};

/// The mark of a call that a server has forwarded.
///
/// It is encoded as a [`Vouch`] with term 0. A leader of an earlier release treats a vouch with its own term as proof
/// that it still leads, and skips the leadership check for a read. No leader has term 0, so such a leader does the
/// check, and ignores the other fields of the vouch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forwarded {
    /// The feature level that the forwarding server assumed for the group. It is set only if the server has omitted
    /// request metadata that this level does not support.
    pub(super) assumed_level: Option<Level>,
}

impl From<Forwarded> for Vouch {
    fn from(Forwarded { assumed_level }: Forwarded) -> Self {
        let applied = assumed_level.map_or(0, |level| level.number().into());
        Self { peer: PeerId(0), term: 0, applied }
    }
}

impl From<Vouch> for Forwarded {
    fn from(vouch: Vouch) -> Self {
        // In a true vouch of an earlier release, `applied` is a log index.
        let has_level = vouch.term == 0 && vouch.applied > 0;
        let number = u32::try_from(vouch.applied).ok().filter(|_| has_level);
        Self { assumed_level: number.map(Level::new) }
    }
}

/// A reference to one item of request metadata. It is encoded exactly like the variant of `Op` with the same name. `Op`
/// itself is not used because it owns its content, so the metadata would have to be copied for every request.
pub(super) enum Metadata<'a> {
    Batch(&'a Batch),
    Callers(&'a Callers),
    Stamp(&'a Stamp),
}

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A variant is encoded as its position in `Op`, followed by its content. Logs hold these positions.
        const STAMP_VARIANT: u32 = 23;
        const BATCH_VARIANT: u32 = 26;
        const CALLERS_VARIANT: u32 = 30;

        match self {
            Self::Batch(batch) => (BATCH_VARIANT, batch).serialize(serializer),
            Self::Callers(callers) => (CALLERS_VARIANT, callers).serialize(serializer),
            Self::Stamp(stamp) => (STAMP_VARIANT, stamp).serialize(serializer),
        }
    }
}

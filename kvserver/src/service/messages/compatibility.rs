//! The encodings that exist only because earlier releases must be able to read our calls and log entries.
//!
//! Those releases know a request as one list of operations, and a forwarded call as one that has a [`Vouch`]. The types
//! here say what is meant, and translate it into those shapes.

use oarlock_keyspace::clock::Stamp;
use oarlock_keyspace::{Batch, Callers, Level};
use oarlock_raft::{PeerId, Vouch};
use serde::{Serialize, Serializer};

/// The mark of a call that a server has forwarded.
///
/// It travels as a [`Vouch`]. A leader of an earlier release trusts a vouch of its own term. No leader has term 0, so
/// with that term such a leader confirms its leadership before it serves a read, and ignores the other fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Forwarded {
    /// The feature level that the server assumed, if it has left metadata out of the request because of that.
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

/// Borrowed metadata of a request, which is encoded like the variant of `Op` with the same name. That variant owns its
/// content, so using it would copy the metadata for every request.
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

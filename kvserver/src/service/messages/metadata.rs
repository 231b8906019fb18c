//! Encodes the metadata of a request as operations of its list, without copying it.

use oarlock_keyspace::clock::Timestamp;
use oarlock_keyspace::{Batch, Callers};
use serde::{Serialize, Serializer};

/// A reference to one item of request metadata. It is encoded exactly like the variant of `Op` with the same name. `Op`
/// itself is not used because it owns its content, so the metadata would have to be copied for every request.
pub(super) enum Metadata<'a> {
    Batch(&'a Batch),
    Callers(&'a Callers),
    Timestamp(&'a Timestamp),
}

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // A variant is encoded as its position in `Op`, followed by its content. Logs hold these positions.
        const TIMESTAMP_VARIANT: u32 = 23;
        const BATCH_VARIANT: u32 = 26;
        const CALLERS_VARIANT: u32 = 30;

        match self {
            Self::Batch(batch) => (BATCH_VARIANT, batch).serialize(serializer),
            Self::Callers(callers) => (CALLERS_VARIANT, callers).serialize(serializer),
            Self::Timestamp(timestamp) => (TIMESTAMP_VARIANT, timestamp).serialize(serializer),
        }
    }
}

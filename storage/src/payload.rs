//! The bytes of an entry: a shared buffer, or a slice of a shared message or segment.

use std::fmt;
use std::ops::Deref;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{SnapshotBytes, StorageError};

/// An entry's bytes. Clones share them.
///
/// An entry that is submitted alone has its own buffer. Entries that arrived in one message, or
/// were submitted together, share a buffer. Entries recovered from disk point into their
/// memory-mapped segment, so that a long log need not fit in memory; reading them may wait for the
/// disk.
#[derive(Clone)]
pub struct Payload(Repr);

#[derive(Clone)]
enum Repr {
    Own(Arc<[u8]>),
    Part { whole: Arc<dyn SnapshotBytes>, at: u32, len: u32 },
}

// The bytes are immutable, so a panic cannot leave them half changed.
impl UnwindSafe for Payload {}
impl RefUnwindSafe for Payload {}

impl Payload {
    /// The `len` bytes of `whole` at offset `at`. If `whole` is too short, reading them panics.
    pub(crate) fn part(whole: Arc<dyn SnapshotBytes>, at: u32, len: u32) -> Self {
        Self(Repr::Part { whole, at, len })
    }

    /// Copies `whole` once, and returns payloads for its slices `parts`, which share that copy.
    ///
    /// For many small parts this is faster than one allocation each. The copy lives as long as any
    /// of the payloads.
    pub fn within_one_copy<'a>(
        whole: &'a [u8],
        parts: impl IntoIterator<Item = &'a [u8]>,
    ) -> impl Iterator<Item = Self> {
        let copy = Arc::new(whole.to_vec());
        parts.into_iter().map(move |part| Self::part_like(part, whole, &copy))
    }

    /// A payload for `part`, a slice of `whole`, that keeps `whole` alive instead of copying. A
    /// `part` outside `whole` is copied.
    pub fn within(whole: &Arc<Vec<u8>>, part: &[u8]) -> Self {
        Self::part_like(part, whole, whole)
    }

    /// Returns a payload that points into `kept`, at the same offset and with the same length as
    /// `part` has in `whole`. `kept` must contain the same bytes as `whole`. If `part` is not a
    /// slice of `whole`, it is copied.
    fn part_like(part: &[u8], whole: &[u8], kept: &Arc<Vec<u8>>) -> Self {
        let at = position_in(whole, part).and_then(|at| u32::try_from(at).ok());
        match (at, u32::try_from(part.len())) {
            (Some(at), Ok(len)) => Self::part(Arc::clone(kept) as Arc<dyn SnapshotBytes>, at, len),
            _ => part.into(),
        }
    }

    /// The length in bytes. Never waits for the disk.
    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Own(bytes) => bytes.len(),
            Repr::Part { len, .. } => *len as usize,
        }
    }

    /// Whether the bytes are memory-mapped from a snapshot file, or from a temporary file to which
    /// they were moved to save memory (*spilled*). The kernel can evict such bytes from memory.
    /// This is false for entries recovered from a log segment, even if that segment is mapped.
    pub fn is_mapped(&self) -> bool {
        matches!(&self.0, Repr::Part { whole, .. } if whole.is_mapped())
    }

    /// Verifies the checksums of the bytes if they were moved to a temporary file to save memory
    /// (*spilled*). Succeeds for all other payloads. Call it before sending the bytes to another
    /// node.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), StorageError> {
        match &self.0 {
            Repr::Own(_) => Ok(()),
            Repr::Part { whole, at, len } => {
                whole.check(*at as usize..*at as usize + *len as usize)
            }
        }
    }

    /// The offset of `part` within this payload, if it points into the payload's memory. Returns
    /// `None` for equal bytes that are stored elsewhere.
    pub fn position_of(&self, part: &[u8]) -> Option<usize> {
        position_in(self, part)
    }

    /// Whether the payload is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The offset of `part` within `whole`, if it points into the same memory.
pub(crate) fn position_in(whole: &[u8], part: &[u8]) -> Option<usize> {
    let at = part.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    let end = at.checked_add(part.len())?;
    (end <= whole.len()).then_some(at)
}

impl Deref for Payload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Own(bytes) => bytes,
            Repr::Part { whole, at, len } => &whole.bytes()[*at as usize..][..*len as usize],
        }
    }
}

impl From<Arc<[u8]>> for Payload {
    fn from(bytes: Arc<[u8]>) -> Self {
        Self(Repr::Own(bytes))
    }
}

impl From<Vec<u8>> for Payload {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Repr::Own(bytes.into()))
    }
}

impl From<&[u8]> for Payload {
    fn from(bytes: &[u8]) -> Self {
        Self(Repr::Own(bytes.into()))
    }
}

impl<const N: usize> From<[u8; N]> for Payload {
    fn from(bytes: [u8; N]) -> Self {
        Self(Repr::Own(bytes.into()))
    }
}

impl From<Payload> for Arc<[u8]> {
    /// Shares the payload's own buffer; copies a slice of a larger one.
    fn from(payload: Payload) -> Self {
        match payload.0 {
            Repr::Own(bytes) => bytes,
            Repr::Part { .. } => Arc::from(&*payload),
        }
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Payload {}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = Payload;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Payload, E> {
                Ok(bytes.into())
            }
            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Payload, E> {
                Ok(bytes.into())
            }
        }
        deserializer.deserialize_bytes(Visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_payload_reads_from_the_shared_buffer() {
        let whole: Arc<dyn SnapshotBytes> = Arc::new(b"one two three".to_vec());
        let two = Payload::part(whole, 4, 3);
        assert_eq!(two, Payload::from(b"two".as_slice()));
        assert_eq!((two.len(), two.is_empty()), (3, false));
        let shared = two.clone();
        drop(two);
        assert_eq!(&*Arc::<[u8]>::from(shared), b"two");
    }

    #[test]
    fn within_one_copy_shares_one_buffer_between_payloads() {
        let whole = b"one two three".to_vec();
        let parts = [&whole[4..7], b"four", &whole[13..], &whole[..3]];
        let copies: Vec<_> = Payload::within_one_copy(&whole, parts).collect();
        assert_eq!(copies, parts.map(Payload::from));
        let distance = |first: &Payload, second: &Payload| {
            second.as_ptr().addr().wrapping_sub(first.as_ptr().addr())
        };
        assert_eq!(distance(&copies[3], &copies[0]), 4, "where they lie in the whole");
        drop(whole);
        assert_eq!(&*copies[0], b"two");
    }

    #[test]
    fn within_borrows_from_the_buffer_without_copying() {
        let whole = Arc::new(b"one two three".to_vec());
        let two = Payload::within(&whole, &whole[4..7]);
        assert!(std::ptr::eq(&raw const two[0], &raw const whole[4]));
        let four = Payload::within(&whole, b"four");
        drop(whole);
        assert_eq!([&*two, &*four], [&b"two"[..], b"four"]);
    }

    #[test]
    fn an_owned_buffer_converts_to_an_arc_without_copying() {
        let bytes: Arc<[u8]> = Arc::from(&b"x"[..]);
        let back: Arc<[u8]> = Payload::from(Arc::clone(&bytes)).into();
        assert!(Arc::ptr_eq(&bytes, &back));
    }

    #[test]
    fn position_of_finds_subslices_but_not_equal_copies() {
        let bytes = Payload::from(b"one two three".as_slice());
        assert_eq!(bytes.position_of(&bytes[4..7]), Some(4));
        assert_eq!(bytes.position_of(&bytes), Some(0));
        assert_eq!(bytes.position_of(&bytes[13..]), Some(13));
        assert_eq!(bytes.position_of(b"two"), None);
        // A slice that begins inside a payload and ends after it. In safe code that needs a payload
        // that is part of a larger buffer.
        let whole: Arc<dyn SnapshotBytes> = Arc::new(b"one two three".to_vec());
        let two = Payload::part(Arc::clone(&whole), 4, 3);
        assert_eq!(two.position_of(&whole.bytes()[5..7]), Some(1));
        assert_eq!(two.position_of(&whole.bytes()[5..8]), None);
        assert_eq!(two.position_of(&whole.bytes()[3..5]), None);
    }

    #[test]
    fn an_entry_is_small() {
        assert_eq!(size_of::<Payload>(), 24);
        assert_eq!(size_of::<crate::Entry>(), 48);
    }
}

//! Snapshots, as seen by the code that reads them.
//!
//! A snapshot's content consists of one or more *parts*. Only the last part is written for this
//! snapshot, and the others are shared with earlier snapshots. A state machine with a large state
//! can therefore write only what has changed. Compaction (a *merge* in the code) combines
//! consecutive parts into one, which replaces them in a later snapshot.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::Arc;

use crate::payload::position_in;
use crate::{EntryId, Payload, SnapshotBytes, StorageError};

/// A snapshot's metadata: its position in the log, and the cluster configuration at that position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The last entry the snapshot covers (`last_included_index` and `last_included_term`).
    pub last_included: EntryId,
    /// The configuration in force at that entry, as the layer above encodes it.
    pub configuration: Arc<[u8]>,
}

/// Identifies a part within one persister.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartId {
    pub(crate) last_included: EntryId,
    /// The *merge count*, which keeps the file names of compacted parts distinct. It is 0 for a
    /// part that a snapshot wrote. The output of a compaction has the same `last_included` as its
    /// newest input part, and a merge count that is one higher.
    pub(crate) merges: u32,
}

impl PartId {
    /// The id for the output of a compaction whose newest input is this part.
    pub(crate) fn after_merge(self) -> Self {
        Self { merges: self.merges + 1, ..self }
    }

    pub(crate) fn is_merged(self) -> bool {
        self.merges > 0
    }
}

impl From<EntryId> for PartId {
    fn from(last_included: EntryId) -> Self {
        Self { last_included, merges: 0 }
    }
}

/// A part of a snapshot's content. Clones share the bytes, which stay readable even after the
/// snapshot is removed.
#[derive(Clone)]
pub struct Part {
    /// The last entry of the snapshot for which this part was written.
    pub last_included: EntryId,
    merges: u32,
    content: Arc<dyn SnapshotBytes>,
    /// The persister's handle to this part's file, if the part is the output of a compaction that
    /// ran since the persister was opened. Such a file starts with a temporary name, and the
    /// persister needs the handle to give it its final name.
    pub(crate) handle: Option<Arc<dyn Any + Send + Sync>>,
}

impl Part {
    /// The part that was written for the snapshot up to `last_included`.
    pub fn new(last_included: EntryId, content: Arc<dyn SnapshotBytes>) -> Self {
        Self::with_id(last_included.into(), content)
    }

    pub(crate) fn with_id(id: PartId, content: Arc<dyn SnapshotBytes>) -> Self {
        Self { last_included: id.last_included, merges: id.merges, content, handle: None }
    }

    pub(crate) fn id(&self) -> PartId {
        PartId { last_included: self.last_included, merges: self.merges }
    }

    /// See [`SnapshotBytes::expect_lookups`].
    #[doc(hidden)]
    pub fn expect_lookups(&self, range: Range<usize>) {
        self.content.expect_lookups(range);
    }

    /// See [`SnapshotBytes::prefetch`].
    #[doc(hidden)]
    pub fn prefetch(&self, range: Range<usize>) {
        self.content.prefetch(range);
    }

    /// Verifies the checksums of the bytes in `range`. Each checksum covers 64 KiB, so this may
    /// read up to that much beyond either end of the range.
    ///
    /// Call it before sending the bytes to another node: a disk can corrupt them long after the
    /// snapshot was opened.
    pub fn check(&self, range: Range<usize>) -> Result<(), StorageError> {
        self.content.check(range)
    }

    /// Returns a payload that refers to `bytes` without copying them. Returns `None` if they do not
    /// point into this part, or are 4 GiB or longer.
    pub fn share(&self, bytes: &[u8]) -> Option<Payload> {
        let at = position_in(self, bytes)?;
        let slice = Slice { content: Arc::clone(&self.content), range: at..at + bytes.len() };
        Some(Payload::part(Arc::new(slice), 0, bytes.len().try_into().ok()?))
    }

    /// Whether both values are clones of one part, and not merely equal in content.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.content, &other.content)
    }
}

/// A range of a part. A [`Payload`] has only a 32-bit offset, so it needs this indirection to point
/// into a part that is larger than 4 GiB.
struct Slice {
    content: Arc<dyn SnapshotBytes>,
    range: Range<usize>,
}

impl SnapshotBytes for Slice {
    fn bytes(&self) -> &[u8] {
        &self.content.bytes()[self.range.clone()]
    }

    fn is_mapped(&self) -> bool {
        self.content.is_mapped()
    }
}

impl Deref for Part {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.content.bytes()
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Part({}, {} bytes)", self.last_included, self.len())
    }
}

/// A complete, verified, durable snapshot. Cloning shares it; it stays readable when a newer one
/// replaces it.
#[derive(Clone)]
pub struct Snapshot {
    /// The snapshot's metadata.
    pub meta: SnapshotMeta,
    /// The parts in order; there is at least one.
    parts: Arc<[Part]>,
}

impl Snapshot {
    /// A snapshot of `meta` whose content is `content`.
    pub fn new(meta: SnapshotMeta, content: Arc<dyn SnapshotBytes>) -> Self {
        Self::on(&[], meta, content)
    }

    /// A snapshot of `meta` whose content is the parts `below`, followed by `content`.
    pub fn on(below: &[Part], meta: SnapshotMeta, content: Arc<dyn SnapshotBytes>) -> Self {
        let last = Part::new(meta.last_included, content);
        let parts = below.iter().cloned().chain([last]).collect();
        Self { meta, parts }
    }

    /// The parts of the content, in their order.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// The length of the longest part, in bytes. This estimates the size of the state better than
    /// [`len`](Self::len) does, because that total also counts old values that later parts have
    /// overwritten.
    pub fn len_of_longest_part(&self) -> usize {
        self.parts.iter().map(|part| part.len()).max().expect("there is a part")
    }

    /// The length of the content in bytes.
    pub fn len(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    /// Whether the content is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The whole content. It is copied if there are several parts.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match &*self.parts {
            [only] => Cow::Borrowed(only),
            parts => Cow::Owned(parts.iter().map(Deref::deref).collect::<Vec<_>>().concat()),
        }
    }

    /// Runs [`Part::check`] on `len` bytes from offset `at`.
    pub fn check(&self, at: usize, len: usize) -> Result<(), StorageError> {
        let mut begin = 0;
        let end = at.saturating_add(len);
        for part in self.parts() {
            let within = |at: usize| at.saturating_sub(begin).min(part.len());
            part.check(within(at)..within(end))?;
            begin += part.len();
        }
        Ok(())
    }

    /// Copies up to `len` bytes of the content from offset `at`.
    pub fn copy(&self, at: usize, len: usize) -> Vec<u8> {
        let mut skipped = at;
        let mut copy = Vec::with_capacity(len.min(self.len()));
        for part in self.parts() {
            let rest = &part[skipped.min(part.len())..];
            copy.extend_from_slice(&rest[..rest.len().min(len - copy.len())]);
            skipped = skipped.saturating_sub(part.len());
        }
        copy
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let len = self.len();
        let parts = self.parts.len();
        write!(f, "Snapshot({}, {len} bytes in {parts} parts)", self.meta.last_included)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(texts: &[&str]) -> Snapshot {
        let (last, below) = texts.split_last().unwrap();
        let part = |text: &&str| Part::new(EntryId::default(), Arc::new(text.as_bytes().to_vec()));
        let below: Vec<Part> = below.iter().map(part).collect();
        Snapshot::on(&below, SnapshotMeta::default(), Arc::new(last.as_bytes().to_vec()))
    }

    #[test]
    fn parts_are_read_as_one_content() {
        for texts in
            [&["one two three"][..], &["one ", "two", "", " three"], &["", "one two three"]]
        {
            let snapshot = of(texts);
            let whole = b"one two three";
            assert_eq!((snapshot.len(), &*snapshot.bytes()), (whole.len(), &whole[..]));
            for at in 0..=whole.len() + 1 {
                for len in 0..=whole.len() + 1 {
                    let from = at.min(whole.len());
                    let to = (from + len).min(whole.len());
                    assert_eq!(snapshot.copy(at, len), whole[from..to], "{len} from {at}");
                }
            }
        }
        assert!(of(&["", ""]).is_empty());
    }
}

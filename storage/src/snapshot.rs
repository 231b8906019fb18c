//! Snapshots, as seen by the code that reads them.
//!
//! A snapshot's content consists of one or more files. Only the last file is written for this
//! snapshot, and the others are shared with earlier snapshots. A state machine with a large state
//! can therefore write only what has changed. Compaction combines consecutive files into one, which
//! replaces them in a later snapshot.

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

/// Identifies a snapshot file within one persister.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotFileId {
    pub(crate) last_included: EntryId,
    /// The *compaction count*, which keeps the names of compacted files distinct. It is 0 for a
    /// file that a snapshot wrote. The output of a compaction has the same `last_included` as its
    /// newest input file, and a compaction count that is one higher.
    pub(crate) compaction_count: u32,
}

impl SnapshotFileId {
    /// The id for the output of a compaction whose newest input is this file.
    pub(crate) fn after_compaction(self) -> Self {
        Self { compaction_count: self.compaction_count + 1, ..self }
    }

    pub(crate) fn is_compacted(self) -> bool {
        self.compaction_count > 0
    }
}

impl From<EntryId> for SnapshotFileId {
    fn from(last_included: EntryId) -> Self {
        Self { last_included, compaction_count: 0 }
    }
}

/// One of the files that hold a snapshot's content. Clones share the bytes, which stay
/// readable even after the snapshot is removed.
#[derive(Clone)]
pub struct SnapshotFile {
    /// The last entry of the snapshot for which this file was written.
    pub last_included: EntryId,
    compaction_count: u32,
    content: Arc<dyn SnapshotBytes>,
    /// The persister's handle to this file, if it is the output of a compaction that
    /// ran since the persister was opened. Such a file starts with a temporary name, and the
    /// persister needs the handle to give it its final name.
    pub(crate) handle: Option<Arc<dyn Any + Send + Sync>>,
}

impl SnapshotFile {
    /// The file that was written for the snapshot up to `last_included`.
    pub fn new(last_included: EntryId, content: Arc<dyn SnapshotBytes>) -> Self {
        Self::with_id(last_included.into(), content)
    }

    pub(crate) fn with_id(id: SnapshotFileId, content: Arc<dyn SnapshotBytes>) -> Self {
        Self {
            last_included: id.last_included,
            compaction_count: id.compaction_count,
            content,
            handle: None,
        }
    }

    pub(crate) fn id(&self) -> SnapshotFileId {
        SnapshotFileId {
            last_included: self.last_included,
            compaction_count: self.compaction_count,
        }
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
    /// point into this file, or are 4 GiB or longer.
    pub fn share(&self, bytes: &[u8]) -> Option<Payload> {
        let at = position_in(self, bytes)?;
        let slice = Slice { content: Arc::clone(&self.content), range: at..at + bytes.len() };
        Some(Payload::part(Arc::new(slice), 0, bytes.len().try_into().ok()?))
    }

    /// Whether both values are clones of one file, and not merely equal in content.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.content, &other.content)
    }
}

/// A range of a file. A [`Payload`] has only a 32-bit offset, so it needs this indirection to point
/// into a file that is larger than 4 GiB.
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

impl Deref for SnapshotFile {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.content.bytes()
    }
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SnapshotFile({}, {} bytes)", self.last_included, self.len())
    }
}

/// A complete, verified, durable snapshot. Cloning shares it; it stays readable when a newer one
/// replaces it.
#[derive(Clone)]
pub struct Snapshot {
    /// The snapshot's metadata.
    pub meta: SnapshotMeta,
    /// The files in order; there is at least one.
    files: Arc<[SnapshotFile]>,
}

impl Snapshot {
    /// A snapshot of `meta` whose content is `content`.
    pub fn new(meta: SnapshotMeta, content: Arc<dyn SnapshotBytes>) -> Self {
        Self::on(&[], meta, content)
    }

    /// A snapshot of `meta` whose content is the files `below`, followed by `content`.
    pub fn on(below: &[SnapshotFile], meta: SnapshotMeta, content: Arc<dyn SnapshotBytes>) -> Self {
        let last = SnapshotFile::new(meta.last_included, content);
        let files = below.iter().cloned().chain([last]).collect();
        Self { meta, files }
    }

    /// The files of the content, in their order.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// The length of the longest file, in bytes. This estimates the size of the state better than
    /// [`len`](Self::len) does, because that total also counts old values that later files have
    /// overwritten.
    pub fn len_of_longest_file(&self) -> usize {
        self.files.iter().map(|file| file.len()).max().expect("there is a file")
    }

    /// The length of the content in bytes.
    pub fn len(&self) -> usize {
        self.files.iter().map(|file| file.len()).sum()
    }

    /// Whether the content is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The whole content. It is copied if there are several files.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        match &*self.files {
            [only] => Cow::Borrowed(only),
            files => Cow::Owned(files.iter().map(Deref::deref).collect::<Vec<_>>().concat()),
        }
    }

    /// Runs [`SnapshotFile::check`] on `len` bytes from offset `at`.
    pub fn check(&self, at: usize, len: usize) -> Result<(), StorageError> {
        let mut begin = 0;
        let end = at.saturating_add(len);
        for file in self.files() {
            let within = |at: usize| at.saturating_sub(begin).min(file.len());
            file.check(within(at)..within(end))?;
            begin += file.len();
        }
        Ok(())
    }

    /// Copies up to `len` bytes of the content from offset `at`.
    pub fn copy(&self, at: usize, len: usize) -> Vec<u8> {
        let mut skipped = at;
        let mut copy = Vec::with_capacity(len.min(self.len()));
        for file in self.files() {
            let rest = &file[skipped.min(file.len())..];
            copy.extend_from_slice(&rest[..rest.len().min(len - copy.len())]);
            skipped = skipped.saturating_sub(file.len());
        }
        copy
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let len = self.len();
        let files = self.files.len();
        write!(f, "Snapshot({}, {len} bytes in {files} files)", self.meta.last_included)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(texts: &[&str]) -> Snapshot {
        let (last, below) = texts.split_last().unwrap();
        let file =
            |text: &&str| SnapshotFile::new(EntryId::default(), Arc::new(text.as_bytes().to_vec()));
        let below: Vec<SnapshotFile> = below.iter().map(file).collect();
        Snapshot::on(&below, SnapshotMeta::default(), Arc::new(last.as_bytes().to_vec()))
    }

    #[test]
    fn files_are_read_as_one_content() {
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

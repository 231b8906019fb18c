//! The layout of a snapshot file: header (4 KiB), content, configuration, table of chunk CRCs, and
//! footer.
//!
//! The checksums form a tree. Each 64 KiB chunk of the content has a CRC in the table. The footer
//! contains one CRC that covers three things: that table, the cluster configuration, and the
//! header's references to the files of earlier snapshots that this snapshot reuses.
//!
//! The footer's own CRC therefore identifies the whole content, including the content of the
//! earlier files. Yet any range can be verified without reading the rest.

use super::block::{
    self, BlockError, FIELDS_AT, FormatVersion, get_u32, get_u64, put_u32, put_u64,
};
use super::state::{REF_BYTES, SnapshotRef};
use super::{CHUNK_BYTES, HEAD_BYTES};
use crate::EntryId;
use crate::snapshot::SnapshotFileId;

const HEAD_MAGIC: [u8; 8] = *b"OARLKSNP";
const FOOTER_MAGIC: [u8; 8] = *b"OARLKSNE";

/// The length of the footer, which ends the file.
pub(crate) const FOOTER_BYTES: usize = 64;

/// The most files that a header can list.
pub(crate) const LISTED_FILES_MAX: usize = (HEAD_BYTES - LIST_AT) / REF_BYTES;

/// The offset in the header of the *links*, the references to earlier files. In format 3, a single
/// reference is stored here. In format 5, that reference is left empty, and is followed by the
/// file's compaction count (`SnapshotFileId::compaction_count`) and a list of references.
const LINKS_AT: usize = FIELDS_AT + 24;
const COMPACTION_COUNT_AT: usize = LINKS_AT + REF_BYTES;
const LIST_LEN_AT: usize = COMPACTION_COUNT_AT + 4;
const LIST_AT: usize = LIST_LEN_AT + 4;

/// A reference to a snapshot file, which identifies that file exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotFileRef {
    pub(crate) id: SnapshotFileId,
    pub(crate) content_bytes: u64,
    /// The CRC of the file's footer, which depends on all of the file's content.
    pub(crate) footer_crc: u32,
}

impl SnapshotFileRef {
    fn encode(&self, block: &mut [u8], at: usize) {
        put_u64(block, at, self.id.last_included.index);
        put_u64(block, at + 8, self.id.last_included.term);
        put_u64(block, at + 16, self.content_bytes);
        put_u32(block, at + 24, self.footer_crc);
        put_u32(block, at + 28, self.id.compaction_count);
    }

    fn decode(block: &[u8], at: usize) -> Self {
        let last_included = EntryId::new(get_u64(block, at), get_u64(block, at + 8));
        Self {
            id: SnapshotFileId { last_included, compaction_count: get_u32(block, at + 28) },
            content_bytes: get_u64(block, at + 16),
            footer_crc: get_u32(block, at + 24),
        }
    }
}

impl From<&SnapshotRef> for SnapshotFileRef {
    fn from(snapshot: &SnapshotRef) -> Self {
        let SnapshotRef { last_included, content_bytes, footer_crc, .. } = *snapshot;
        Self { id: last_included.into(), content_bytes, footer_crc }
    }
}

/// The files that an incremental snapshot reuses from earlier snapshots. Their content precedes the
/// content of the snapshot's own file.
///
/// A header with `Chain` or `List` is written with a newer major format version, so that releases
/// without that feature reject the file. They would otherwise ignore the references, and mistake
/// one file for the whole snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EarlierFiles {
    Nothing,
    /// The preceding file. Its header may in turn refer to earlier files.
    Chain(SnapshotFileRef),
    /// All earlier files, oldest first. The references in their own headers are ignored.
    List(Vec<SnapshotFileRef>),
}

impl EarlierFiles {
    /// The files that the header itself names, oldest first.
    pub(crate) fn references(&self) -> &[SnapshotFileRef] {
        match self {
            Self::Nothing => &[],
            Self::Chain(reference) => std::slice::from_ref(reference),
            Self::List(references) => references,
        }
    }
}

/// The header of a snapshot file. It records the cluster id but not the node id, so that the same
/// snapshot produces an identical file on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHead {
    pub(crate) cluster_id: u64,
    pub(crate) id: SnapshotFileId,
    pub(crate) below: EarlierFiles,
}

impl SnapshotHead {
    pub(crate) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut block = [0; HEAD_BYTES];
        put_u64(&mut block, FIELDS_AT, self.cluster_id);
        put_u64(&mut block, FIELDS_AT + 8, self.id.last_included.index);
        put_u64(&mut block, FIELDS_AT + 16, self.id.last_included.term);
        let (version, _) = self.encode_links(&mut block);
        block::finalize_as(version, &mut block, HEAD_MAGIC);
        block
    }

    /// Writes the references to earlier files into the header `block`. Returns the format version
    /// that this encoding requires, and the offset at which the references end.
    fn encode_links(&self, block: &mut [u8]) -> (FormatVersion, usize) {
        match (&self.below, self.id.compaction_count) {
            (EarlierFiles::Nothing, 0) => (FormatVersion::V1, LINKS_AT),
            (EarlierFiles::Chain(reference), _) => {
                reference.encode(block, LINKS_AT);
                (FormatVersion::V3, COMPACTION_COUNT_AT)
            }
            (below, compaction_count) => {
                let list = below.references();
                put_u32(block, COMPACTION_COUNT_AT, compaction_count);
                put_u32(block, LIST_LEN_AT, list.len() as u32);
                for (nth, reference) in list.iter().enumerate() {
                    reference.encode(block, LIST_AT + nth * REF_BYTES);
                }
                (FormatVersion::V5, LIST_AT + list.len() * REF_BYTES)
            }
        }
    }

    /// Computes the CRC that the footer stores. It covers the header's references to earlier files,
    /// and `table`, which consists of the configuration and the chunk CRCs. Including the
    /// references makes the footer's own CRC depend on the earlier files too.
    pub(crate) fn table_crc(&self, table: &[u8]) -> u32 {
        let mut block = [0; HEAD_BYTES];
        let (_, links_end) = self.encode_links(&mut block);
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&block[LINKS_AT..links_end]);
        hasher.update(table);
        hasher.finalize()
    }

    pub(crate) fn decode(block: &[u8]) -> Result<Self, BlockError> {
        assert_eq!(block.len(), HEAD_BYTES, "the caller reads a whole head");
        block::check(block, HEAD_MAGIC)?;

        let chained = SnapshotFileRef::decode(block, LINKS_AT);
        let listed = |nth| SnapshotFileRef::decode(block, LIST_AT + nth * REF_BYTES);
        let below = match get_u32(block, LIST_LEN_AT) as usize {
            // Entries start at index 1, so an index of 0 means that there is no reference.
            0 if chained.id.last_included.index == 0 => EarlierFiles::Nothing,
            0 => EarlierFiles::Chain(chained),
            count @ 1..=LISTED_FILES_MAX => EarlierFiles::List((0..count).map(listed).collect()),
            _ => return Err(BlockError::Damaged),
        };

        let field = |i: usize| get_u64(block, FIELDS_AT + 8 * i);
        let last_included = EntryId::new(field(1), field(2));
        let id =
            SnapshotFileId { last_included, compaction_count: get_u32(block, COMPACTION_COUNT_AT) };
        Ok(Self { cluster_id: field(0), id, below })
    }

    /// Whether this is a plausible header for the file `id`. The header must contain that id. The
    /// files that it refers to, followed by this file, must end at strictly increasing log indexes.
    /// That also rules out a cycle of references.
    pub(crate) fn fits(&self, id: SnapshotFileId) -> bool {
        let ids = self.below.references().iter().map(|below| below.id).chain([id]);
        self.id == id && ids.is_sorted_by(|a, b| a.last_included.index < b.last_included.index)
    }
}

/// The footer: the lengths of the file's sections, and the CRC of the configuration and the table.
/// These are known only after the content is written, so they come last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotFooter {
    pub(crate) last_included: EntryId,
    pub(crate) content_bytes: u64,
    pub(crate) configuration_bytes: u32,
    /// See [`SnapshotHead::table_crc`].
    pub(crate) table_crc: u32,
}

impl SnapshotFooter {
    /// The footer's bytes, and their CRC, by which the log refers to the snapshot.
    pub(crate) fn encode(&self) -> ([u8; FOOTER_BYTES], u32) {
        let mut block = [0; FOOTER_BYTES];
        put_u64(&mut block, FIELDS_AT, self.last_included.index);
        put_u64(&mut block, FIELDS_AT + 8, self.last_included.term);
        put_u64(&mut block, FIELDS_AT + 16, self.content_bytes);
        put_u32(&mut block, FIELDS_AT + 24, self.configuration_bytes);
        put_u32(&mut block, FIELDS_AT + 28, self.table_crc);
        block::finalize(&mut block, FOOTER_MAGIC);
        (block, get_u32(&block, 8))
    }

    pub(crate) fn decode(block: &[u8]) -> Result<(Self, u32), BlockError> {
        assert_eq!(block.len(), FOOTER_BYTES, "the caller reads a whole footer");
        block::check(block, FOOTER_MAGIC)?;
        let footer = Self {
            last_included: EntryId::new(get_u64(block, FIELDS_AT), get_u64(block, FIELDS_AT + 8)),
            content_bytes: get_u64(block, FIELDS_AT + 16),
            configuration_bytes: get_u32(block, FIELDS_AT + 24),
            table_crc: get_u32(block, FIELDS_AT + 28),
        };
        Ok((footer, get_u32(block, 8)))
    }

    /// The offset of the configuration, directly after the content.
    pub(crate) fn table_at(&self) -> Option<u64> {
        self.content_bytes.checked_add(HEAD_BYTES as u64)
    }

    /// The length of configuration and table together.
    pub(crate) fn table_bytes(&self) -> u64 {
        let chunks = self.content_bytes.div_ceil(CHUNK_BYTES as u64);
        u64::from(self.configuration_bytes) + 4 * chunks
    }

    /// How long the whole file must be.
    pub(crate) fn file_bytes(&self) -> Option<u64> {
        self.table_at()?.checked_add(self.table_bytes())?.checked_add(FOOTER_BYTES as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_and_footer_round_trip() {
        let id = SnapshotFileId::from(EntryId::new(3, 4));
        let head = |id, below| SnapshotHead { cluster_id: 1, id, below };
        let below =
            SnapshotFileRef { id: EntryId::new(2, 4).into(), content_bytes: 5, footer_crc: 6 };
        let compacted = SnapshotFileRef { id: below.id.after_compaction(), ..below };
        let heads = [
            head(id, EarlierFiles::Nothing),
            head(id.after_compaction(), EarlierFiles::Nothing),
            head(id, EarlierFiles::Chain(below)),
            head(id, EarlierFiles::Chain(SnapshotFileRef { footer_crc: 7, ..below })),
            head(id, EarlierFiles::List(vec![below])),
            head(id, EarlierFiles::List(vec![compacted])),
            head(id, EarlierFiles::List(vec![compacted; LISTED_FILES_MAX])),
        ];
        let mut crcs = std::collections::BTreeSet::new();
        for head in heads {
            assert!(crcs.insert(head.table_crc(b"table")), "the footer does not cover {head:?}");
            assert_eq!(SnapshotHead::decode(&head.encode()), Ok(head));
        }

        let footer = SnapshotFooter {
            last_included: EntryId::new(3, 4),
            content_bytes: CHUNK_BYTES as u64 + 1,
            configuration_bytes: 6,
            table_crc: 7,
        };
        let (block, crc) = footer.encode();
        assert_eq!(SnapshotFooter::decode(&block), Ok((footer, crc)));
        assert_eq!(footer.file_bytes(), Some(4096 + 65537 + 6 + 2 * 4 + 64));
    }

    #[test]
    fn absurd_lengths_do_not_wrap() {
        let footer = SnapshotFooter {
            last_included: EntryId::default(),
            content_bytes: u64::MAX,
            configuration_bytes: u32::MAX,
            table_crc: 0,
        };
        assert_eq!(footer.file_bytes(), None);
    }
}

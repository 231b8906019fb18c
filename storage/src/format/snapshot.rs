//! A snapshot file: head (4 KiB), content, configuration, table of chunk CRCs, footer.

use super::block::{self, BlockFault, FIELDS_AT, Since, get_u32, get_u64, put_u32, put_u64};
use super::state::{REF_BYTES, SnapshotRef};
use super::{CHUNK_BYTES, HEAD_BYTES};
use crate::EntryId;

const HEAD_MAGIC: [u8; 8] = *b"OARLKSNP";
const FOOTER_MAGIC: [u8; 8] = *b"OARLKSNE";

/// The length of the footer, which ends the file.
pub(crate) const FOOTER_BYTES: usize = 64;

/// The head. It names the cluster and not the node, so that equal snapshots are equal files on
/// every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHead {
    pub(crate) cluster_id: u64,
    pub(crate) last_included: EntryId,
    /// The earlier file on which this one builds; that file's content comes first. Only format 3
    /// has this field, because an older program would mistake a part for the whole.
    pub(crate) below: Option<SnapshotRef>,
}

const BELOW_AT: usize = FIELDS_AT + 24;

impl SnapshotHead {
    pub(crate) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut block = [0; HEAD_BYTES];
        put_u64(&mut block, FIELDS_AT, self.cluster_id);
        put_u64(&mut block, FIELDS_AT + 8, self.last_included.index);
        put_u64(&mut block, FIELDS_AT + 16, self.last_included.term);
        let since = match &self.below {
            None => Since::First,
            Some(below) => {
                below.encode(&mut block, BELOW_AT);
                Since::Third
            }
        };
        block::seal_as(since, &mut block, HEAD_MAGIC);
        block
    }

    /// The CRC of `table`, which is the configuration and the chunks' CRCs. It also covers the
    /// reference `below`, so that the footer vouches for the earlier file too.
    pub(crate) fn table_crc(&self, table: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        if let Some(below) = &self.below {
            let mut bytes = [0; REF_BYTES];
            below.encode(&mut bytes, 0);
            hasher.update(&bytes);
        }
        hasher.update(table);
        hasher.finalize()
    }

    pub(crate) fn decode(block: &[u8]) -> Result<Self, BlockFault> {
        assert_eq!(block.len(), HEAD_BYTES, "the caller reads a whole head");
        block::check(block, HEAD_MAGIC)?;
        let field = |i: usize| get_u64(block, FIELDS_AT + 8 * i);
        // Entries start at index 1, so an index of 0 means that there is no reference.
        let below =
            Some(SnapshotRef::decode(block, BELOW_AT)).filter(|b| b.last_included.index > 0);
        Ok(Self { cluster_id: field(0), last_included: EntryId::new(field(1), field(2)), below })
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
        block::seal(&mut block, FOOTER_MAGIC);
        (block, get_u32(&block, 8))
    }

    pub(crate) fn decode(block: &[u8]) -> Result<(Self, u32), BlockFault> {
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
    fn head_and_footer_come_back_as_they_were() {
        let whole = SnapshotHead { cluster_id: 1, last_included: EntryId::new(3, 4), below: None };
        let below = SnapshotRef {
            last_included: EntryId::new(2, 4),
            content_bytes: 5,
            footer_crc: 6,
            resets_log: false,
        };
        let part = SnapshotHead { below: Some(below), ..whole };
        for head in [whole, part] {
            assert_eq!(SnapshotHead::decode(&head.encode()), Ok(head));
        }

        let another = SnapshotHead { below: Some(SnapshotRef { footer_crc: 7, ..below }), ..whole };
        assert_ne!(part.table_crc(b"table"), another.table_crc(b"table"));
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

//! The format of an archive file: a header (the *mark*), followed by blocks of entries. Numbers are little-endian.
//!
//! After each sync, the writer overwrites the mark with the index of the last synced entry. A crash of the writer can
//! lose only entries after that index. So if a file ends before that index, something has truncated it afterwards.
//!
//! ```text
//! "OAM1"  the format
//! u64     the index of the last entry that is synced
//! u32     CRC-32 of that index
//! ```
//!
//! A block:
//!
//! ```text
//! "OAL1"  the format
//! u64     the index of the block's last entry
//! u32     the length of the entries
//! u32     CRC-32 of the entries
//! u32     CRC-32 of the 20 bytes before
//! the entries, encoded as in a message
//! ```
//!
//! The files are read and never memory-mapped, so a failing disk causes an I/O error instead of crashing the process.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use oarlock_rpc::codec::{self, Wire};
use oarlock_storage::{Entry, SnapshotBytes};
use serde::{Deserialize, Serialize};

const FORMAT: &[u8; 4] = b"OAL1";
const HEAD_BYTES: usize = 24;

const MARK_FORMAT: &[u8; 4] = b"OAM1";
pub(super) const MARK_BYTES: usize = 16;

/// A block has at most this many bytes of entries, unless its only entry has more.
const BLOCK_BYTES: u64 = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Block(Vec<Entry>);

impl Wire for Block {
    const MAX_BYTES: usize = codec::MAX_BYTES;

    fn len_hint(&self) -> usize {
        const FRAME_BYTES_MAX: usize = 32;

        self.0.iter().map(|entry| FRAME_BYTES_MAX + entry.data.len()).sum()
    }
}

struct Head {
    last: u64,
    len: u32,
    checksum: u32,
}

impl Head {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = [
            &FORMAT[..],
            &self.last.to_le_bytes(),
            &self.len.to_le_bytes(),
            &self.checksum.to_le_bytes(),
        ]
        .concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (last, rest) = bytes.strip_prefix(FORMAT)?.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let checksum = u32::from_le_bytes(*rest.first_chunk()?);
        let head =
            Self { last: u64::from_le_bytes(*last), len: u32::from_le_bytes(*len), checksum };
        (head.encode() == bytes && head.len as usize <= Block::MAX_BYTES).then_some(head)
    }
}

/// The mark of a file whose entries are synced up to `index`.
pub(super) fn mark(index: u64) -> Vec<u8> {
    let index = index.to_le_bytes();
    [&MARK_FORMAT[..], &index, &crc32fast::hash(&index).to_le_bytes()].concat()
}

/// The index in a mark. `None` if the mark is damaged, or is being overwritten.
fn marked_index(bytes: &[u8]) -> Option<u64> {
    let index = u64::from_le_bytes(*bytes.strip_prefix(MARK_FORMAT)?.first_chunk()?);
    (mark(index) == bytes).then_some(index)
}

/// Appends `entries` to `out`, and returns the number of bytes.
pub(crate) fn write(out: &mut impl Write, mut entries: &[Entry]) -> io::Result<u64> {
    let mut written = 0;
    while !entries.is_empty() {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.logical_bytes();
            bytes <= BLOCK_BYTES
        };
        let (block, rest) = entries.split_at(entries.iter().take_while(fits).count().max(1));
        entries = rest;

        let encoded = codec::encode(&Block(block.to_vec())).map_err(io::Error::other)?;
        let last = block[block.len() - 1].id.index;
        out.write_all(
            &Head { last, len: encoded.len() as u32, checksum: crc32fast::hash(&encoded) }.encode(),
        )?;
        out.write_all(&encoded)?;
        written += (HEAD_BYTES + encoded.len()) as u64;
    }
    Ok(written)
}

enum Content {
    File(File),
    Bytes(Arc<dyn SnapshotBytes>),
}

impl Content {
    /// The caller must have checked that the range is within the content.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Self::File(file) => file.read_exact_at(buffer, offset),
            Self::Bytes(bytes) => (&bytes.bytes()[offset as usize..]).read_exact(buffer),
        }
    }
}

/// Reads a file up to the length that it had when it was opened. A truncated block is treated as the end of the file.
pub(crate) struct Reader {
    content: Content,
    len: u64,
    /// The index from the file's header: entries up to this index were synced to the file at some point.
    pub(super) synced: Option<u64>,
    /// Where the next block begins.
    offset: u64,
    /// The unread entries of the block before `offset`.
    entries: std::vec::IntoIter<Entry>,
}

impl Reader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        // Read the header before the file's length. The writer first appends entries and then updates the header, so in
        // this order the header never names an entry that lies beyond the length.
        let mut mark = Vec::with_capacity(MARK_BYTES);
        (&file).take(MARK_BYTES as u64).read_to_end(&mut mark)?;
        let len = file.metadata()?.len();

        // A file may have no header, and begin directly with its first block.
        let offset = if mark.starts_with(FORMAT) { 0 } else { MARK_BYTES as u64 };
        let entries = Vec::new().into_iter();
        Ok(Self { content: Content::File(file), len, synced: marked_index(&mark), offset, entries })
    }

    /// Reads a sequence of blocks that has no file header.
    pub(crate) fn from_bytes(bytes: Arc<dyn SnapshotBytes>) -> Self {
        let len = bytes.bytes().len() as u64;
        Self {
            content: Content::Bytes(bytes),
            len,
            synced: None,
            offset: 0,
            entries: Vec::new().into_iter(),
        }
    }

    /// The entry at `index`, if the rest of the file has it.
    pub(crate) fn entry_at(&mut self, index: u64) -> io::Result<Option<Entry>> {
        loop {
            if let Some(entry) = self.entries.find(|entry| entry.id.index >= index) {
                return Ok(Some(entry).filter(|entry| entry.id.index == index));
            }
            let at = self.offset;
            let Some(head) = self.pass_block()? else { return Ok(None) };
            if head.last >= index {
                let mut bytes = vec![0; head.len as usize];
                self.content.read_exact_at(&mut bytes, at + HEAD_BYTES as u64)?;
                let is_whole = crc32fast::hash(&bytes) == head.checksum;
                let block = is_whole.then(|| codec::decode::<Block>(&bytes).ok()).flatten();
                self.entries = block.ok_or_else(|| damaged(at))?.0.into_iter();
            }
        }
    }

    /// The last index, according to the block headers that can be read.
    pub(super) fn last_index(&mut self) -> Option<u64> {
        std::iter::from_fn(|| self.pass_block().ok()?).last().map(|head| head.last)
    }

    /// Whether the file ends in the middle of a block, or of the file header. Call this after reading the last complete
    /// block.
    pub(super) fn is_torn(&self) -> bool {
        self.offset != self.len
    }

    fn pass_block(&mut self) -> io::Result<Option<Head>> {
        let begin = self.offset + HEAD_BYTES as u64;
        if begin > self.len {
            return Ok(None);
        }
        let mut bytes = [0; HEAD_BYTES];
        self.content.read_exact_at(&mut bytes, self.offset)?;
        let head = Head::decode(&bytes).ok_or_else(|| damaged(self.offset))?;
        self.offset = begin + u64::from(head.len);
        Ok((self.offset <= self.len).then_some(head))
    }
}

fn damaged(offset: u64) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the block at offset {offset} is damaged"))
}

//! The content of an archive's file: blocks of entries, one after the other. Numbers are little-endian.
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
//! The files are read and never mapped, so a failing disk ends no process.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use oarlock_rpc::codec::{self, Wire};
use oarlock_storage::Entry;
use serde::{Deserialize, Serialize};

const FORMAT: &[u8; 4] = b"OAL1";
const HEAD_BYTES: usize = 24;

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

/// Appends `entries` to `out`, and returns the number of bytes.
pub(super) fn write(out: &mut impl Write, mut entries: &[Entry]) -> io::Result<u64> {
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

/// Reads a file as far as it was written when it was opened. A block that is cut off ends it.
pub(super) struct Reader {
    file: File,
    len: u64,
    /// Where the next block begins.
    offset: u64,
    /// The rest of the block before that.
    entries: std::vec::IntoIter<Entry>,
}

impl Reader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { len: file.metadata()?.len(), file, offset: 0, entries: Vec::new().into_iter() })
    }

    /// The entry at `index`, if the rest of the file has it.
    pub(super) fn entry_at(&mut self, index: u64) -> io::Result<Option<Entry>> {
        loop {
            if let Some(entry) = self.entries.find(|entry| entry.id.index >= index) {
                return Ok(Some(entry).filter(|entry| entry.id.index == index));
            }
            let at = self.offset;
            let Some(head) = self.pass_block()? else { return Ok(None) };
            if head.last >= index {
                let mut bytes = vec![0; head.len as usize];
                self.file.read_exact_at(&mut bytes, at + HEAD_BYTES as u64)?;
                let is_whole = crc32fast::hash(&bytes) == head.checksum;
                let block = is_whole.then(|| codec::decode::<Block>(&bytes).ok()).flatten();
                self.entries = block.ok_or_else(|| damaged(at))?.0.into_iter();
            }
        }
    }

    /// The last index, according to the heads that can be read.
    pub(super) fn last_index(mut self) -> Option<u64> {
        std::iter::from_fn(|| self.pass_block().ok()?).last().map(|head| head.last)
    }

    fn pass_block(&mut self) -> io::Result<Option<Head>> {
        let begin = self.offset + HEAD_BYTES as u64;
        if begin > self.len {
            return Ok(None);
        }
        let mut bytes = [0; HEAD_BYTES];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        let head = Head::decode(&bytes).ok_or_else(|| damaged(self.offset))?;
        self.offset = begin + u64::from(head.len);
        Ok((self.offset <= self.len).then_some(head))
    }
}

fn damaged(offset: u64) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the block at offset {offset} is damaged"))
}

//! Counts that did not fit into memory. They are written in key order to an unnamed temporary file. An index of the
//! file's blocks lets a reader start at any key.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::sync::Arc;

use super::table::Sorted;
use crate::engine::runs::{FileCursor, RunReader, RunWriter, write_number};

/// The size of a block in the file. The merge reads each key range from the start of a block, and discards the keys
/// before the range. Small blocks keep that waste small.
const BLOCK_BYTES: usize = 16 << 10;

/// The index keeps this many bytes of the first key of each block.
const KEY_BYTES: usize = 64;

/// Long keys are scattered in memory, so each is prefetched this many keys before it is written.
const KEYS_AHEAD: usize = 16;

const WRITE_BUFFER_BYTES: usize = 1 << 20;

pub(super) struct Spill {
    file: Arc<File>,
    /// For each block, the prefix of its first key and its offset in the file.
    blocks: Vec<(Box<[u8]>, u64)>,
}

impl Spill {
    pub(super) fn write(sorted: &Sorted, folder: &Path) -> io::Result<Self> {
        let out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, tempfile::tempfile_in(folder)?);
        let mut writer = RunWriter::with_blocks(out, BLOCK_BYTES)?;
        let mut blocks = Vec::new();
        let mut value = Vec::new();

        for index in 0.. {
            let Some((key, count)) = sorted.get(index) else { break };
            sorted.prefetch(index + KEYS_AHEAD);
            if let Some(start) = writer.block_start() {
                blocks.push((key[..key.len().min(KEY_BYTES)].into(), start));
            }
            value.clear();
            write_number(&mut value, count);
            writer.add(&key, &value)?;
        }

        let file = writer.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(Self { file: Arc::new(file), blocks })
    }

    /// The prefixes of evenly spaced keys: one for each block.
    pub(super) fn samples(&self) -> impl Iterator<Item = &[u8]> {
        self.blocks.iter().map(|(key, _)| &**key)
    }

    /// A reader that begins at `key` or somewhat before it.
    pub(super) fn read_from(&self, key: &[u8]) -> RunReader<FileCursor> {
        // Truncate `key` to the length of the prefixes in the index. A full key could sort after the stored prefix of a
        // block's first key, but before that first key itself. The reader would then start one block too late.
        let key = &key[..key.len().min(KEY_BYTES)];
        let block = self.blocks.partition_point(|(first, _)| **first < *key).saturating_sub(1);
        let offset = self.blocks.get(block).map_or(0, |block| block.1);
        let from = FileCursor { file: self.file.clone(), offset };
        if offset == 0 { RunReader::new(from) } else { RunReader::resume(from) }
    }
}

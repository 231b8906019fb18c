//! Decompresses all frames of a zstd file, with windows up to the 2 GiB of `zstd --long=31`.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::engine::memory;

/// The largest window that the program `zstd` writes.
const WINDOW_BYTES_MAX: u64 = 2 << 30;

/// A block decompresses to this size at most.
const BLOCK_BYTES_MAX: usize = 128 << 10;

/// While the window fills, free memory is checked once per this many blocks (16 MiB).
const BLOCKS_PER_MEMORY_CHECK: usize = 128;

/// A reader of the decompressed frames. Valid data that it cannot decode causes an error of the
/// kind [`ErrorKind::Unsupported`].
pub(super) struct ZstdFrames<R> {
    source: BufReader<R>,
    /// The decoder of the current frame, or `None` between frames.
    frame: Option<FrameDecoder>,
}

impl<R: Read> ZstdFrames<R> {
    pub(super) fn new(source: BufReader<R>) -> Self {
        Self { source, frame: None }
    }
}

impl<R: Read> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if self.frame.is_none() {
                self.frame = next_frame(&mut self.source)?;
            }
            let Some(frame) = &mut self.frame else { return Ok(0) };

            decode_some(frame, &mut self.source)?;
            let read = frame.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }

            let stored = frame.get_checksum_from_data();
            if stored.is_some() && stored != frame.get_calculated_checksum() {
                return Err(damaged("wrong checksum"));
            }
            self.frame = None;
        }
    }
}

/// Reads the header of the next frame that has data.
fn next_frame(source: &mut BufReader<impl Read>) -> io::Result<Option<FrameDecoder>> {
    while !source.fill_buf()?.is_empty() {
        // A new decoder grows its window as data arrive. A reused one would reserve all of it.
        let mut frame = FrameDecoder::new();
        frame.set_max_window_size(WINDOW_BYTES_MAX);

        match frame.init(&mut *source) {
            Ok(()) => return Ok(Some(frame)),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let length = u64::from(length);
                if io::copy(&mut source.take(length), &mut io::sink())? < length {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            Err(FrameDecoderError::DictNotProvided { .. }) => {
                let why = "zstd compressed it with a dictionary; \
                           `zstd -d -D DICTIONARY` makes a copy that can be read";
                return Err(io::Error::new(ErrorKind::Unsupported, why));
            }
            Err(error) => return Err(damaged(error)),
        }
    }
    Ok(None)
}

/// Decodes blocks until the decoder has output available. The decoder holds back one whole window of output for
/// back-references, so the first call for a frame may decode up to [`WINDOW_BYTES_MAX`] bytes.
fn decode_some(frame: &mut FrameDecoder, source: &mut impl Read) -> io::Result<()> {
    let mut blocks: usize = 0;
    while frame.can_collect() == 0 && !frame.is_finished() {
        let one_block = BlockDecodingStrategy::UptoBlocks(1);
        frame.decode_blocks(&mut *source, one_block).map_err(damaged)?;

        blocks += 1;
        if blocks.is_multiple_of(BLOCKS_PER_MEMORY_CHECK) {
            // The window grows by moving to a buffer of twice its size.
            let next_buffer_bytes = 2 * blocks * BLOCK_BYTES_MAX;
            if memory::available().is_some_and(|available| available < next_buffer_bytes) {
                let why = "its zstd window needs more memory than is free; \
                           `zstd -d --long=31` makes a copy that can be read";
                return Err(io::Error::new(ErrorKind::Unsupported, why));
            }
        }
    }
    Ok(())
}

fn damaged(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

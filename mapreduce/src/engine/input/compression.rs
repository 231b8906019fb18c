//! Detects the compression of an input by its first bytes, and decompresses the input.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::GzDecoder;
use lzma_rust2::XzReader;
use serde::{Deserialize, Serialize};

use super::zstd::ZstdFrames;

/// [`Compression::of`] needs this many bytes to tell all formats apart.
pub(super) const MAGIC_BYTES: usize = 10;

/// A compressed file is read in portions of this size.
const READ_BYTES: usize = 128 << 10;

/// How a file is compressed. This is detected from the file's first bytes, not from its name.
///
/// In each format a file may consist of several streams, as `cat a.gz b.gz` makes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Compression {
    /// Not compressed.
    #[default]
    Plain,
    /// By gzip.
    Gzip,
    /// By zstd.
    Zstd,
    /// By bzip2.
    Bzip2,
    /// By xz.
    Xz,
}

impl Compression {
    /// The compression of a file that begins with `start`. Four bytes are enough for gzip and zstd,
    /// and ten for all formats.
    pub fn of(start: &[u8]) -> Self {
        match start {
            [0x1f, 0x8b, 0x08, ..] => Self::Gzip,
            // The second pattern is a skippable frame, with which pzstd begins its files.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            // Plain text could also begin with `BZh9`, so require the magic number that follows in bzip2: that of a
            // block, or of the end of the stream.
            [b'B', b'Z', b'h', b'1'..=b'9', rest @ ..]
                if rest.starts_with(b"1AY&SY") || rest.starts_with(b"\x17rE8P\x90") =>
            {
                Self::Bzip2
            }
            _ => Self::Plain,
        }
    }

    /// The program that writes this format.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "cat",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
        }
    }

    /// A reader of the decompressed bytes.
    pub(super) fn decompress(self, source: impl Read + Send + 'static) -> Box<dyn Read + Send> {
        let buffered = |source| BufReader::with_capacity(READ_BYTES, source);
        match self {
            Self::Plain => Box::new(source),
            Self::Gzip => Box::new(GzipMembers::Between(buffered(source))),
            Self::Zstd => Box::new(ZstdFrames::new(buffered(source))),
            Self::Bzip2 => Box::new(MultiBzDecoder::new(buffered(source))),
            Self::Xz => {
                let allow_multiple_streams = true;
                Box::new(XzReader::new(buffered(source), allow_multiple_streams))
            }
        }
    }
}

/// Decompresses all members (concatenated streams) of a gzip file. Unlike flate2's `MultiGzDecoder`, it accepts the
/// trailing zeros with which tape programs pad a file.
enum GzipMembers<R> {
    Between(BufReader<R>),
    Member(Box<GzDecoder<BufReader<R>>>),
    End,
}

impl<R: Read> Read for GzipMembers<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match std::mem::replace(self, Self::End) {
                Self::End => return Ok(0),
                Self::Between(mut source) => {
                    if !skip_zeros(&mut source)? {
                        return Ok(0);
                    }
                    *self = Self::Member(Box::new(GzDecoder::new(source)));
                }
                Self::Member(mut member) => {
                    let read = member.read(buffer)?;
                    if read > 0 || buffer.is_empty() {
                        *self = Self::Member(member);
                        return Ok(read);
                    }
                    *self = Self::Between(member.into_inner());
                }
            }
        }
    }
}

/// Skips zeros, and returns whether another byte follows them.
fn skip_zeros(source: &mut impl BufRead) -> io::Result<bool> {
    loop {
        let bytes = source.fill_buf()?;
        let Some(&first) = bytes.first() else { return Ok(false) };
        if first != 0 {
            return Ok(true);
        }
        let zeros = bytes.iter().take_while(|&&byte| byte == 0).count();
        source.consume(zeros);
    }
}

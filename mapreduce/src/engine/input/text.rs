//! Reads the bytes of a piece: decompressed, and without a byte-order mark.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::compression::{Compression, MAGIC_BYTES};
use super::file::{Piece, STANDARD_INPUT};
use crate::engine::Error;

const BUFFER_BYTES: usize = 256 << 10;

/// The maximum number of nested compression layers. A limit is needed, because a gzip file can
/// decompress to itself.
const LAYERS_MAX: usize = 8;

/// The byte-order mark of UTF-8.
pub(super) const UTF_8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// A reader of the decompressed bytes of a piece.
///
/// An [`io::Error`] of this reader wraps an [`Error`] that names the file. [`Text::error`] unwraps
/// it.
pub struct Text {
    bytes: Box<dyn Read + Send>,
    path: PathBuf,
    /// The compression that `bytes` undoes.
    compression: Compression,
    /// The number of bytes read from the file.
    taken: Arc<AtomicU64>,
}

impl Piece {
    /// Opens the piece, with a buffer.
    pub fn open(&self) -> Result<BufReader<Text>, Error> {
        Ok(BufReader::with_capacity(BUFFER_BYTES, self.open_unbuffered()?))
    }

    /// Opens the piece for a caller that reads large portions.
    pub fn open_unbuffered(&self) -> Result<Text, Error> {
        let text = Text::open(self)?;
        if self.start == 0 { text.without_byte_order_mark() } else { Ok(text) }
    }
}

/// Opens a stream, whose first bytes tell its compression. `name` stands for it in errors.
pub fn read(stream: impl Read + Send + 'static, name: &Path) -> Result<Text, Error> {
    Text::plain(stream, name).decompressed()?.without_byte_order_mark()
}

impl Text {
    /// Opens and decompresses `piece`, and leaves a byte-order mark in place.
    pub(super) fn open(piece: &Piece) -> Result<Self, Error> {
        let path = &piece.path;
        if path == Path::new(STANDARD_INPUT) {
            return Self::plain(io::stdin(), path).decompressed();
        }

        let file = File::open(path).map_err(|error| Error::Input { path: path.clone(), error })?;
        let Some(end) = piece.end else { return Self::plain(file, path).decompressed() };

        let taken = Arc::new(AtomicU64::new(0));
        let range = FileRange { file, offset: piece.start, end, taken: taken.clone() };
        let text = Self { taken, ..Self::plain(range, path) };
        if piece.compression == Compression::Plain { Ok(text) } else { text.decompressed() }
    }

    fn plain(bytes: impl Read + Send + 'static, path: &Path) -> Self {
        Self {
            bytes: Box::new(bytes),
            path: path.to_owned(),
            compression: Compression::Plain,
            taken: Arc::default(),
        }
    }

    /// Undoes every layer of compression. Each layer is a `Text` of its own, so that an error names
    /// the layer that is damaged.
    fn decompressed(mut self) -> Result<Self, Error> {
        for _ in 0..=LAYERS_MAX {
            let magic = self.read_up_to(MAGIC_BYTES)?;
            let compression = Compression::of(&magic);
            self = self.put_back(magic);
            if compression == Compression::Plain {
                return Ok(self);
            }

            let path = self.path.clone();
            let taken = self.taken.clone();
            self = Self { bytes: compression.decompress(self), path, compression, taken };
        }
        let why = format!("it is compressed more than {LAYERS_MAX} times; decompress it first");
        Err(Error::Unsupported { path: self.path, why })
    }

    fn without_byte_order_mark(mut self) -> Result<Self, Error> {
        let start = self.read_up_to(UTF_8_MARK.len())?;
        match start.as_slice() {
            UTF_8_MARK => Ok(self),
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(Error::Utf16 { path: self.path }),
            _ => Ok(self.put_back(start)),
        }
    }

    /// Reads `count` bytes, or fewer if the text ends first.
    pub(super) fn read_up_to(&mut self, count: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(count);
        self.take(count as u64).read_to_end(&mut bytes).map_err(Self::error)?;
        Ok(bytes)
    }

    fn put_back(self, bytes: Vec<u8>) -> Self {
        Self { bytes: Box::new(io::Cursor::new(bytes).chain(self.bytes)), ..self }
    }

    /// The number of bytes read from the file so far, before decompression. It is 0 for a stream.
    pub fn taken(&self) -> u64 {
        self.taken.load(Relaxed)
    }

    /// Unwraps an error of this reader.
    pub fn error(error: io::Error) -> Error {
        error.downcast().unwrap_or_else(|error| Error::Input { path: PathBuf::new(), error })
    }

    /// Adds the file and the cause to an error of `bytes`.
    fn explain(&self, error: io::Error) -> io::Error {
        let kind = error.kind();
        let is_explained =
            error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<Error>);
        if kind == ErrorKind::Interrupted || is_explained {
            return error;
        }

        let path = self.path.clone();
        let explained = match (self.compression, kind) {
            (Compression::Plain, ErrorKind::UnexpectedEof) => Error::Shrunk { path },
            (Compression::Plain, _) | (_, ErrorKind::OutOfMemory) => Error::Input { path, error },
            (_, ErrorKind::Unsupported) => Error::Unsupported { path, why: error.to_string() },
            (compression, _) => Error::Damaged { path, compression: compression.name(), error },
        };
        io::Error::new(kind, explained)
    }
}

impl Read for Text {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // The xz decoder would mistake an empty buffer for the end of a block.
        if buffer.is_empty() {
            return Ok(0);
        }
        self.bytes.read(buffer).map_err(|error| self.explain(error))
    }
}

/// Reads a range of a file. The file may grow meanwhile; if it ends before the range does, that is
/// an error.
struct FileRange {
    file: File,
    offset: u64,
    end: u64,
    taken: Arc<AtomicU64>,
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.offset).unwrap_or(usize::MAX);
        let wanted = buffer.len().min(left);
        if wanted == 0 {
            return Ok(0);
        }

        let read = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        if read == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.offset += read as u64;
        self.taken.fetch_add(read as u64, Relaxed);
        Ok(read)
    }
}

//! An input file, and a piece of one.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::compression::{Compression, MAGIC_BYTES};
use crate::engine::Error;

/// The path that stands for standard input.
pub const STANDARD_INPUT: &str = "-";

/// Compression usually shrinks text to a fifth.
const COMPRESSION_RATIO: u64 = 5;

/// A file to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InputFile {
    /// The path; `-` is standard input.
    pub path: PathBuf,
    /// The length. It is `None` for a stream (a pipe, a device or standard input), which can be
    /// read only once. A file of length 0 is read as a stream, too, because files such as
    /// `/proc/cpuinfo` report that length and still have text.
    pub bytes: Option<u64>,
    /// The compression, if the file's length is known. A stream's compression is detected when it
    /// is read.
    pub compression: Compression,
}

impl InputFile {
    /// Finds the length and the compression of the file at `path`.
    pub fn at(path: &Path) -> Result<Self, Error> {
        let file = fs::metadata(path).and_then(|metadata| Self::with_metadata(path, &metadata));
        file.map_err(|error| Error::Input { path: path.to_owned(), error })
    }

    pub(super) fn with_metadata(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        if !metadata.is_file() || metadata.len() == 0 {
            return Ok(Self::stream(path));
        }

        let mut magic = [0; MAGIC_BYTES];
        let length = File::open(path)?.read_at(&mut magic, 0)?;
        let compression = Compression::of(&magic[..length]);
        Ok(Self { path: path.to_owned(), bytes: Some(metadata.len()), compression })
    }

    pub(super) fn stream(path: &Path) -> Self {
        Self { path: path.to_owned(), bytes: None, compression: Compression::Plain }
    }

    /// The whole file as one piece.
    pub(in crate::engine) fn whole(&self) -> Piece {
        Piece { path: self.path.clone(), start: 0, end: self.bytes, compression: self.compression }
    }
}

/// A range of whole lines of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The file; `-` is standard input.
    #[serde(with = "path_bytes")]
    pub path: PathBuf,
    /// The offset of the first line.
    pub start: u64,
    /// The offset after the last line. It is `None` for a stream, which is read to its end.
    pub end: Option<u64>,
    /// The compression of the file. A compressed file is always one piece.
    pub compression: Compression,
}

impl Piece {
    /// An estimate of the piece's length after decompression.
    pub fn work(&self) -> u64 {
        let bytes = self.end.map_or(0, |end| end - self.start);
        match self.compression {
            Compression::Plain => bytes,
            _ => bytes.saturating_mul(COMPRESSION_RATIO),
        }
    }
}

/// Serializes a path as bytes. Serde's own form is a string, and fails unless the path is UTF-8.
mod path_bytes {
    use std::ffi::OsString;
    use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
    use std::path::{Path, PathBuf};

    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(path: &Path, to: S) -> Result<S::Ok, S::Error> {
        path.as_os_str().as_bytes().serialize(to)
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<PathBuf, D::Error> {
        Ok(OsString::from_vec(Vec::deserialize(from)?).into())
    }
}

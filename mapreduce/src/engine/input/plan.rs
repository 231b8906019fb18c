//! Divides the input into *splits* of about equal size, each of which is the input of one map task. A large file is cut
//! at line ends, and several small files share a split.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use serde::{Deserialize, Serialize};

use super::compression::Compression;
use super::decoded::Decoded;
use super::encoding::Encoding;
use super::file::{InputFile, Piece};
use crate::engine::Error;

/// The search for a line end starts with a read of this size. Each further read is twice as large, up to
/// `SEARCH_BYTES_MAX`.
const SEARCH_BYTES_MIN: usize = 4 << 10;
const SEARCH_BYTES_MAX: usize = 1 << 20;

/// The input of one map task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// The pieces to read, in order. A split of a plan has at least one.
    pub pieces: Vec<Piece>,
}

impl Split {
    /// An estimate of the bytes to be read; see [`Piece::work`].
    pub fn work(&self) -> u64 {
        self.pieces.iter().map(Piece::work).sum()
    }
}

/// Plans splits of about `split_bytes` each; see [`Planner::plan`].
pub fn plan(files: &[InputFile], split_bytes: u64) -> Result<Vec<Split>, Error> {
    Planner::new(split_bytes).plan(files)
}

/// The settings of a plan.
#[derive(Clone, Copy, Debug)]
pub struct Planner {
    split_bytes: u64,
    /// The encoding, if the tasks decode their input.
    encoding: Option<Encoding>,
}

impl Planner {
    /// Aims at `split_bytes` of text in each split.
    pub fn new(split_bytes: u64) -> Self {
        Self { split_bytes: split_bytes.max(1), encoding: None }
    }

    /// Plans for tasks that decode their input. A file is then not split if its pieces could
    /// not be decoded separately, as in UTF-16.
    #[must_use]
    pub fn decoding(self, encoding: Encoding) -> Self {
        Self { encoding: Some(encoding), ..self }
    }

    /// The splits. The files stay in order, and a line is never cut, however long it is.
    pub fn plan(&self, files: &[InputFile]) -> Result<Vec<Split>, Error> {
        let mut splits = Vec::new();
        let mut split = Split::default();
        let mut split_weight: u64 = 0;

        for file in files {
            for piece in cut(file, self.split_bytes, || self.may_cut(file))? {
                let weight = piece.work();
                let is_full = split_weight.saturating_add(weight) > self.split_bytes;
                if is_full && !split.pieces.is_empty() {
                    splits.push(std::mem::take(&mut split));
                    split_weight = 0;
                }
                split.pieces.push(piece);
                split_weight = split_weight.saturating_add(weight);
            }
        }

        if !split.pieces.is_empty() {
            splits.push(split);
        }
        Ok(splits)
    }

    fn may_cut(&self, file: &InputFile) -> Result<bool, Error> {
        let Some(encoding) = self.encoding else { return Ok(true) };
        Ok(Decoded::open(&file.whole(), encoding)?.may_be_cut())
    }
}

/// Cuts `file` at line ends into pieces of about equal length. A piece exceeds `piece_bytes` by at most one line.
///
/// `may_cut` can veto this, and the file then stays in one piece. It is called only for an uncompressed file that is
/// longer than `piece_bytes`.
pub(in crate::engine) fn cut(
    file: &InputFile,
    piece_bytes: u64,
    may_cut: impl FnOnce() -> Result<bool, Error>,
) -> Result<Vec<Piece>, Error> {
    let bytes = file.bytes.unwrap_or(0);
    if bytes <= piece_bytes || file.compression != Compression::Plain || !may_cut()? {
        return Ok(vec![file.whole()]);
    }

    let failed = |error| Error::Input { path: file.path.clone(), error };
    let opened = File::open(&file.path).map_err(failed)?;
    let count = bytes.div_ceil(piece_bytes);
    let mut pieces = Vec::new();
    let mut start = 0;

    for number in 1..=count {
        // This is `bytes * number / count`, whose product may overflow.
        let ideal_end = bytes / count * number + bytes % count * number / count;
        if ideal_end <= start {
            // A long line has carried the previous piece past this one.
            continue;
        }
        let end = if number == count {
            bytes
        } else {
            next_line_start(&opened, ideal_end, bytes).map_err(failed)?
        };
        pieces.push(Piece { start, end: Some(end), ..file.whole() });
        start = end;
        if end == bytes {
            break;
        }
    }
    Ok(pieces)
}

/// The first offset from `from` on at which a line begins, or `file_bytes` if there is none.
fn next_line_start(file: &File, from: u64, file_bytes: u64) -> io::Result<u64> {
    let mut buffer = vec![0; SEARCH_BYTES_MIN];
    let mut offset = from - 1;

    while offset < file_bytes {
        let read = file.read_at(&mut buffer, offset)?;
        if read == 0 {
            break;
        }
        if let Some(newline) = memchr::memchr(b'\n', &buffer[..read]) {
            return Ok((offset + newline as u64 + 1).min(file_bytes));
        }
        offset += read as u64;
        buffer.resize((buffer.len() * 2).min(SEARCH_BYTES_MAX), 0);
    }
    Ok(file_bytes)
}

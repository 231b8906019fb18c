//! Examines the beginning of each file before the work starts, so that a job does not fail hours
//! later on a file that is not text.
//!
//! Streams are not checked, because they can be read only once.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::compression::Compression;
use super::content::{self, HEAD_BYTES};
use super::decoded::Decoded;
use super::encoding::Encoding;
use super::file::InputFile;
use super::line_ends;
use super::text::{Text, UTF_8_MARK};
use super::warning::Warning;
use crate::engine::Error;

/// Checks files that are to be decoded: refuses archives, workbooks and other binary files.
pub fn check_text(files: &[InputFile], encoding: Encoding) -> Result<(), Error> {
    for file in files.iter().filter(|file| file.bytes.is_some()) {
        Decoded::open(&file.whole(), encoding)?;
    }
    Ok(())
}

/// The results of examining the beginning of each input file of a job that runs commands.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct InputReport {
    /// The files that have no lines: archives, other binary files, UTF-16, and compressed files
    /// that are read without decompression. Cutting or joining them would damage them.
    pub binary_files: BTreeSet<PathBuf>,
    /// The warnings about formats and line ends.
    pub warnings: Vec<Warning>,
}

/// Returns a clause for the warning about a binary `file`, which says how the bytes that the map command receives
/// differ from the stored bytes. It is empty if they are the same. `head` is the start of the file's contents.
fn change_of_bytes(file: &InputFile, head: &[u8]) -> &'static str {
    if file.compression != Compression::Plain {
        ", decompressed unless you give --no-decompress"
    } else if head.starts_with(UTF_8_MARK) {
        ", but for the first three, which are a byte-order mark of UTF-8"
    } else {
        ""
    }
}

/// Checks files that are passed to commands without decoding. Warns about binary files, and about line ends that
/// the commands are unlikely to handle.
///
/// A file that begins with a UTF-16 byte-order mark is rejected, because [`Piece::open`](super::Piece::open) rejects
/// it.
pub fn check_bytes(files: &[InputFile]) -> Result<InputReport, Error> {
    let mut binary_files = BTreeSet::new();
    let mut warnings = Vec::new();
    let mut windows_files = Vec::new();
    let mut has_unix_file = false;
    for file in files.iter().filter(|file| file.bytes.is_some()) {
        let path = &file.path;
        let head = Text::open(&file.whole())?.read_up_to(HEAD_BYTES)?;

        if matches!(head[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            // The mark of UTF-32 begins like that of UTF-16.
            content::refuse_known_format(&head, path)?;
            return Err(Error::Utf16 { path: path.clone() });
        }
        if Compression::of(&head) != Compression::Plain {
            // The caller has asked for the compressed bytes, so they need no warning.
            binary_files.insert(path.clone());
            continue;
        }
        if let Some(format) = content::format_without_lines(&head, path) {
            let (name, change) = (format.name, change_of_bytes(file, &head));
            let text = format!("it is {name}; the map command gets its bytes in one piece{change}");
            warnings.push(Warning::new(path, text));
            binary_files.insert(path.clone());
            continue;
        }

        if line_ends::mostly_returns(&head) {
            let text = "its lines end with carriage returns alone, which most commands read as one \
                        line; `tr '\\r' '\\n' |` before the map command converts them";
            warnings.push(Warning::new(path, text));
        }
        match memchr::memchr(b'\n', &head) {
            Some(end) if head[..end].ends_with(b"\r") => windows_files.push(path),
            Some(_) => has_unix_file = true,
            None => {}
        }
    }

    if has_unix_file {
        let text = "its lines end with CR LF and those of other files with LF, so most commands find \
                    equal lines different; `tr -d '\\r' |` before the map command makes them alike";
        warnings.extend(windows_files.into_iter().map(|path| Warning::new(path, text)));
    }
    Ok(InputReport { binary_files, warnings })
}

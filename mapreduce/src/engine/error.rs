//! The errors of the engine. Each names the file, the cause and, if there is one, a fix.

use std::io;
use std::path::PathBuf;

/// Why a task could not be done.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An input cannot be opened or read.
    #[error("{}: {error}", path.display())]
    Input {
        /// The input.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// A compressed input is damaged or was cut off.
    #[error(
        "{}: the {compression} data are damaged or cut off ({error}); \
         `{compression} -t` checks the file, and a new copy may help",
        path.display()
    )]
    Damaged {
        /// The input.
        path: PathBuf,
        /// The program that compressed the input: `gzip`, `zstd`, `bzip2` or `xz`.
        compression: &'static str,
        /// The error of the decompressor.
        error: io::Error,
    },
    /// An input is in UTF-16, and is read without decoding. Splitting such text at the byte `\n`
    /// would split its characters.
    #[error(
        "{}: the text is UTF-16; `iconv -f UTF-16 -t UTF-8` makes a copy that can be read",
        path.display()
    )]
    Utf16 {
        /// The input.
        path: PathBuf,
    },
    /// A file became shorter after its tasks were planned.
    #[error("{}: the file became shorter while it was being read; begin again", path.display())]
    Shrunk {
        /// The input.
        path: PathBuf,
    },
    /// A record of an input cannot be read.
    #[error("{}, {place}: {why}", path.display())]
    Record {
        /// The input.
        path: PathBuf,
        /// The number of the line, or the offset in bytes if the input cannot be read twice.
        place: String,
        /// The cause, and how to fix it.
        why: String,
    },
    /// An intermediate file cannot be written or read.
    #[error("intermediate data in {}: {error}", path.display())]
    Intermediate {
        /// The file, or its folder if the file has no name.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// An input is intact, but has an unsupported format, such as an archive or a workbook.
    #[error("{}: {why}", path.display())]
    Unsupported {
        /// The input.
        path: PathBuf,
        /// The format, and how to convert it.
        why: String,
    },
    /// No record of any input has the field or the JSON path that is to be counted.
    #[error("{}: {why}", path.display())]
    NoMatch {
        /// One of the inputs.
        path: PathBuf,
        /// The missing field or path, and a record of this input as an example.
        why: String,
    },
    /// The operating system refused to start a thread.
    #[error("a thread cannot be started ({0}); --threads asks for fewer")]
    Thread(io::Error),
}

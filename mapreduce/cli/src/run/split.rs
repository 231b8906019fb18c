//! Decides which lines of the input one process of the map command reads.
//!
//! Splitting a large file lets all workers share it, and grouping small files avoids starting a process for each.
//! However, both change the result of a command that treats a file's first line specially, or that uses the file's
//! name.
//!
//! The defaults are therefore cautious. A file is not split if it looks like a table, or if the command seems to expect
//! a header. Small files are grouped only for a command that is known to process each line independently. A binary file
//! has no lines, and is never split or grouped.

use std::collections::BTreeSet;
use std::io::{BufRead as _, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use oarlock_cli::output;
use oarlock_mapreduce::engine::input::{self, Compression, InputFile, Piece, Split};
use oarlock_mapreduce::job::Commands;

use crate::job::JobInput;

/// The minimum number of small files for grouping them. With fewer, starting one process per file costs too little to
/// matter.
const SHARING_FILES_MIN: usize = 200;

/// A file is small up to this length.
const SMALL_FILE_BYTES: u64 = 64 << 10;

const TABLE_EXTENSIONS: [&str; 4] = ["csv", "tsv", "tab", "psv"];
const TABLE_DELIMITERS: [char; 4] = [',', '\t', ';', '|'];

/// Common idioms for reading or skipping a header in `tail`, `sed`, `awk` and Python, with
/// whitespace and quotes removed.
const HEADER_IDIOMS: [&str; 14] = [
    "tail-n+2",
    "tail+2",
    "--lines=+2",
    "sed1d",
    "sed-e1d",
    "2,$p",
    "NR>1",
    "NR>=2",
    "NR==1",
    "NR!=1",
    "DictReader(sys.stdin",
    "read_csv(sys.stdin",
    "next(sys.stdin",
    "next(reader",
];

/// Whether a file is a table is judged from this many bytes and rows at its start.
const HEAD_BYTES: u64 = 64 << 10;
const HEAD_ROWS: usize = 50;

/// A longer text is not taken for the name of a column.
const COLUMN_NAME_BYTES_MAX: usize = 64;

/// The value of `--split`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
pub(super) enum SplitMode {
    /// Cut large files, except for tables with a header; join many small files if the map command
    /// is a plain pipeline of cat, cut, grep and tr
    Auto,
    /// Any lines: cut large files, and join small ones
    Lines,
    /// Exactly one whole file
    Files,
    /// Lines of one file, always after that file's first line
    Header,
}

/// Divides the input into splits of about equal size, one for each map task. Warns if splitting may separate a table's
/// rows from its header. The `binary_files` are never split. `here` is the working directory of the `commands`.
pub(super) fn plan(
    input: &JobInput,
    binary_files: &BTreeSet<PathBuf>,
    mode: SplitMode,
    commands: &Commands,
    here: &Path,
) -> anyhow::Result<Vec<Split>> {
    let task_bytes = input.task_bytes();
    let is_large = |file: &&InputFile| {
        file.compression == Compression::Plain && file.bytes.is_some_and(|bytes| bytes > task_bytes)
    };
    let (large_binary, large): (Vec<_>, Vec<_>) =
        input.files.iter().filter(is_large).partition(|file| binary_files.contains(&file.path));

    let whole = match mode {
        SplitMode::Auto if !large.is_empty() => whole_by_default(&large, input, commands, here),
        SplitMode::Files => large,
        _ => Vec::new(),
    };
    let whole: BTreeSet<&Path> =
        whole.iter().chain(&large_binary).map(|file| &*file.path).collect();

    let stays_whole = |file: &InputFile| whole.contains(&*file.path);
    let mut splits = Vec::new();
    for files in input.files.chunk_by(|file, next| !stays_whole(file) && !stays_whole(next)) {
        let bytes = if stays_whole(&files[0]) { u64::MAX } else { task_bytes };
        splits.extend(input::plan(files, bytes)?);
    }
    Ok(splits)
}

/// Chooses which of the `large` files must not be split under `--split auto`, the default. These are the files that
/// seem to have a header. That detection is only a heuristic, so the user may also be warned about the files that are
/// split.
fn whole_by_default<'a>(
    large: &[&'a InputFile],
    input: &JobInput,
    commands: &Commands,
    here: &Path,
) -> Vec<&'a InputFile> {
    const CHOICES: &str = "--split header gives each task the header, --split lines only the first";

    let expects_header = commands.map_sources(here).iter().any(|source| expects_header(source));
    let (tables, others): (Vec<_>, Vec<_>) =
        large.iter().copied().partition(|file| expects_header || is_table(file));
    let is_cut_on_request = input.requested_task_bytes.is_some();

    if let Some(table) = tables.first() {
        let table = table.path.display();
        let finding = if expects_header {
            format!("the map command seems to expect a header in {table}")
        } else {
            format!("{table} looks like a table")
        };
        output::remark(if is_cut_on_request {
            format!("{finding}, and --task-bytes cuts it: its later tasks get no header; {CHOICES}")
        } else {
            format!("{finding}, so one task reads all of it; to use all workers, {CHOICES}")
        });
    }

    if let Some(other) = others.first()
        && !is_cut_on_request
        && !commands.maps_each_line_alone(here)
    {
        output::remark(format!(
            "{} is cut into parts, each for a map process of its own; if the map command reads or \
             skips a header, give --split header, and if not, --split lines confirms the cut",
            other.path.display()
        ));
    }
    if is_cut_on_request { Vec::new() } else { tables }
}

/// Whether `source`, a command or a script, has a usual way to read or skip a header.
fn expects_header(source: &str) -> bool {
    let dense: String =
        source.chars().filter(|c| !c.is_whitespace() && !"'\"".contains(*c)).collect();
    // `NR>1` is an idiom, and `NR>100` is not.
    HEADER_IDIOMS.iter().any(|idiom| {
        dense.split(idiom).skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
    })
}

/// Reads the header (the first line) of each file that `splits` divide among several tasks. Returns pairs of path and
/// header.
pub(super) fn headers(splits: &[Split]) -> anyhow::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let pieces = splits.iter().flat_map(|split| &split.pieces);
    let cut_files: BTreeSet<_> =
        pieces.filter(|piece| piece.start > 0).map(|it| &it.path).collect();

    let mut headers = Vec::new();
    for path in cut_files {
        let mut header = Vec::new();
        whole_piece(&InputFile::at(path)?).open()?.read_until(b'\n', &mut header)?;
        headers.push((path.as_os_str().as_bytes().to_vec(), header));
    }
    Ok(headers)
}

fn whole_piece(file: &InputFile) -> Piece {
    Piece { path: file.path.clone(), start: 0, end: file.bytes, compression: file.compression }
}

/// The first `bytes` of a file's text.
fn read_head(file: &InputFile, bytes: u64) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    whole_piece(file).open_unbuffered().ok()?.take(bytes).read_to_end(&mut head).ok()?;
    Some(head)
}

/// Whether a file has the name of a table, or begins like a table with a header.
fn is_table(file: &InputFile) -> bool {
    let extension = file.path.extension().unwrap_or_default();
    TABLE_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
        || read_head(file, HEAD_BYTES)
            .is_some_and(|head| has_header(&String::from_utf8_lossy(&head)))
}

/// Whether the first line of `text` looks like a header. That requires at least two fields, of which at least half look
/// like column names or years, and the line must not start like JSON. In addition, more than 90% of the rows below must
/// have at least as many fields, and must not repeat a column's name in that column.
fn has_header(text: &str) -> bool {
    let lines: Vec<_> = text.lines().take(HEAD_ROWS).collect();
    let [first, rows @ ..] = &lines[..] else { return false };

    let is_name = |name: &&str| {
        let name = name.trim_matches([' ', '"', '#']);
        name.len() <= COLUMN_NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_alphabetic() || c == '_')
    };
    TABLE_DELIMITERS.into_iter().any(|delimiter| {
        let names: Vec<_> = first.split(delimiter).collect();
        let is_row = |line: &&&str| {
            let fields = || line.split(delimiter);
            fields().count() >= names.len()
                && fields().zip(&names).all(|(field, name)| field != *name)
        };
        // Some columns may be named by years, or not at all.
        let is_year = |name: &&&str| matches!(name.trim_matches('"').parse(), Ok(1800..2200));
        let years = names.iter().filter(is_year).count();
        let words = names.iter().copied().filter(is_name).count();
        let has_names = names.len() >= 2 && words > 0 && (words + years) * 2 >= names.len();
        has_names
            && !first.starts_with(['{', '['])
            && rows.iter().filter(is_row).count() * 10 > rows.len() * 9
    })
}

/// Decides whether one process of the map command may read several small files. That is done only if the input has many
/// small files, and the command is known to treat each line independently. If there are many but the command is not
/// known to be safe, suggests `--split lines` to the user. `here` is the command's working directory.
pub(super) fn may_share_processes(input: &JobInput, commands: &Commands, here: &Path) -> bool {
    let is_small = |file: &&InputFile| matches!(file.bytes, Some(1..=SMALL_FILE_BYTES));
    let count = input.files.iter().filter(is_small).count();
    if count < SHARING_FILES_MIN {
        return false;
    }

    // After a zero byte, `grep` treats its input as binary and stops printing matches. In a shared process, that would
    // also lose the matches in the following files.
    let is_safe_for_grep = |file: &InputFile| {
        file.bytes <= Some(SMALL_FILE_BYTES) && has_zero_byte(file) == Some(false)
    };
    let may_share = commands.maps_each_line_alone(here)
        && (!commands.map.contains("grep") || input.files.iter().all(is_safe_for_grep));
    if !may_share {
        output::remark(format!(
            "{count} small files get a map process each; if the map command treats each line by \
             itself, --split lines is faster"
        ));
    }
    may_share
}

/// Whether the text of `file` has a zero byte. `None` if it cannot be read.
fn has_zero_byte(file: &InputFile) -> Option<bool> {
    let mut text = whole_piece(file).open().ok()?;
    loop {
        let bytes = text.fill_buf().ok()?;
        if bytes.is_empty() || bytes.contains(&0) {
            return Some(!bytes.is_empty());
        }
        let length = bytes.len();
        text.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_idioms_for_skipping_a_header_are_recognised() {
        for source in ["tail -n +2 | cut -f1", "sed '1d'", "awk 'FNR > 1'", "next( sys.stdin )"] {
            assert!(expects_header(source), "{source}");
        }
        for source in ["tail -n 2", "sed 11d", "awk 'NR > 100'", "next(groups)"] {
            assert!(!expects_header(source), "{source}");
        }
    }

    #[test]
    fn a_header_is_distinguished_from_logs_prose_and_json() {
        for text in [
            "city,size\nOslo,7\nRome,9\n",
            "Customer Name;2023;2024\nEve;5;6\n",
            "\"a\"\t\"b\"\nx\ty\n",
        ] {
            assert!(has_header(text), "{text}");
        }
        for text in [
            "",
            "one\ntwo\n",
            "Well, then\nshe said\nand left, at last\n",
            "2024-01-01,7\n2024-01-02,8\n",
            "oar\t1\nlock\t1\n",
            "{\"a\":1,\"b\":2}\n{\"a\":3,\"b\":4}\n",
        ] {
            assert!(!has_header(text), "{text}");
        }
    }
}

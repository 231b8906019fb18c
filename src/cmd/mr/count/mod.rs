//! `oarlock mr count`: its command line, and its course from the files to the result.

mod memory;
mod output;
mod timeline;

use std::fs;
use std::io::IsTerminal as _;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use oarlock_mapreduce::engine::count::{self, Column, Counts, Keys, Options};
use oarlock_mapreduce::engine::input::{self, STANDARD_INPUT};

use self::output::Output;
use self::timeline::Timeline;
use crate::cmd::shared::progress::{ProgressReporter, Stream};

/// Count words, lines or fields, as `sort | uniq -c` does, and faster.
///
/// Writes a line for each key, in the order of `LC_ALL=C sort`: the key, a tab, and how often it occurs. With --top the most
/// frequent come first.
///
/// A word is a run of letters of any alphabet, in UTF-8; large and small letters differ. Files packed by gzip or zstd are
/// unpacked; the ends of lines may be those of Windows.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Files, folders with all that is in them, or `-` for standard input, which is read if there are none
    files: Vec<PathBuf>,
    /// Count whole lines
    #[arg(long, group = "keys")]
    lines: bool,
    /// Count field N of each line, from 1; blanks separate fields, unless there is a --delimiter
    #[arg(long, value_name = "N", group = "keys")]
    field: Option<NonZeroUsize>,
    /// Count a column of CSV, by its name in the header row, or by its number if there is no such row
    #[arg(long, value_name = "COLUMN", group = "keys")]
    csv: Option<String>,
    /// Count a value of JSON lines, such as `user.name` or `tags.0`; a name with a dot is written as in `/user.name/x`
    #[arg(long, value_name = "PATH", group = "keys")]
    json: Option<String>,
    /// The character between fields (`\t` is a tab); that of CSV is found in its first row
    #[arg(long, short, value_name = "CHAR", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Write only the N most frequent keys
    #[arg(long, value_name = "N")]
    top: Option<usize>,
    /// Write the result to this file once it is whole; a folder gets it as `mr-out-0`
    #[arg(long, short, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Replace the output file if there is one
    #[arg(long, requires = "output")]
    force: bool,
    /// How many threads count [default: one for each processor]
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,
    /// How much memory to take, such as `256M` or `4G`; what does not fit goes through files [default: half of what is free]
    #[arg(long, value_name = "SIZE", value_parser = memory::parse)]
    memory: Option<usize>,
    /// Write a page that shows which thread did what when
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
    /// Where these files go [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "FOLDER")]
    temporary: Option<PathBuf>,
}

pub(crate) fn run(mut args: Args) -> anyhow::Result<()> {
    let keys = keys(&args)?;
    if args.files.is_empty() {
        if std::io::stdin().is_terminal() {
            bail!(
                "no files were given, and standard input is a terminal; `-` reads it all the same"
            );
        }
        args.files.push(STANDARD_INPUT.into());
    }
    let output = Output::new(args.output.as_deref(), args.force)?;
    let files = input::expand(&args.files)?;

    // The length of a pipe is not known, and does not count.
    let bytes_total: u64 = files.iter().filter_map(|file| file.bytes).sum();
    let bytes_read = AtomicU64::new(0);
    let progress = ProgressReporter::new(Stream::Stderr);
    let on_read = |bytes| {
        let read = bytes_read.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if bytes_total > 0 {
            progress.update(|| progress_line(read, bytes_total, progress.elapsed()));
        }
    };

    let timeline = Timeline::new();
    let defaults = Options::default();
    let counts = count::count(
        &files,
        &Options {
            keys,
            threads: args.threads.map_or(defaults.threads, usize::from),
            memory: args.memory.unwrap_or(defaults.memory),
            folder: args.temporary.unwrap_or(defaults.folder),
            on_read: &on_read,
            on_step: &|step| timeline.add(&step),
        },
    );
    progress.erase();
    let written = write(&counts?, args.top, output);
    if let Some(path) = &args.timeline {
        fs::write(path, timeline.page()).with_context(|| path.display().to_string())?;
    }
    written
}

fn progress_line(bytes_read: u64, bytes_total: u64, elapsed: Duration) -> String {
    let percent = bytes_read.min(bytes_total) * 100 / bytes_total;
    let [read_mb, total_mb] = [bytes_read, bytes_total].map(|bytes| bytes / 1_000_000);
    format!("{percent} %: read {read_mb} of {total_mb} MB in {} s", elapsed.as_secs())
}

fn write(counts: &Counts, top: Option<usize>, mut output: Output) -> anyhow::Result<()> {
    let Some(top) = top else { return output.write_whole(|out| counts.write(out)) };
    let mut lines = Vec::new();
    for (key, count) in counts.top(top).context("the counts cannot be merged")? {
        count::write_line(&mut lines, &key, count);
    }
    output.write_whole(|out| out.write_all(&lines))
}

fn keys(args: &Args) -> anyhow::Result<Keys> {
    let delimiter = args.delimiter;
    if delimiter.is_some() && args.field.is_none() && args.csv.is_none() {
        bail!("--delimiter goes with --field or --csv");
    }
    Ok(if args.lines {
        Keys::Lines
    } else if let Some(number) = args.field {
        Keys::Field { number: number.get(), delimiter }
    } else if let Some(column) = &args.csv {
        let column = column.parse().map_or_else(|_| Column::Name(column.clone()), Column::Number);
        Keys::Csv { column, delimiter }
    } else if let Some(path) = &args.json {
        Keys::Json { path: names(path) }
    } else {
        Keys::Words
    })
}

/// The names in `a.b`, in `.a.b` as `jq` writes it, and in the JSON pointer `/a/b`.
fn names(path: &str) -> Vec<String> {
    let names = |path: &str, separator| path.split(separator).map(str::to_owned).collect();
    match path.strip_prefix('/') {
        Some(pointer) => {
            let names: Vec<String> = names(pointer, '/');
            names.iter().map(|name| name.replace("~1", "/").replace("~0", "~")).collect()
        }
        None => match path.strip_prefix('.').unwrap_or(path) {
            "" => Vec::new(),
            path => names(path, '.'),
        },
    }
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        [byte] if byte.is_ascii() && !b"\n\"".contains(byte) => Ok(*byte),
        b"\\t" => Ok(b'\t'),
        _ => Err("one ASCII character, such as `;` or `\\t`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_line_says_how_much_was_read() {
        let line = progress_line(500_000_000, 2_000_000_000, Duration::from_millis(3900));
        assert_eq!(line, "25 %: read 500 of 2000 MB in 3 s");
    }

    #[test]
    fn paths_into_json_are_written_in_three_ways() {
        assert_eq!(names("a.0.b"), ["a", "0", "b"]);
        assert_eq!(names(".a.b"), ["a", "b"]);
        assert_eq!(names("/a.b/c~1d"), ["a.b", "c/d"]);
        assert!(names(".").is_empty());
    }

    #[test]
    fn a_delimiter_is_one_character() {
        assert_eq!([delimiter(";"), delimiter("\\t"), delimiter("\t")], [Ok(b';'), Ok(9), Ok(9)]);
        for wrong in ["", "ab", "é", "\"", "\n"] {
            assert!(delimiter(wrong).is_err(), "{wrong}");
        }
    }
}

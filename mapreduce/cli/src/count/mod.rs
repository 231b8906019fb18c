//! `oarlock mr count`: parses its options, runs the count, and writes the result.

mod keys;
mod output;
mod timeline;

use std::fs;
use std::io::IsTerminal as _;
use std::num::NonZeroUsize;
use std::path::{self, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use oarlock_cli::output::remark;
use oarlock_cli::progress::{ProgressReporter, Stream};
use oarlock_cli::size;
use oarlock_mapreduce::engine::count::{self, Counts, Keys, Options, Reading, Step};
use oarlock_mapreduce::engine::input::{Encoding, InputFile, STANDARD_INPUT};
use oarlock_mapreduce::engine::spelling::Difference;

use self::keys::KeyArgs;
use self::output::Output;
use self::timeline::Timeline;
use super::inputs::{self, ENCODING_HELP};
use super::spelling::SpellingArgs;

/// Count words, lines or fields, like `sort | uniq -c` but faster.
///
/// Writes a line for each key, in the order of `LC_ALL=C sort`: the key, a tab, and how often the
/// key occurs. With --top, the most frequent keys come first.
///
/// A word is a run of letters of any alphabet, with their accents and other marks; upper and lower
/// case differ. Files may be compressed by gzip, zstd, bzip2 or xz, and have the line ends of any
/// system. Text that is not UTF-8 needs a byte-order mark or --encoding. The result is UTF-8.
#[derive(clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct Args {
    /// Files, folders (read recursively), or `-` for standard input. Without any, standard
    /// input is read.
    files: Vec<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    #[arg(long, value_name = "NAME", default_value = "auto", help = ENCODING_HELP)]
    encoding: Encoding,
    #[command(flatten)]
    spelling: SpellingArgs,
    /// Drop white space around keys, and repeated blanks inside them
    #[arg(long)]
    trim: bool,
    /// Drop a dot at the end of a key
    #[arg(long)]
    trim_dot: bool,
    /// Leave out keys that are empty or white space, such as blank lines
    #[arg(long)]
    skip_empty: bool,
    /// With --csv: leave out rows of totals or units, ruled lines and repeated headers
    #[arg(long, requires = "csv")]
    data_only: bool,
    /// With --csv: quotes are ordinary text, so each line is a row
    #[arg(long, requires = "csv")]
    no_quotes: bool,
    /// With --csv: a quoted field is one value, even if its lines look like rows
    #[arg(long, requires = "csv", conflicts_with = "no_quotes")]
    quotes: bool,
    /// With --json or --csv: leave out records that are not JSON, and a last record that never
    /// ends, and say how many there were
    #[arg(long)]
    skip_bad_records: bool,
    /// With --json: treat `{"a.b": 1}` and `{"a": {"b": 1}}` as the same member
    #[arg(long, requires = "json")]
    merge_dotted: bool,
    /// Write only the N most frequent keys
    #[arg(long, value_name = "N")]
    top: Option<usize>,
    /// Write the complete result to this file, or to `mr-out-0` in it if it is a folder
    #[arg(long, short, value_name = "PATH")]
    output: Option<PathBuf>,
    /// Replace the output file if there is one
    #[arg(long, requires = "output")]
    force: bool,
    /// How many threads count [default: one for each processor]
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,
    /// How much memory to use, such as `256M` or `4G`; counts that do not fit go through temporary
    /// files [default: half of what is free]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    memory: Option<usize>,
    /// The folder for those temporary files [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "FOLDER")]
    temporary: Option<PathBuf>,
    /// Write a web page that shows what each thread did, and when
    #[arg(long, value_name = "FILE")]
    timeline: Option<PathBuf>,
}

impl Args {
    fn reading(&self) -> Reading {
        let mut reading = Reading::default();
        reading.encoding = self.encoding;
        reading.ignored = self.spelling.ignored();
        reading.ignored.extend(self.trim.then_some(Difference::Spaces));
        reading.ignored.extend(self.trim_dot.then_some(Difference::FinalDot));
        reading.skips_empty = self.skip_empty;
        reading.is_data_only = self.data_only;
        reading.has_quotes = (self.quotes || self.no_quotes).then_some(self.quotes);
        reading.skips_bad_records = self.skip_bad_records;
        reading.merges_dotted_names = self.merge_dotted;
        reading.keeps_padding = self.spelling.exact;
        reading.literal_json_path = self.keys.literal_json_path();
        reading
    }
}

pub(crate) fn run(mut args: Args) -> anyhow::Result<()> {
    let keys = args.keys.keys()?;
    let output = Output::new(args.output.as_deref(), args.force)?;
    check_other_paths(&args, &output)?;

    if args.files.is_empty() {
        ensure!(
            !std::io::stdin().is_terminal(),
            "no files were given, and standard input is a terminal; give `-` to read from it anyway"
        );
        args.files.push(STANDARD_INPUT.into());
    }
    let outputs: Vec<&Path> = output.path().into_iter().chain(args.timeline.as_deref()).collect();
    let files = inputs::list(&args.files, &outputs)?;
    if files.is_empty() {
        remark(format!("oarlock: {}", inputs::no_files_in(&args.files)));
    }

    let timeline = args.timeline.is_some().then(Timeline::new);
    let counts = count_files(&files, keys.clone(), &args, timeline.as_ref())?;
    inputs::report_warnings(counts.warnings());
    if !args.spelling.exact {
        for doubt in counts.doubts(&keys).context("the counts cannot be merged")? {
            remark(format!("oarlock: {doubt}"));
        }
    }

    let written = write(&counts, args.top, &output);
    if let Some((path, timeline)) = args.timeline.zip(timeline) {
        fs::write(&path, timeline.page()).with_context(|| path.display().to_string())?;
    }
    written
}

/// Checks the paths given as `--timeline` and `--temporary` before counting starts. Most counts fit into memory and
/// never use the temporary folder, so a problem with that folder is only a warning.
fn check_other_paths(args: &Args, output: &Output) -> anyhow::Result<()> {
    if let Some(timeline) = &args.timeline {
        inputs::check_timeline(timeline)?;
        let output = output.path().map(path::absolute).transpose()?;
        ensure!(
            output != Some(path::absolute(timeline)?),
            "--timeline and --output both name {}",
            timeline.display()
        );
    }
    if let Some(folder) = &args.temporary
        && let Err(error) = inputs::check_writable(folder)
    {
        remark(format!(
            "oarlock: temporary files cannot be written to {}: {error}; the count fails if its keys \
             do not fit into memory",
            folder.display()
        ));
    }
    Ok(())
}

/// Counts, and shows the progress meanwhile.
fn count_files(
    files: &[InputFile],
    keys: Keys,
    args: &Args,
    timeline: Option<&Timeline>,
) -> anyhow::Result<Counts> {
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
    let on_step = |step: Step| {
        if let Some(timeline) = timeline {
            timeline.add(&step);
        }
    };

    let defaults = Options::default();
    let options = Options {
        keys,
        threads: args.threads.map_or(defaults.threads, usize::from),
        memory: args.memory.unwrap_or(defaults.memory),
        folder: args.temporary.clone().unwrap_or(defaults.folder),
        on_read: &on_read,
        on_step: &on_step,
    };
    let counts = count::count(files, &args.reading(), &options);
    progress.erase();
    Ok(counts?)
}

fn progress_line(bytes_read: u64, bytes_total: u64, elapsed: Duration) -> String {
    let percent = bytes_read.min(bytes_total) * 100 / bytes_total;
    let [read_mb, total_mb] = [bytes_read, bytes_total].map(|bytes| bytes / 1_000_000);
    format!("{percent} %: read {read_mb} of {total_mb} MB in {} s", elapsed.as_secs())
}

fn write(counts: &Counts, top: Option<usize>, output: &Output) -> anyhow::Result<()> {
    let Some(top) = top else { return output.write_whole(|out| counts.write(out)) };

    let mut lines = Vec::new();
    for (key, count) in counts.top(top).context("the counts cannot be merged")? {
        count::write_line(&mut lines, &key, count);
    }
    output.write_whole(|out| out.write_all(&lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_line_says_how_much_was_read() {
        let line = progress_line(500_000_000, 2_000_000_000, Duration::from_millis(3900));
        assert_eq!(line, "25 %: read 500 of 2000 MB in 3 s");
    }
}

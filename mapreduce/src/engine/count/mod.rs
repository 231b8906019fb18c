//! Counts the words, lines or fields of files, on all processors and within a memory limit.
//!
//! 1. The threads (`counter`) take blocks of whole records from the inputs (`feed`, `reader`).
//! 2. Each thread finds the keys of its block (`keys`, `rewrite`) and counts them in its own
//!    `table` (`tally`).
//! 3. A full table is written to a file as a sorted run (`spill`).
//! 4. The threads merge the runs, each thread some ranges of keys (`counts`).
//! 5. On request, the result is searched for keys that may be meant as one (`doubts`).
//!
//! ```
//! use oarlock_mapreduce::engine::{count, input};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let files = input::expand(&["Cargo.toml".into()])?;
//! let counts = count::count(&files, &count::Reading::default(), &count::Options::default())?;
//! for (word, number) in counts.top(3)? {
//!     println!("{} {number}", String::from_utf8_lossy(&word));
//! }
//! # Ok(())
//! # }
//! ```

mod block;
mod counter;
mod counts;
mod doubts;
mod feed;
mod findings;
mod keys;
mod options;
mod reader;
mod reading;
mod rewrite;
mod spill;
mod steps;
mod table;
mod tally;
#[cfg(test)]
mod tests;

use oarlock_sync::threads::{ScopedJoinHandle, Thread};

pub use counts::{Counts, write_line};
pub(crate) use keys::words;
pub use keys::{Column, EACH_ELEMENT, Keys};
pub use options::{Options, Step};
pub use reading::Reading;

use self::counter::Counter;
use self::feed::Feed;
use self::findings::{Findings, Mismatch};
use self::options::Budget;
use self::reader::BlockReader;
use self::table::Seed;
use super::Error;
use super::input::{self, InputFile, Warning};

/// Large files are cut into pieces of this length, so that several threads can read at once.
const PIECE_BYTES: u64 = 8 << 20;

/// If the average file has at least this size, the start of every file is checked for non-text formats before counting
/// begins. For smaller files, an early check would take almost as long as the count itself.
const CHECKED_FILE_BYTES_MIN: u64 = 4 << 20;

/// The maximum number of column names to look for in the result when checking for repeated headers. There is more than
/// one name if the input files name the counted column differently.
const COLUMN_NAMES_MAX: usize = 10;

const LITERAL_PATH: &str = "no JSON record has the array elements that the path names, so its \
                            brackets were taken for part of a name; a JSON pointer, as in \
                            `/t[0]`, confirms that";

/// Counts the keys of `files`, which are read as `reading` says.
pub fn count(files: &[InputFile], reading: &Reading, options: &Options) -> Result<Counts, Error> {
    let encoding = reading.encoding;
    let total_bytes: u64 = files.iter().map(|file| file.whole().work()).sum();
    if files.len() > 1 && total_bytes / files.len() as u64 >= CHECKED_FILE_BYTES_MIN {
        input::check_text(files, encoding)?;
    }

    let mut pieces = Vec::new();
    for file in files {
        let may_cut = || BlockReader::may_cut(file, &options.keys, encoding);
        pieces.extend(input::cut(file, PIECE_BYTES, may_cut)?);
    }
    let feed = Feed::new(pieces, reading);

    let budget = Budget::new(options);
    let seed = Seed::random();
    let literal_keys = reading.literal_json_path.clone().map(|path| Keys::Json { path });
    let mut counters = on_threads(0..budget.threads, |thread| {
        let mut guard = feed.stop_unless_done();
        let mut counter =
            Counter::new(thread, options, reading, literal_keys.as_ref(), budget, seed);
        counter.count(&feed)?;
        guard.is_done = true;
        Ok(counter)
    })?;

    let findings = merge_findings(&mut counters)?;

    let must_spill = counters.iter().any(|counter| counter.tally.has_spilled());
    let runs = on_threads(counters, |counter| counter.into_runs(must_spill))?;
    Ok(Counts {
        runs: runs.into_iter().flatten().collect(),
        threads: budget.threads,
        total: findings.total,
        columns: findings.columns.max(1),
        column_names: findings
            .column_names
            .iter()
            .take(COLUMN_NAMES_MAX)
            .map(|names| rewrite::key_of(names, reading))
            .collect(),
        warnings: findings.into_warnings(),
    })
}

/// Merges the warnings and totals of all counting threads.
///
/// If no record had the requested field or JSON path, this switches to the counts for the path's literal meaning, in
/// which `t[0]` is a member's name. If no record matches that either, it fails.
fn merge_findings(counters: &mut [Counter]) -> Result<Findings, Error> {
    let has_match = |counters: &[Counter]| counters.iter().any(|it| it.tally.findings.has_match);
    let mut findings = Findings::default();

    if !has_match(counters)
        && let Some(Mismatch { path, why }) =
            counters.iter_mut().find_map(|counter| counter.tally.findings.mismatch.take())
    {
        counters.iter_mut().try_for_each(Counter::switch_to_literal_path)?;
        if !has_match(counters) {
            return Err(Error::NoMatch { path, why });
        }
        findings.warnings.push(Warning::new(&path, LITERAL_PATH));
    }

    for counter in counters {
        findings.merge(std::mem::take(&mut counter.tally.findings));
    }
    Ok(findings)
}

/// Calls `work` for each of `items`, each on a thread of its own.
fn on_threads<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    Thread::scope(|scope| {
        let work = &work;
        let spawn = |item| Thread::optional("count").spawn_scoped(scope, move || work(item));
        let threads: Result<Vec<_>, _> = items.into_iter().map(spawn).collect();

        let join = |thread: ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.map_err(Error::Thread)?.into_iter().map(join).collect()
    })
}

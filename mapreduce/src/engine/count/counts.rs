//! The result of a count. It consists of *runs*, lists of counts sorted by key, from all threads. The runs are merged
//! when the result is read.
//!
//! To merge in parallel, the key space is divided into ranges. Each thread merges its own ranges without locks, and the
//! caller receives the merged ranges in key order.

use std::cmp::Reverse;
use std::fmt::NumBuffer;
use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::sync_channel;

use oarlock_sync::threads::Thread;

use super::spill::Spill;
use super::table::{Key, Sorted};
use crate::engine::input::Warning;
use crate::engine::runs::{FileCursor, Merge, Records, RunReader, read_number, write_number};

/// The boundaries of the key ranges are chosen from a sample of the keys. This is the sampling interval for a run that
/// is in memory.
const KEYS_PER_SAMPLE: usize = 512;

/// Limits the size of a key range: it contains at most this many sampled keys, multiplied by the number of runs. Small
/// ranges keep each range's result small. Much smaller ones would be wasteful, because a block of a spill file that
/// straddles two ranges is read twice.
const SAMPLES_PER_RUN_MAX: usize = 8;

/// Each thread gets at least this many ranges, so that the threads finish at about the same time.
const RANGES_PER_THREAD_MIN: usize = 4;

/// The candidates for the most frequent keys are pruned when there are at least this many.
const PRUNED_CANDIDATES_MIN: usize = 1024;

/// How often each key occurs.
pub struct Counts {
    pub(super) runs: Vec<Run>,
    pub(super) threads: usize,
    /// The number of keys that were counted, with repetitions.
    pub total: u64,
    /// The number of cells in a key.
    pub(super) columns: usize,
    /// The keys that would be counted if a table's header were repeated among its rows. They are used to warn about
    /// repeated headers.
    pub(super) column_names: Vec<Vec<u8>>,
    pub(super) warnings: Vec<Warning>,
}

/// A list of counts, sorted by key. It is either a thread's final hash table, or a file to which the thread spilled a
/// full table.
pub(super) enum Run {
    Memory(Sorted),
    File(Spill),
}

impl Counts {
    /// Warnings about guesses that were made, and about input that may have been misread, sorted by
    /// file.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Writes a line for each key, in bytewise order: the key, a tab, and its count. A line feed
    /// inside a key is written as `\n`.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let lines_of = |range: &mut KeyRange| {
            let mut lines = Vec::new();
            while let Some((key, count)) = range.next()? {
                write_line(&mut lines, key, count);
            }
            Ok(lines)
        };
        self.each_range(lines_of, |lines| out.write_all(&lines))
    }

    /// The `count` most frequent keys, the most frequent one first. Keys that are equally frequent
    /// are in bytewise order.
    pub fn top(&self, count: usize) -> io::Result<Vec<(Vec<u8>, u64)>> {
        let prune = |top: &mut Vec<(Vec<u8>, u64)>| {
            top.sort_by(|a, b| (Reverse(a.1), &a.0).cmp(&(Reverse(b.1), &b.0)));
            top.truncate(count);
        };

        let top_of = |range: &mut KeyRange| {
            let mut top = Vec::new();
            // A later key must be more frequent than this to displace a candidate.
            let mut threshold = 0;
            while let Some((key, occurrences)) = range.next()? {
                if occurrences > threshold {
                    top.push((key.to_vec(), occurrences));
                }
                if top.len() >= count.saturating_mul(2).max(PRUNED_CANDIDATES_MIN) {
                    prune(&mut top);
                    threshold = top.last().filter(|_| top.len() == count).map_or(0, |last| last.1);
                }
            }
            prune(&mut top);
            Ok(top)
        };

        let mut overall = Vec::new();
        self.each_range(top_of, |top| {
            overall.extend(top);
            prune(&mut overall);
            Ok(())
        })?;
        Ok(overall)
    }

    /// Calls `merge` for each range on the merging threads, and `take` for each result on this
    /// thread, in key order. The ranges are assigned to the threads round-robin.
    pub(super) fn each_range<T: Send>(
        &self,
        merge: impl Fn(&mut KeyRange) -> io::Result<T> + Sync,
        mut take: impl FnMut(T) -> io::Result<()>,
    ) -> io::Result<()> {
        let bounds = self.bounds();
        let ranges = bounds.len() + 1;
        let threads = self.threads.min(ranges);
        let merge_range = |range: usize| {
            let from = if range == 0 { &[][..] } else { &bounds[range - 1] };
            let to = bounds.get(range).map(Vec::as_slice);
            merge(&mut KeyRange::new(&self.runs, from, to)?)
        };

        Thread::scope(|scope| {
            let mut receivers = Vec::new();
            for thread in 0..threads {
                let (sender, receiver) = sync_channel(1);
                receivers.push(receiver);
                let merge_range = &merge_range;
                Thread::optional("count-merge").spawn_scoped(scope, move || {
                    for range in (thread..ranges).step_by(threads) {
                        // Sending fails once the caller has returned with an error.
                        if sender.send(merge_range(range)).is_err() {
                            return;
                        }
                    }
                })?;
            }

            for range in 0..ranges {
                let panicked = |_| io::Error::other("a merging thread has panicked");
                take(receivers[range % threads].recv().map_err(panicked)??)?;
            }
            Ok(())
        })
    }

    /// The bounds that divide the keys into ranges of about equal size.
    pub(super) fn bounds(&self) -> Vec<Vec<u8>> {
        let mut samples: Vec<Vec<u8>> = Vec::new();
        for run in &self.runs {
            match run {
                Run::Memory(sorted) => {
                    let indexes = (0..sorted.len()).step_by(KEYS_PER_SAMPLE);
                    for (key, _) in indexes.filter_map(|index| sorted.get(index)) {
                        samples.push(key.to_vec());
                    }
                }
                Run::File(spill) => samples.extend(spill.samples().map(<[u8]>::to_vec)),
            }
        }
        samples.sort_unstable();

        let step_max = SAMPLES_PER_RUN_MAX * self.runs.len().max(1);
        let step = (samples.len() / (RANGES_PER_THREAD_MIN * self.threads)).clamp(1, step_max);
        let mut bounds: Vec<_> = samples.into_iter().skip(step).step_by(step).collect();
        bounds.dedup();
        bounds
    }
}

/// Appends the line for `key` to `lines`, in the format of [`Counts::write`].
pub fn write_line(lines: &mut Vec<u8>, key: &[u8], count: u64) {
    let mut parts = key.split(|&byte| byte == b'\n');
    lines.extend_from_slice(parts.next().unwrap_or_default());
    for part in parts {
        lines.extend_from_slice(b"\\n");
        lines.extend_from_slice(part);
    }
    lines.push(b'\t');
    lines.extend_from_slice(count.format_into(&mut NumBuffer::new()).as_bytes());
    lines.push(b'\n');
}

/// The keys of one range, each with the sum of its counts in all runs.
pub(super) struct KeyRange<'a> {
    merge: Merge<Cursor<'a>>,
    /// The first key of the next range.
    to: Option<&'a [u8]>,
    /// The key that was returned last.
    key: Vec<u8>,
    /// The key that follows `key`. Its first record has already been read from the merge, and `next_count` is that
    /// record's count.
    next: Vec<u8>,
    next_count: u64,
}

impl<'a> KeyRange<'a> {
    pub(super) fn new(runs: &'a [Run], from: &'a [u8], to: Option<&'a [u8]>) -> io::Result<Self> {
        let merge = Merge::new(runs.iter().map(|run| Cursor::new(run, from)).collect())?;
        Ok(Self { merge, to, key: Vec::new(), next: Vec::new(), next_count: 0 })
    }

    pub(super) fn next(&mut self) -> io::Result<Option<(&[u8], u64)>> {
        let mut total = std::mem::take(&mut self.next_count);
        std::mem::swap(&mut self.key, &mut self.next);

        while let Some((key, value)) = self.merge.next()? {
            if self.to.is_some_and(|to| key >= to) {
                break;
            }
            let count = read_number(value, &mut 0).ok_or(ErrorKind::InvalidData)?;
            if total > 0 && key != self.key {
                self.next.clear();
                self.next.extend_from_slice(key);
                self.next_count = count;
                break;
            }
            if total == 0 {
                self.key.clear();
                self.key.extend_from_slice(key);
            }
            total += count;
        }
        Ok((total > 0).then_some((&self.key, total)))
    }
}

/// Reads a run, beginning at a given key.
enum Cursor<'a> {
    Memory { sorted: &'a Sorted, next: usize, key: Key<'a>, count: Vec<u8> },
    File { run: RunReader<FileCursor>, from: &'a [u8] },
}

impl<'a> Cursor<'a> {
    fn new(run: &'a Run, from: &'a [u8]) -> Self {
        match run {
            Run::Memory(sorted) => {
                let next = sorted.index_of(from);
                Self::Memory { sorted, next, key: Key::Long(&[]), count: Vec::new() }
            }
            Run::File(spill) => Self::File { run: spill.read_from(from), from },
        }
    }
}

impl Records for Cursor<'_> {
    fn advance(&mut self) -> io::Result<bool> {
        match self {
            Self::Memory { sorted, next, key, count } => {
                let Some(entry) = sorted.get(*next) else { return Ok(false) };
                *next += 1;
                *key = entry.0;
                count.clear();
                write_number(count, entry.1);
                Ok(true)
            }
            Self::File { run, from } => {
                // The run is read from the start of a block, which may have keys before `from`.
                while run.advance()? {
                    if run.key() >= *from {
                        *from = &[];
                        return Ok(true);
                    }
                }
                Ok(false)
            }
        }
    }

    fn key(&self) -> &[u8] {
        match self {
            Self::Memory { key, .. } => key,
            Self::File { run, .. } => run.key(),
        }
    }

    fn value(&self) -> &[u8] {
        match self {
            Self::Memory { count, .. } => count,
            Self::File { run, .. } => run.value(),
        }
    }
}

//! The result: the counts of all threads, merged as they are asked for.
//!
//! The keys are cut into ranges. Each thread merges its ranges alone, without locks, and the caller gets their results in order.

use std::cmp::Reverse;
use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::sync_channel;
use std::thread;

use super::spill::Spill;
use super::table::{Key, Sorted};
use crate::engine::input::Warning;
use crate::engine::runs::{From, Merge, Records, RunReader, read_number, write_number};

/// There is a sample of the keys for about as many entries.
const SAMPLE_ENTRIES: usize = 512;
/// A range has at most so many samples for each run, which is little memory and few blocks that two threads read.
const SAMPLES_MAX: usize = 8;

/// How often each key occurs.
pub struct Counts {
    pub(super) runs: Vec<Run>,
    pub(super) threads: usize,
    /// How many keys were counted, the same ones as often as they occur.
    pub total: u64,
    pub(super) warnings: Vec<Warning>,
}

/// The counts of one thread, or a part of them.
pub(super) enum Run {
    Memory(Sorted),
    File(Spill),
}

impl Counts {
    /// The guesses that were made about the inputs, and the doubts about them, sorted by file.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Writes a line for each key, in the order of their bytes: the key, a tab, and its count. Line ends inside a key are written
    /// as `\n`.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let lines = |merge: &mut Range| {
            let mut lines = Vec::new();
            while let Some((key, count)) = merge.next()? {
                write_line(&mut lines, key, count);
            }
            Ok(lines)
        };
        self.each_range(lines, |lines| out.write_all(&lines))
    }

    /// The `count` keys that occur most often, the first of them first; of equally frequent ones those that come first in the
    /// order of their bytes.
    pub fn top(&self, count: usize) -> io::Result<Vec<(Vec<u8>, u64)>> {
        let keep = |top: &mut Vec<(Vec<u8>, u64)>| {
            top.sort_by(|a, b| (Reverse(a.1), &a.0).cmp(&(Reverse(b.1), &b.0)));
            top.truncate(count);
        };
        let top_of_range = |merge: &mut Range| {
            let mut top = Vec::new();
            let mut least = 0;
            while let Some((key, number)) = merge.next()? {
                if number > least {
                    top.push((key.to_vec(), number));
                }
                if top.len() >= count.saturating_mul(2).max(1024) {
                    keep(&mut top);
                    least = top.last().filter(|_| top.len() == count).map_or(0, |last| last.1);
                }
            }
            keep(&mut top);
            Ok(top)
        };
        let mut all = Vec::new();
        self.each_range(top_of_range, |top| {
            all.extend(top);
            keep(&mut all);
            Ok(())
        })?;
        Ok(all)
    }

    /// Lets the threads `merge` each range, and gives `take` the results in the order of the keys.
    fn each_range<T: Send>(
        &self,
        merge: impl Fn(&mut Range) -> io::Result<T> + Sync,
        mut take: impl FnMut(T) -> io::Result<()>,
    ) -> io::Result<()> {
        let bounds = self.bounds();
        let threads = self.threads.min(bounds.len() + 1);
        thread::scope(|scope| {
            let results: Vec<_> = (0..threads)
                .map(|thread| {
                    let (sender, results) = sync_channel(1);
                    let (bounds, merge) = (&bounds, &merge);
                    scope.spawn(move || {
                        for range in (thread..=bounds.len()).step_by(threads) {
                            let from = if range == 0 { &[][..] } else { &bounds[range - 1] };
                            let to = bounds.get(range).map(Vec::as_slice);
                            let result =
                                Range::new(&self.runs, from, to).and_then(|mut r| merge(&mut r));
                            // The caller has failed.
                            if sender.send(result).is_err() {
                                return;
                            }
                        }
                    });
                    results
                })
                .collect();
            for range in 0..=bounds.len() {
                let gone = |_| io::Error::other("a thread that merged has panicked");
                take(results[range % threads].recv().map_err(gone)??)?;
            }
            Ok(())
        })
    }

    /// Keys that cut all into ranges of about equal length.
    fn bounds(&self) -> Vec<Vec<u8>> {
        let mut samples: Vec<Vec<u8>> = Vec::new();
        for run in &self.runs {
            match run {
                Run::Memory(sorted) => {
                    let places = (0..sorted.len()).step_by(SAMPLE_ENTRIES);
                    samples.extend(places.filter_map(|place| Some(sorted.get(place)?.0.to_vec())));
                }
                Run::File(spill) => samples.extend(spill.samples().map(<[u8]>::to_vec)),
            }
        }
        samples.sort_unstable();
        let each =
            (samples.len() / (4 * self.threads)).clamp(1, SAMPLES_MAX * self.runs.len().max(1));
        let mut bounds: Vec<_> = samples.into_iter().skip(each).step_by(each).collect();
        bounds.dedup();
        bounds
    }
}

/// Adds a line of the result to `lines`.
pub fn write_line(lines: &mut Vec<u8>, key: &[u8], count: u64) {
    let mut parts = key.split(|&byte| byte == b'\n');
    lines.extend_from_slice(parts.next().unwrap_or_default());
    for part in parts {
        lines.extend_from_slice(b"\\n");
        lines.extend_from_slice(part);
    }
    lines.push(b'\t');
    lines.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    lines.push(b'\n');
}

/// The keys from one to another, each once.
struct Range<'a> {
    merge: Merge<Cursor<'a>>,
    to: Option<&'a [u8]>,
    /// The key that was given out last, and the one behind it, of which some was read already.
    key: Vec<u8>,
    next: Vec<u8>,
    next_count: u64,
}

impl<'a> Range<'a> {
    fn new(runs: &'a [Run], from: &'a [u8], to: Option<&'a [u8]>) -> io::Result<Self> {
        let merge = Merge::new(runs.iter().map(|run| Cursor::new(run, from)).collect())?;
        let (key, next) = (Vec::new(), Vec::new());
        Ok(Self { merge, to, key, next, next_count: 0 })
    }

    fn next(&mut self) -> io::Result<Option<(&[u8], u64)>> {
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

/// Goes through a run from a key on.
enum Cursor<'a> {
    Memory { sorted: &'a Sorted, next: usize, key: Key<'a>, count: Vec<u8> },
    File { run: RunReader<From>, from: &'a [u8] },
}

impl<'a> Cursor<'a> {
    fn new(run: &'a Run, from: &'a [u8]) -> Self {
        match run {
            Run::Memory(sorted) => {
                let (next, key) = (sorted.place_of(from), Key::Long(&[]));
                Self::Memory { sorted, next, key, count: Vec::new() }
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

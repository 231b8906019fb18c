//! The work of one counting thread: it takes blocks from the feed, adds their keys to its table,
//! and spills the table when that is full.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use super::block::{Block, Flaw};
use super::counts::Run;
use super::feed::Feed;
use super::options::{Budget, Options, Reading, Step};
use super::reader::Source;
use super::spill::Spill;
use super::table::{Seed, Table};
use crate::engine::Error;
use crate::engine::input::Warning;
use crate::engine::spelling::fold;

pub(super) struct Counter<'a> {
    /// The number of this thread.
    thread: usize,
    options: &'a Options<'a>,
    reading: &'a Reading,
    record_bytes_max: usize,
    table: Table,
    spills: Vec<Spill>,
    /// The input of the current step, and when the step began.
    step: Option<(Arc<Source>, Instant)>,
    pub(super) findings: Findings,
}

/// What a thread has learned about the input, beside the counts.
#[derive(Default)]
pub(super) struct Findings {
    /// The number of keys, with repetitions.
    pub(super) total: u64,
    pub(super) warnings: Vec<Warning>,
    /// The names that the counted column has in the headers of the tables.
    pub(super) column_names: BTreeSet<String>,
    /// The first suspect record of each file.
    suspects: BTreeMap<PathBuf, Suspect>,
    /// Whether a record had the field or path that is counted.
    pub(super) has_match: bool,
    /// The error to report if no thread finds such a record.
    pub(super) mismatch: Option<Error>,
}

/// A record that was counted, but may have been misread.
struct Suspect {
    source: Arc<Source>,
    offset: u64,
    why: String,
}

impl<'a> Counter<'a> {
    pub(super) fn new(
        thread: usize,
        options: &'a Options<'a>,
        reading: &'a Reading,
        budget: Budget,
        seed: Seed,
    ) -> Self {
        Self {
            thread,
            options,
            reading,
            record_bytes_max: budget.record_bytes_max,
            table: Table::new(seed, budget.table_bytes),
            spills: Vec::new(),
            step: None,
            findings: Findings::default(),
        }
    }

    /// Counts blocks until the feed has no more.
    pub(super) fn count(&mut self, feed: &Feed) -> Result<(), Error> {
        let mut block = Block::default();
        let mut spans = Vec::new();

        while let Some(mut reader) = feed.take()? {
            let has_block = reader.read(&mut block, &self.options.keys, self.record_bytes_max)?;
            (self.options.on_read)(reader.newly_taken());

            if has_block {
                let source = reader.source.clone();
                feed.give_back(reader);
                self.begin_step(&source);
                self.count_block(&mut block, &mut spans, &source)?;
            } else {
                feed.end();
                self.findings.column_names.extend(reader.column_name.take());
                self.findings.warnings.extend(reader.into_warnings());
            }
        }
        self.end_step();
        Ok(())
    }

    fn count_block(
        &mut self,
        block: &mut Block,
        spans: &mut Vec<u32>,
        source: &Arc<Source>,
    ) -> Result<(), Error> {
        let keys = &self.options.keys;
        let block_offset = block.offset;
        let found = keys.find(block, self.reading.keeps_padding, spans);
        let mut found =
            found.map_err(|Flaw { at, why }| source.error(block_offset + at as u64, why))?;

        if let Some(Flaw { at, why }) = found.suspect.take() {
            let offset = block_offset + at as u64;
            self.findings.add_suspect(Suspect { source: source.clone(), offset, why });
        }
        if !self.findings.has_match {
            self.findings.has_match = keys.has_match(block);
            if !self.findings.has_match && self.findings.mismatch.is_none() {
                let path = source.piece.path.clone();
                self.findings.mismatch =
                    keys.mismatch(block).map(|why| Error::NoMatch { path, why });
            }
        }

        if self.reading.skips_empty || !self.reading.ignored.is_empty() {
            spans.truncate(found.span_numbers);
            rewrite_keys(block, spans, self.reading);
            found.span_numbers = spans.len();
        }

        let mut spans = &spans[..found.span_numbers];
        self.findings.total += spans.len() as u64 / 2;
        while !spans.is_empty() {
            let taken = self.table.add(&block.bytes, spans);
            spans = &spans[taken..];
            if !spans.is_empty() {
                self.spill()?;
                self.begin_step(source);
            }
        }
        Ok(())
    }

    /// Begins a step for `source`, unless the current step is for the same file.
    fn begin_step(&mut self, source: &Arc<Source>) {
        let path = &source.piece.path;
        if self.step.as_ref().is_none_or(|(current, _)| current.piece.path != *path) {
            self.end_step();
            self.step = Some((source.clone(), Instant::now()));
        }
    }

    fn end_step(&mut self) {
        if let Some((source, began)) = self.step.take() {
            self.report_step(Some(source.piece.path.clone()), began);
        }
    }

    fn report_step(&self, file: Option<PathBuf>, began: Instant) {
        (self.options.on_step)(Step { thread: self.thread, file, began, ended: Instant::now() });
    }

    /// Writes the table to a file, and empties it.
    fn spill(&mut self) -> Result<(), Error> {
        self.end_step();
        let began = Instant::now();
        let folder = &self.options.folder;

        let spill = self.table.drain(|sorted| Spill::write(sorted, folder));
        let spill = spill.map_err(|error| Error::Intermediate { path: folder.clone(), error })?;
        self.spills.push(spill);

        self.report_step(None, began);
        Ok(())
    }

    pub(super) fn has_spilled(&self) -> bool {
        !self.spills.is_empty()
    }

    /// Sorts the table, and returns all runs of this thread. With `must_spill`, the table goes to
    /// a file, too, so that its memory is free for the merge.
    pub(super) fn into_runs(mut self, must_spill: bool) -> Result<Vec<Run>, Error> {
        if must_spill && !self.table.is_empty() {
            self.spill()?;
        }

        let mut runs: Vec<_> = self.spills.drain(..).map(Run::File).collect();
        if !self.table.is_empty() {
            let began = Instant::now();
            runs.push(Run::Memory(self.table.take_sorted()));
            self.report_step(None, began);
        }
        Ok(runs)
    }
}

/// Gives the keys at `spans` the spelling that `reading` asks for, and drops the empty ones if it
/// asks for that.
fn rewrite_keys(block: &mut Block, spans: &mut Vec<u32>, reading: &Reading) {
    let pairs = spans.as_chunks_mut::<2>().0;
    let mut kept = 0;
    for index in 0..pairs.len() {
        let [start, end] = pairs[index];
        let key = fold(&block.bytes[start as usize..end as usize], &reading.ignored);
        if reading.skips_empty && key.trim_ascii().is_empty() {
            continue;
        }
        pairs[kept] = match key {
            Cow::Borrowed(_) => [start, end],
            Cow::Owned(key) => block.add(&key),
        };
        kept += 1;
    }
    spans.truncate(2 * kept);
}

impl Findings {
    /// Adds the findings of another thread.
    pub(super) fn merge(&mut self, other: Self) {
        self.total += other.total;
        self.warnings.extend(other.warnings);
        other.suspects.into_values().for_each(|suspect| self.add_suspect(suspect));
        self.column_names.extend(other.column_names);
        self.has_match |= other.has_match;
        self.mismatch = self.mismatch.take().or(other.mismatch);
    }

    fn add_suspect(&mut self, suspect: Suspect) {
        let path = &suspect.source.piece.path;
        if self.suspects.get(path).is_none_or(|first| suspect.offset < first.offset) {
            self.suspects.insert(path.clone(), suspect);
        }
    }

    /// All warnings, sorted by file, and each only once.
    pub(super) fn into_warnings(self) -> Vec<Warning> {
        let mut warnings = self.warnings;
        for (path, Suspect { source, offset, why }) in self.suspects {
            warnings.push(Warning { path, place: Some(source.place(offset)), text: why });
        }
        warnings.sort();
        warnings.dedup();
        warnings
    }
}

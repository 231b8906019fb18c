//! One thread's counts for one kind of key. They consist of a hash table, and the sorted files to which the table was
//! spilled each time it was full.

use std::path::Path;
use std::sync::Arc;

use super::block::{Block, InputProblem};
use super::counts::Run;
use super::findings::{Findings, Mismatch, Suspect};
use super::keys::Keys;
use super::reader::Source;
use super::reading::Reading;
use super::rewrite::rewrite_keys;
use super::spill::Spill;
use super::steps::Steps;
use super::table::Table;
use crate::engine::Error;

pub(super) struct Tally<'a> {
    keys: &'a Keys,
    reading: &'a Reading,
    /// The folder for the spills.
    folder: &'a Path,
    table: Table,
    spills: Vec<Spill>,
    pub(super) findings: Findings,
}

impl<'a> Tally<'a> {
    pub(super) fn new(
        keys: &'a Keys,
        reading: &'a Reading,
        folder: &'a Path,
        table: Table,
    ) -> Self {
        Self { keys, reading, folder, table, spills: Vec::new(), findings: Findings::default() }
    }

    /// Counts the keys of `block`, which comes from `source`. `spans` is scratch space.
    pub(super) fn add(
        &mut self,
        block: &mut Block,
        spans: &mut Vec<u32>,
        source: &Arc<Source>,
        steps: &mut Steps,
    ) -> Result<(), Error> {
        let keys = self.keys;
        let block_offset = block.offset;
        let found = keys.find(block, self.reading, spans);
        let found = found
            .map_err(|InputProblem { at, why }| source.error(block_offset + at as u64, why))?;

        let suspect_of = |InputProblem { at, why }| Suspect {
            source: source.clone(),
            offset: block_offset + at as u64,
            why,
        };
        for problem in found.suspects {
            self.findings.add_suspect(suspect_of(problem));
        }
        if let Some((first, records)) = found.skipped {
            self.findings.add_skipped(suspect_of(first), records);
        }
        if !self.findings.has_match {
            self.findings.has_match = keys.has_match(block, self.reading);
            if !self.findings.has_match && self.findings.mismatch.is_none() {
                let path = source.piece.path.clone();
                self.findings.mismatch = keys.mismatch(block).map(|why| Mismatch { path, why });
            }
        }

        self.findings.columns = self.findings.columns.max(block.layout.csv.len());
        let mut spans = rewrite_keys(block, &mut spans[..found.span_numbers], self.reading);
        self.findings.total += spans.len() as u64 / 2;
        while !spans.is_empty() {
            let taken = self.table.add(&block.bytes, spans);
            spans = &spans[taken..];
            if !spans.is_empty() {
                self.spill(steps)?;
                steps.begin(source);
            }
        }
        Ok(())
    }

    /// Writes the table to a file, and empties it.
    fn spill(&mut self, steps: &mut Steps) -> Result<(), Error> {
        let folder = self.folder;
        let spill = steps.sorting(|| self.table.drain(|sorted| Spill::write(sorted, folder)));
        let spill =
            spill.map_err(|error| Error::Intermediate { path: folder.to_owned(), error })?;
        self.spills.push(spill);
        Ok(())
    }

    pub(super) fn has_spilled(&self) -> bool {
        !self.spills.is_empty()
    }

    /// Sorts the hash table, and returns all of this thread's counts as sorted runs. If `must_spill` is set, the table
    /// is written to a file too, which frees its memory for the merge.
    pub(super) fn into_runs(
        mut self,
        must_spill: bool,
        steps: &mut Steps,
    ) -> Result<Vec<Run>, Error> {
        if must_spill && !self.table.is_empty() {
            self.spill(steps)?;
        }

        let mut runs: Vec<_> = self.spills.drain(..).map(Run::File).collect();
        if !self.table.is_empty() {
            runs.push(Run::Memory(steps.sorting(|| self.table.take_sorted())));
        }
        Ok(runs)
    }
}

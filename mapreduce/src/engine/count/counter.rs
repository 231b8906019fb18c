//! The work of one counting thread. It takes blocks of input from the shared `Feed`, and adds their keys to its own
//! counts, a `Tally`.
//!
//! The JSON path `t[0]` is ambiguous. It normally means element 0 of the array `t`. If no record in the whole input has
//! such an element, it is taken literally instead, as a member named `t[0]`.
//!
//! Which meaning applies is known only at the end, and standard input cannot be read twice. A thread therefore keeps a
//! tally for each meaning until it finds a match for the normal one. Until then, the only key in the normal tally is
//! `null`, so the two tallies need no more memory than one.

use std::sync::Arc;

use super::block::Block;
use super::counts::Run;
use super::feed::Feed;
use super::keys::Keys;
use super::options::{Budget, Options};
use super::reader::Source;
use super::reading::Reading;
use super::steps::Steps;
use super::table::{Seed, Table};
use super::tally::Tally;
use crate::engine::Error;

pub(super) struct Counter<'a> {
    options: &'a Options<'a>,
    reading: &'a Reading,
    record_bytes_max: usize,
    steps: Steps<'a>,
    pub(super) tally: Tally<'a>,
    /// The counts for the literal meaning of the JSON path. They are dropped as soon as a record matches the normal
    /// meaning. An error is stored here instead of being returned, because it matters only if the literal meaning is
    /// used in the end.
    literal_tally: Option<Result<Tally<'a>, Error>>,
}

impl<'a> Counter<'a> {
    pub(super) fn new(
        thread: usize,
        options: &'a Options<'a>,
        reading: &'a Reading,
        literal_keys: Option<&'a Keys>,
        budget: Budget,
        seed: Seed,
    ) -> Self {
        let tally_of =
            |keys| Tally::new(keys, reading, &options.folder, Table::new(seed, budget.table_bytes));
        Self {
            options,
            reading,
            record_bytes_max: budget.record_bytes_max,
            steps: Steps::new(thread, options.on_step),
            tally: tally_of(&options.keys),
            literal_tally: literal_keys.map(tally_of).map(Ok),
        }
    }

    /// Counts blocks until the feed has no more.
    pub(super) fn count(&mut self, feed: &Feed) -> Result<(), Error> {
        let mut block = Block::default();
        let mut spans = Vec::new();

        while let Some(mut reader) = feed.take()? {
            let has_block =
                reader.read(&mut block, &self.options.keys, self.reading, self.record_bytes_max)?;
            (self.options.on_read)(reader.newly_taken());

            if has_block {
                let source = reader.source.clone();
                feed.give_back(reader);
                self.steps.begin(&source);
                self.count_block(&mut block, &mut spans, &source)?;
            } else {
                feed.end();
                self.tally.findings.column_names.extend(reader.column_names.take());
                self.tally.findings.warnings.extend(reader.into_warnings());
            }
        }
        self.steps.end();
        Ok(())
    }

    fn count_block(
        &mut self,
        block: &mut Block,
        spans: &mut Vec<u32>,
        source: &Arc<Source>,
    ) -> Result<(), Error> {
        self.tally.add(block, spans, source, &mut self.steps)?;

        if self.tally.findings.has_match {
            self.literal_tally = None;
        } else if let Some(Ok(tally)) = &mut self.literal_tally
            && let Err(error) = tally.add(block, spans, source, &mut self.steps)
        {
            self.literal_tally = Some(Err(error));
        }
        Ok(())
    }

    /// Replaces `tally` with the counts for the literal meaning of the JSON path. This is called if no thread has found
    /// a match for the normal meaning. The warnings about the input files are kept.
    pub(super) fn switch_to_literal_path(&mut self) -> Result<(), Error> {
        if let Some(mut tally) = self.literal_tally.take().transpose()? {
            tally.findings.warnings.append(&mut self.tally.findings.warnings);
            self.tally = tally;
        }
        Ok(())
    }

    /// The runs of this thread; see [`Tally::into_runs`].
    pub(super) fn into_runs(mut self, must_spill: bool) -> Result<Vec<Run>, Error> {
        self.tally.into_runs(must_spill, &mut self.steps)
    }
}

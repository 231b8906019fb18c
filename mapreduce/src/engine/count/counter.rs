//! The work of one counting thread: it takes blocks from the feed, and adds their keys to its
//! tally.

use super::block::Block;
use super::counts::Run;
use super::feed::Feed;
use super::options::{Budget, Options, Reading};
use super::steps::Steps;
use super::table::{Seed, Table};
use super::tally::Tally;
use crate::engine::Error;

pub(super) struct Counter<'a> {
    options: &'a Options<'a>,
    record_bytes_max: usize,
    steps: Steps<'a>,
    pub(super) tally: Tally<'a>,
}

impl<'a> Counter<'a> {
    pub(super) fn new(
        thread: usize,
        options: &'a Options<'a>,
        reading: &'a Reading,
        budget: Budget,
        seed: Seed,
    ) -> Self {
        let tally_of =
            |keys| Tally::new(keys, reading, &options.folder, Table::new(seed, budget.table_bytes));
        Self {
            options,
            record_bytes_max: budget.record_bytes_max,
            steps: Steps::new(thread, options.on_step),
            tally: tally_of(&options.keys),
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
                self.steps.begin(&source);
                self.tally.add(&mut block, &mut spans, &source, &mut self.steps)?;
            } else {
                feed.end();
                self.tally.findings.column_names.extend(reader.column_name.take());
                self.tally.findings.warnings.extend(reader.into_warnings());
            }
        }
        self.steps.end();
        Ok(())
    }

    /// The runs of this thread; see [`Tally::into_runs`].
    pub(super) fn into_runs(mut self, must_spill: bool) -> Result<Vec<Run>, Error> {
        self.tally.into_runs(must_spill, &mut self.steps)
    }
}

//! Collects the steps of the counting threads as the bars of the `--timeline` page.

use std::time::Instant;

use oarlock_mapreduce::engine::count::Step;
use oarlock_mapreduce::timeline::{Bar, Colour, page};
use parking_lot::Mutex;

pub(super) struct Timeline {
    began: Instant,
    bars: Mutex<Vec<Bar>>,
}

impl Timeline {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), bars: Mutex::default() }
    }

    pub(super) fn add(&self, step: &Step) {
        let (label, colour) = match &step.file {
            Some(file) => (format!("count {}", file.display()), Colour::Map),
            None => ("sort the counts".to_owned(), Colour::Reduce),
        };
        let row = format!("thread {}", step.thread + 1);
        let begin = self.millis(step.began);
        let end = self.millis(step.ended);
        self.bars.lock().push(Bar { row, label, begin, end, colour });
    }

    /// Renders the timeline as a web page. Call this right after the result has been written: the time between the
    /// threads' last step and this call is drawn as the "merge and write" bar.
    pub(super) fn page(&self) -> String {
        let mut bars = self.bars.lock();
        let begin = bars.iter().map(|bar| bar.end).max().unwrap_or_default();
        let end = self.millis(Instant::now());
        let row = "result".to_owned();
        let label = "merge and write".to_owned();
        bars.push(Bar { row, label, begin, end, colour: Colour::Reduce });
        page("oarlock mr count", &bars)
    }

    fn millis(&self, moment: Instant) -> u64 {
        moment.duration_since(self.began).as_millis() as u64
    }
}

//! Reports to the caller of a count what each thread is doing and when, for the timeline.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use super::options::Step;
use super::reader::Source;

/// Reports the steps of one thread. Its steps never overlap.
pub(super) struct Steps<'a> {
    /// The number of the thread.
    thread: usize,
    on_step: &'a (dyn Fn(Step) + Sync),
    /// The input that is being counted, and since when.
    current: Option<(Arc<Source>, Instant)>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(thread: usize, on_step: &'a (dyn Fn(Step) + Sync)) -> Self {
        Self { thread, on_step, current: None }
    }

    /// Begins a step for `source`, unless the current step is for the same file.
    pub(super) fn begin(&mut self, source: &Arc<Source>) {
        let path = &source.piece.path;
        if self.current.as_ref().is_none_or(|(current, _)| current.piece.path != *path) {
            self.end();
            self.current = Some((source.clone(), Instant::now()));
        }
    }

    pub(super) fn end(&mut self) {
        if let Some((source, began)) = self.current.take() {
            self.report(Some(source.piece.path.clone()), began);
        }
    }

    /// Ends the current step, and calls `sort` as a step of its own.
    pub(super) fn sorting<T>(&mut self, sort: impl FnOnce() -> T) -> T {
        self.end();
        let began = Instant::now();
        let sorted = sort();
        self.report(None, began);
        sorted
    }

    fn report(&self, file: Option<PathBuf>, began: Instant) {
        (self.on_step)(Step { thread: self.thread, file, began, ended: Instant::now() });
    }
}

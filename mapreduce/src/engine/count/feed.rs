//! Hands the pieces of the input to the threads, block by block.
//!
//! A thread takes a reader, reads one block, gives the reader back, and only then counts the block.
//! So several threads count even a single compressed file, and take turns at decompressing it. No
//! more readers are open than there are threads.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

use super::reader::BlockReader;
use super::reading::Reading;
use crate::engine::Error;
use crate::engine::input::Piece;

pub(super) struct Feed {
    reading: Reading,
    state: Mutex<State>,
    /// Signalled when a reader is given back or has ended, and when the feed is stopped.
    changed: Condvar,
}

struct State {
    /// The open readers that no thread is using.
    idle: Vec<BlockReader>,
    /// The pieces that are not open yet.
    waiting: VecDeque<Piece>,
    /// The number of threads that have a reader.
    reading: usize,
    is_stopped: bool,
}

impl Feed {
    pub(super) fn new(pieces: Vec<Piece>, reading: &Reading) -> Self {
        let state =
            State { idle: Vec::new(), waiting: pieces.into(), reading: 0, is_stopped: false };
        Self { reading: reading.clone(), state: Mutex::new(state), changed: Condvar::new() }
    }

    /// The reader of the next block, or `None` when all input has been read. The caller must then
    /// call [`give_back`](Self::give_back) or [`end`](Self::end).
    pub(super) fn take(&self) -> Result<Option<BlockReader>, Error> {
        let mut state = self.state.lock();
        let piece = loop {
            if state.is_stopped {
                return Ok(None);
            }
            if let Some(reader) = state.idle.pop() {
                state.reading += 1;
                return Ok(Some(reader));
            }
            if let Some(piece) = state.waiting.pop_front() {
                state.reading += 1;
                break piece;
            }
            if state.reading == 0 {
                return Ok(None);
            }
            self.changed.wait(&mut state);
        };
        drop(state);

        BlockReader::open(piece, &self.reading).map(Some)
    }

    /// Returns a reader that may have more blocks.
    pub(super) fn give_back(&self, reader: BlockReader) {
        let mut state = self.state.lock();
        state.reading -= 1;
        state.idle.push(reader);
        self.changed.notify_one();
    }

    /// Reports that the caller's reader has no more blocks.
    pub(super) fn end(&self) {
        self.state.lock().reading -= 1;
        self.changed.notify_all();
    }

    /// A guard that stops all threads if its own thread fails or panics. That thread may hold a
    /// reader for which the others would wait for ever.
    pub(super) fn stop_unless_done(&self) -> StopGuard<'_> {
        StopGuard { feed: self, is_done: false }
    }
}

/// Stops the feed when it is dropped, unless `is_done` was set.
pub(super) struct StopGuard<'a> {
    feed: &'a Feed,
    pub(super) is_done: bool,
}

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            self.feed.state.lock().is_stopped = true;
            self.feed.changed.notify_all();
        }
    }
}

//! Distributes the input among the counting threads, one block at a time.
//!
//! Each piece of the input (a file, or a part of one) has one reader. A thread takes a reader, reads one block, and
//! gives the reader back before it counts that block. Several threads can therefore work on a single compressed file:
//! they take turns at decompressing, and count in parallel. There are never more open readers than threads.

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

    /// Takes a reader for the caller's exclusive use, and waits for one if necessary. Returns `None` when all input has
    /// been read. A caller that gets a reader must afterwards call [`give_back`](Self::give_back) or
    /// [`end`](Self::end).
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

    /// Returns a guard that stops the feed, and with it all counting threads, if the calling thread fails or panics.
    /// The failed thread may hold a reader, and the other threads would otherwise wait for that reader forever.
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

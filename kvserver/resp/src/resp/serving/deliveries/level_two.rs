//! Limits the redeliveries after a TCP reset at feature level 2, where the store does not mark a job that was
//! redelivered.
//!
//! The event loop recognizes such a job by the checksum of its reply. It may therefore mistake another job with the
//! same content for it.

use std::collections::VecDeque;

/// An event loop remembers this many replies.
const REPLIES_MAX: usize = 4096;

/// The checksums of the replies that were handed back at a reset, the oldest first.
#[derive(Default)]
pub(super) struct ResetReplies(VecDeque<u32>);

impl ResetReplies {
    pub(super) fn note(&mut self, checksum: u32) {
        if self.0.len() == REPLIES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(checksum);
    }

    /// Removes `checksum`, and returns whether it was present. If so, replies with this content
    /// have already been handed back after a reset.
    pub(super) fn forget(&mut self, checksum: u32) -> bool {
        let position = self.0.iter().position(|it| *it == checksum);
        position.and_then(|it| self.0.remove(it)).is_some()
    }
}

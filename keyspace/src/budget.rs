//! The limits of one request: how long its answers may be, and through how many keys it may go.

use crate::glob::Pattern;
use crate::operation::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, OpError};

/// Once the operations of a request have gone through so many keys, no further operation of it may go through keys: all
/// other requests wait while one is executed.
pub(super) const KEYS_SEEN_MAX: usize = 1 << 20;

/// One that has begun goes through so many.
pub(super) const KEYS_SEEN_BY_ONE: usize = 16 * KEYS_SEEN_MAX;

/// A key that takes so many comparisons counts as two.
const STEPS_OF_A_KEY: usize = 512;

/// To compute on so many bytes takes about as long as to go through a key.
const BYTES_OF_A_KEY: usize = 64;

/// The operations of a request work on no more bytes than this.
const WORK_BYTES_MAX: usize = 256 << 20;

/// Work on so few bytes is never refused: other clients may have used up the request that they share.
const FREE_BYTES: usize = 4096;

/// What one request may take.
#[derive(Clone, Debug)]
pub struct Budget {
    /// How much more the answers may hold.
    pub bytes: usize,
    /// How many keys were gone through.
    pub seen: usize,
    /// On how many more bytes its operations may work.
    pub(super) work_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::of(ANSWER_BYTES_MAX)
    }
}

impl Budget {
    /// One of so many bytes.
    pub const fn of(bytes: usize) -> Self {
        Self { bytes, seen: 0, work_bytes: WORK_BYTES_MAX }
    }

    /// Whether one more operation may go through keys.
    pub fn check_seen(&self) -> Result<(), OpError> {
        if self.seen < KEYS_SEEN_MAX { Ok(()) } else { Err(OpError::AnswerTooLarge) }
    }

    /// Whether `pattern` matches `key`, which is gone through.
    pub fn matches(&mut self, pattern: Option<&Pattern>, key: &[u8]) -> Result<bool, OpError> {
        self.seen += 1 + pattern.map_or(0, |pattern| pattern.steps_max(key) / STEPS_OF_A_KEY);
        if self.seen > KEYS_SEEN_BY_ONE {
            return Err(OpError::AnswerTooLarge);
        }
        Ok(pattern.is_none_or(|pattern| pattern.matches(key)))
    }

    /// An operation is about to copy, create or compute on so many bytes. A short command can ask for many, and every peer
    /// does the work again at each restart.
    pub fn work(&mut self, bytes: usize) -> Result<(), OpError> {
        if bytes > FREE_BYTES {
            self.work_bytes = self.work_bytes.checked_sub(bytes).ok_or(OpError::AnswerTooLarge)?;
        }
        self.seen += bytes / BYTES_OF_A_KEY;
        Ok(())
    }

    /// Takes `len` bytes of it, or an error if it has not so many.
    pub fn spend(&mut self, len: usize) -> Result<(), OpError> {
        let cost = len.saturating_add(ANSWER_ITEM_BYTES);
        self.bytes = self.bytes.checked_sub(cost).ok_or(OpError::AnswerTooLarge)?;
        Ok(())
    }
}

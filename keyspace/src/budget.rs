//! The limits of one request: how large its answers may be, and how much work it may cause.
//!
//! All other requests wait while one is executed, and every peer does its work again at each restart.
//! The charges are part of the log's format: they decide which operations of a request fail, and a
//! script pays steps for them.

use crate::glob::Pattern;
use crate::operation::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, OpError};

/// Once a request has scanned this many keys, none of its further operations may begin a scan.
pub(crate) const SCAN_BEGIN_KEYS_MAX: usize = 1 << 20;

/// A scan that has begun fails once its request has scanned this many keys.
pub(crate) const SCAN_KEYS_MAX: usize = 16 * SCAN_BEGIN_KEYS_MAX;

/// This many comparisons of a pattern take about as long as scanning one key.
const COMPARISONS_PER_KEY: usize = 512;

/// Work on this many bytes takes about as long as scanning one key.
const WORK_BYTES_PER_KEY: usize = 64;

/// The most bytes that the operations of one request may work on.
const WORK_BYTES_MAX: usize = 256 << 20;

/// Work on up to this many bytes is never refused. Clients share a request, so another client may have
/// used up its budget.
const FREE_WORK_BYTES: usize = 4096;

/// The room and the work that one request has left.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    /// How many more bytes the request's answers may have.
    pub(crate) answer_bytes_left: usize,
    /// How many keys the request has scanned. Other work counts as the keys that would take as long.
    pub(crate) keys_scanned: usize,
    /// On how many more bytes the request's operations may work.
    pub(crate) work_bytes_left: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            answer_bytes_left: ANSWER_BYTES_MAX,
            keys_scanned: 0,
            work_bytes_left: WORK_BYTES_MAX,
        }
    }
}

impl Budget {
    /// Charges the fixed price of an operation: one empty item of an answer.
    ///
    /// The function behind a typed operation calls this before it has any effect. So an operation
    /// fails as a whole if the request has no room left for its answer.
    pub(crate) fn charge_operation(&mut self) -> Result<(), OpError> {
        self.charge_answer(0)
    }

    /// Charges an item of `len` bytes in an answer.
    pub(crate) fn charge_answer(&mut self, len: usize) -> Result<(), OpError> {
        if !self.has_room_for_answer(len) {
            return Err(OpError::AnswerTooLarge);
        }
        self.answer_bytes_left -= len + ANSWER_ITEM_BYTES;
        Ok(())
    }

    /// Whether [`charge_answer`](Self::charge_answer) would succeed.
    pub(crate) fn has_room_for_answer(&self, len: usize) -> bool {
        len.saturating_add(ANSWER_ITEM_BYTES) <= self.answer_bytes_left
    }

    /// Charges for copying, creating or computing on this many bytes. A command calls this before the
    /// work if it can be much larger than the command itself.
    pub(crate) fn charge_work(&mut self, bytes: usize) -> Result<(), OpError> {
        if bytes > FREE_WORK_BYTES {
            let left = self.work_bytes_left.checked_sub(bytes);
            self.work_bytes_left = left.ok_or(OpError::AnswerTooLarge)?;
        }
        self.keys_scanned += bytes / WORK_BYTES_PER_KEY;
        Ok(())
    }

    /// Fails if the request may begin no further scan.
    pub(crate) fn check_scan_allowed(&self) -> Result<(), OpError> {
        if self.keys_scanned < SCAN_BEGIN_KEYS_MAX { Ok(()) } else { Err(OpError::AnswerTooLarge) }
    }

    /// Charges for scanning `key`, and for matching it against `pattern`.
    pub(crate) fn charge_scanned_key(
        &mut self,
        pattern: Option<&Pattern>,
        key: &[u8],
    ) -> Result<(), OpError> {
        let comparisons = pattern.map_or(0, |pattern| pattern.comparisons_max(key));
        self.keys_scanned += 1 + comparisons / COMPARISONS_PER_KEY;
        if self.keys_scanned > SCAN_KEYS_MAX { Err(OpError::AnswerTooLarge) } else { Ok(()) }
    }
}

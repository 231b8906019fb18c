//! The limits on a client's work: how large its answers may be, and how much work it may cause.
//!
//! All other requests wait while one is executed, and every peer does its work again at each restart.
//! The charges are part of the log's format: they decide which operations fail or are postponed, and a
//! script pays steps for them.
//!
//! In a [`Batch`](crate::Batch) each command or transaction has a budget of its own. The operations of
//! any other request share one.

use crate::glob::Pattern;
use crate::level::Rules;
use crate::operation::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, OpError};

/// Once a budget has paid for scanning this many keys, no further scan may begin.
pub(crate) const SCAN_BEGIN_KEYS_MAX: usize = 1 << 20;

/// A scan that has begun fails once its budget has paid for this many keys.
pub(crate) const SCAN_KEYS_MAX: usize = 16 * SCAN_BEGIN_KEYS_MAX;

/// This many comparisons of a pattern take about as long as scanning one key.
const COMPARISONS_PER_KEY: usize = 512;

/// Work on this many bytes takes about as long as scanning one key.
const WORK_BYTES_PER_KEY: usize = 64;

/// Work on up to this many bytes is never refused. At level 1 clients share a budget, and another client
/// may have used it up.
const FREE_WORK_BYTES: usize = 4096;

/// The steps of a trial: 5 ms.
const TRIAL_STEPS: u64 = 250_000;

/// The bytes that a trial may work on. That is enough for one command on the largest values.
const TRIAL_WORK_BYTES: usize = 16 << 20;

/// The keys that a trial may scan.
const TRIAL_KEYS: usize = 50_000;

/// The room for the answers of a unit in a batch that has ended.
const MINIMAL_ANSWER_BYTES: usize = 4096;

/// A batch ends after this many steps: 50 ms.
const BATCH_STEPS: u64 = 10 * TRIAL_STEPS;

/// A batch also ends after work on this many bytes,
const BATCH_WORK_BYTES: usize = 16 << 20;

/// or after this many keys were scanned,
const BATCH_KEYS: usize = 10 * TRIAL_KEYS;

/// or after answers of this many bytes. With the last unit's they stay within the size of a message.
const BATCH_ANSWER_BYTES: usize = 8 << 20;

/// The scripts of a shared budget may take as many steps as this many scripts alone.
const SHARED_SCRIPTS: u64 = 4;

/// Each script gets this many steps even if a shared budget has none left. So the short scripts of other
/// clients do not fail behind endless ones.
const SHARED_STEPS_MIN: u64 = 10_000;

/// The size of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// For all operations of a request that is no batch.
    Shared,
    /// For a unit of a batch that takes a turn: the limits that clients know.
    Full,
    /// For a unit of any other batch: a few milliseconds, which are enough for nearly all commands.
    Trial,
    /// For a unit of a batch that has ended: enough for a command on small values, and for no script.
    Minimal,
}

/// The room and the work that a request, or a unit of a batch, has left.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    pub(crate) allowance: Allowance,
    /// How many more bytes the answers may have.
    pub(crate) answer_bytes_left: usize,
    /// How many keys were scanned. Other work counts as the keys that would take as long.
    pub(crate) keys_scanned: usize,
    /// On how many more bytes the operations may work.
    pub(crate) work_bytes_left: usize,
    /// The steps that scripts have taken.
    pub(crate) script_steps: u64,
    /// Whether a script has ended, or could not begin, for want of steps.
    pub(crate) is_out_of_steps: bool,
    answer_bytes_max: usize,
    keys_scanned_max: usize,
    work_bytes_max: usize,
    /// The position of the unit in its request.
    position: usize,
}

/// What the units of a batch have used so far.
#[derive(Debug, Default)]
pub(crate) struct Spent {
    steps: u64,
    work_bytes: usize,
    keys_scanned: usize,
    answer_bytes: usize,
}

impl Spent {
    /// Adds the charges to one unit's budget.
    pub(crate) fn add(&mut self, budget: &Budget) {
        self.steps += budget.script_steps;
        self.work_bytes += budget.work_bytes_max - budget.work_bytes_left;
        self.keys_scanned += budget.keys_scanned;
        self.answer_bytes += budget.answer_bytes_max - budget.answer_bytes_left;
    }

    /// Whether the batch has done enough, so that further units get the minimal allowance.
    pub(crate) fn ends_batch(&self) -> bool {
        self.steps >= BATCH_STEPS
            || self.work_bytes >= BATCH_WORK_BYTES
            || self.keys_scanned >= BATCH_KEYS
            || self.answer_bytes >= BATCH_ANSWER_BYTES
    }
}

impl Budget {
    /// The budget that all operations of a request share.
    pub(crate) fn shared(rules: &Rules) -> Self {
        Self::of_unit(Allowance::Shared, rules, 0)
    }

    /// The budget of the unit whose first operation is at `position` in its request.
    pub(crate) fn of_unit(allowance: Allowance, rules: &Rules, position: usize) -> Self {
        let (answer_bytes_max, work_bytes_max, keys_scanned_max) = match allowance {
            Allowance::Shared | Allowance::Full => {
                (ANSWER_BYTES_MAX, rules.work_bytes_max, SCAN_KEYS_MAX)
            }
            Allowance::Trial => (ANSWER_BYTES_MAX, TRIAL_WORK_BYTES, TRIAL_KEYS),
            Allowance::Minimal => (MINIMAL_ANSWER_BYTES, FREE_WORK_BYTES, 0),
        };
        Self {
            allowance,
            answer_bytes_left: answer_bytes_max,
            keys_scanned: 0,
            work_bytes_left: work_bytes_max,
            script_steps: 0,
            is_out_of_steps: false,
            answer_bytes_max,
            keys_scanned_max,
            work_bytes_max,
            position,
        }
    }

    /// The most steps that the next script may take, if one script alone may take `steps_max`.
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts take steps"))]
    pub(crate) fn steps_left(&self, steps_max: u64) -> u64 {
        let (total, least) = match self.allowance {
            Allowance::Shared => (SHARED_SCRIPTS * steps_max, SHARED_STEPS_MIN),
            Allowance::Full => (steps_max, 0),
            Allowance::Trial => (TRIAL_STEPS, 0),
            Allowance::Minimal => (0, 0),
        };
        total.saturating_sub(self.script_steps).max(least).min(steps_max)
    }

    /// A part of a random seed. It differs between the units of a batch, and grows with `used`: a
    /// measure of what the same budget has paid for so far.
    pub(crate) fn seed(&self, used: u64) -> u64 {
        const USED_BITS: u32 = 40;
        used + ((self.position as u64) << USED_BITS)
    }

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
        if self.keys_scanned > self.keys_scanned_max {
            Err(OpError::AnswerTooLarge)
        } else {
            Ok(())
        }
    }
}

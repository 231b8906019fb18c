//! The limits on a client's work: how large its results may be, and how much work it may cause.
//!
//! All other requests wait while one is executed, and every replica repeats that work when it replays its log. So work
//! is charged to a budget, in bytes of memory and in *steps* of about 20 ns. The charges are effectively part of the
//! log's format: they decide which operations fail or are postponed, and they count towards a script's step limit.
//!
//! In a [`Batch`](crate::Batch), each *unit* (one command or one transaction) has its own budget. The operations of any
//! other request share one budget.
//!
//! A unit first runs with a small budget, which is called its *fast attempt*. If that is not enough, the unit is rolled
//! back and runs again later as a *slow command*, with the full limits. The budget of a slow command also grows as the
//! command reads existing data. This extra budget is called [`credit`].
//!
//! The budget also tells [`large_work`] how much memory the request uses. That may make the applier wait for the
//! appliers of other groups, but never changes a result.

pub(crate) mod credit;

use std::cell::{Cell, RefCell};

use oarlock_sync::large_work;

use self::credit::{Amount, Seen};
use crate::charges::Charges;
use crate::level::costs::{Cost, Work};
use crate::level::{Level, Rules};
use crate::operation::{
    ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, KEY_BYTES_MAX, OpError, VALUE_BYTES_MAX,
};
use crate::size_limits::SizeLimits;

/// The script steps allowed in a fast attempt (`Allowance::FastAttempt`), which take about 5 ms.
const FAST_ATTEMPT_STEPS: u64 = 250_000;

/// The work that the commands of a fast attempt may do. It is enough to read or change a value of `VALUE_BYTES_MAX`.
const FAST_ATTEMPT_WORK: Cost = Cost { steps: 500_000, bytes: 16 << 20 };

/// The work that each remaining command or transaction of a batch may do, once the batch as a whole has reached
/// `BATCH_STEPS`, `BATCH_WORK_BYTES` or `BATCH_ANSWER_BYTES`.
const MINIMAL_WORK: Cost = Cost { steps: 500, bytes: 4096 };

/// The reply bytes that a unit may produce after its batch has reached one of the batch limits.
const MINIMAL_ANSWER_BYTES: usize = 4096;

/// The limit on the steps of a whole batch, which take about 50 ms. Once a batch has reached it, its remaining commands
/// get only `Allowance::Minimal`.
const BATCH_STEPS: u64 = 10 * FAST_ATTEMPT_STEPS;

/// The batch limit on the memory that commands use.
const BATCH_WORK_BYTES: usize = 16 << 20;

/// The limit on the reply bytes of a whole batch. The command that crosses the limit still gets its reply, so the limit
/// is low enough for all replies, including that one, to fit into one message.
const BATCH_ANSWER_BYTES: usize = 8 << 20;

/// The number of copies of a result that are in memory while it is encoded.
const ANSWER_COPIES: usize = 2;

/// All scripts that share a budget may together take this many times the step limit of a single script.
const SHARED_SCRIPTS: u64 = 4;

/// Each script gets this many steps even if a shared budget is used up, so that an endless script does not make the
/// short scripts of other clients in the same request fail.
const SHARED_STEPS_MIN: u64 = 10_000;

/// Limits how much of its extra budget (credit) a script may spend between two Redis commands: at most the credit
/// divided by this number.
///
/// An endless loop that follows a long read is therefore stopped long before it has used all the credit from that read.
const IDLE_CREDIT_DIVISOR: u64 = 4;

/// Limits the memory of `Seen`, the set of records that a command has already read. The set may take the command's
/// memory limit divided by this number, in addition to that limit.
const SEEN_DIVISOR: usize = 4;

/// The size of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Allowance {
    /// One budget for all operations of a request that is not a batch.
    Shared,
    /// The full limits. A command that exceeds them is not retried, so its client gets the error.
    ///
    /// This applies in a batch that holds the slow-command slot, the leader's permission to run slow commands. It also
    /// applies to an operation that cannot be postponed.
    Full,
    /// The fast attempt of a unit in an ordinary batch: a few milliseconds, which is enough for nearly all commands.
    FastAttempt,
    /// For a unit in a batch that has reached its limits: enough for a command on small values, but not for a script.
    Minimal,
}

/// The reply bytes and the work that a request, or a unit of a batch, may still use. A *unit* is one command or one
/// transaction.
///
/// The counters are in cells, so that a command can charge its budget while it borrows stored values.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    pub(crate) allowance: Allowance,
    /// How many more bytes the answers may have.
    pub(crate) answer_bytes_left: Cell<usize>,
    /// The cost of the work done so far, including that of the commands that scripts have called.
    pub(crate) spent: Cell<Cost>,
    /// The steps that scripts have taken.
    pub(crate) script_steps: u64,
    /// Whether a script was aborted, or could not start, because no steps were left.
    pub(crate) is_out_of_steps: bool,
    answer_bytes_max: usize,
    work_max: Cell<Cost>,
    pub(crate) rules: &'static Rules,
    pub(crate) limits: SizeLimits,
    /// Present while the budget earns credit.
    earning: Option<Box<Earning>>,
    /// The position of the unit in its request.
    position: usize,
    /// The memory that the earlier units of the request have taken.
    earlier_memory_bytes: usize,
}

#[derive(Clone, Debug)]
struct Earning {
    seen: RefCell<Seen>,
    credit: Cell<Cost>,
    steps_max: usize,
}

/// What the units of a batch have used so far.
#[derive(Debug, Default)]
pub(crate) struct Spent {
    steps: u64,
    work_bytes: usize,
    answer_bytes: usize,
}

impl Spent {
    /// Adds the charges to one unit's budget.
    pub(crate) fn add(&mut self, budget: &Budget) {
        // The steps of a script include those of its commands.
        self.steps += budget.script_steps.max(budget.spent().steps as u64);
        self.work_bytes += budget.spent().bytes;
        self.answer_bytes += budget.answer_bytes();
    }

    /// Whether the batch has reached one of its limits, so that its remaining units get the minimal allowance.
    pub(crate) fn ends_batch(&self) -> bool {
        self.steps >= BATCH_STEPS
            || self.work_bytes >= BATCH_WORK_BYTES
            || self.answer_bytes >= BATCH_ANSWER_BYTES
    }
}

impl Budget {
    /// The budget that all operations of a request share.
    pub(crate) fn shared(rules: &'static Rules, limits: SizeLimits) -> Self {
        Self::for_unit(Allowance::Shared, rules, limits, 0)
    }

    /// A budget without limits, for work outside a request: reading or writing a file.
    pub(crate) fn unlimited() -> Self {
        let answer_bytes_max = usize::MAX / (2 * ANSWER_COPIES);
        Self {
            answer_bytes_left: answer_bytes_max.into(),
            answer_bytes_max,
            work_max: Cost { steps: usize::MAX, bytes: usize::MAX }.into(),
            ..Self::shared(Level::TWO.rules(), SizeLimits::CEILING)
        }
    }

    /// The budget of the unit whose first operation is at `position` in its request.
    pub(crate) fn for_unit(
        allowance: Allowance,
        rules: &'static Rules,
        limits: SizeLimits,
        position: usize,
    ) -> Self {
        let (answer_bytes_max, work_max) = match allowance {
            Allowance::Shared | Allowance::Full if rules.gives_credit => {
                let bytes = rules.work_max.bytes.min(limits.work_bytes);
                (limits.reply_bytes, Cost { bytes, ..rules.work_max })
            }
            Allowance::Shared | Allowance::Full => (ANSWER_BYTES_MAX, rules.work_max),
            Allowance::FastAttempt => (ANSWER_BYTES_MAX, FAST_ATTEMPT_WORK),
            Allowance::Minimal => (MINIMAL_ANSWER_BYTES, MINIMAL_WORK),
        };
        Self {
            allowance,
            answer_bytes_left: answer_bytes_max.into(),
            spent: Cell::default(),
            script_steps: 0,
            is_out_of_steps: false,
            answer_bytes_max,
            work_max: work_max.into(),
            rules,
            limits,
            earning: None,
            position,
            earlier_memory_bytes: 0,
        }
    }

    /// Returns this budget, after recording in it how much memory the earlier commands of the batch use. `spent` is the
    /// sum of their charges.
    pub(crate) fn after(self, spent: &Spent) -> Self {
        Self { earlier_memory_bytes: spent.work_bytes + ANSWER_COPIES * spent.answer_bytes, ..self }
    }

    /// The step limit of the next or currently running script. `steps_max` is the limit of a single script without
    /// credit.
    ///
    /// Extra budget (credit) raises the limit, but the script cannot spend all of it without calling further commands.
    /// `taken` is the number of steps that the script had taken at its latest command. The usable credit is at most
    /// `taken` plus a fraction of the credit (see `IDLE_CREDIT_DIVISOR`).
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts take steps"))]
    pub(crate) fn steps_left(&self, steps_max: u64, taken: u64) -> u64 {
        let (total, least) = match self.allowance {
            Allowance::Shared => (SHARED_SCRIPTS * steps_max, SHARED_STEPS_MIN),
            Allowance::Full => (steps_max, 0),
            Allowance::FastAttempt => (FAST_ATTEMPT_STEPS, 0),
            Allowance::Minimal => (0, 0),
        };
        let credit = self.credit().steps as u64;
        let usable_credit = credit.min(taken.saturating_add(credit / IDLE_CREDIT_DIVISOR));
        (total + credit).saturating_sub(self.script_steps).max(least).min(steps_max + usable_credit)
    }

    /// The most memory that the values of a script may take now.
    #[cfg_attr(not(feature = "scripts"), allow(dead_code, reason = "only scripts have a heap"))]
    pub(crate) fn script_bytes_max(&self) -> usize {
        (SizeLimits::FLOOR.script_bytes + self.credit().bytes).min(self.limits.script_bytes)
    }

    /// Lets this budget grow, by up to `steps_max` steps, as the command reads existing data (see `credit`). Does
    /// nothing at a feature level that grants no such extra budget.
    pub(crate) fn begin_earning(&mut self, steps_max: u64) {
        let steps_max = steps_max as usize;
        let earning = || Earning { seen: RefCell::default(), credit: Cell::default(), steps_max };
        self.earning = self.rules.gives_credit.then(earning).map(Box::new);
    }

    /// Grants extra budget (credit) for the `amount` of data in the record at `position`, unless the command has
    /// already read or written that record.
    #[inline]
    pub(crate) fn earn_once(&self, position: u64, amount: impl FnOnce() -> Amount) {
        if let Some(earning) = &self.earning
            && earning.seen.borrow_mut().insert(position, self.limits.work_bytes / SEEN_DIVISOR)
        {
            self.earn(amount);
        }
    }

    /// Records that the command has written the record at `position`, so that reading it afterwards earns no credit.
    pub(crate) fn note_written(&self, position: u64) {
        self.earn_once(position, || Amount::NOTHING);
    }

    #[inline]
    pub(crate) fn earn(&self, amount: impl FnOnce() -> Amount) {
        let Some(earning) = &self.earning else { return };
        let worth = amount().worth();
        let steps = (self.credit().steps + worth.steps).min(earning.steps_max);
        let bytes = self.credit().bytes + worth.bytes;
        earning.credit.set(Cost { steps, bytes });

        let base = self.rules.work_max;
        let bytes = (base.bytes + bytes).min(self.limits.work_bytes);
        self.work_max.set(Cost { steps: base.steps + steps, bytes });
    }

    fn credit(&self) -> Cost {
        self.earning.as_ref().map_or_else(Cost::default, |earning| earning.credit.get())
    }

    /// Refunds the charge for `bytes` of memory that the command has freed.
    pub(crate) fn release(&self, bytes: usize) {
        if self.rules.works_in_bulk {
            self.spent.update(|spent| Cost { bytes: spent.bytes - bytes, ..spent });
        }
    }

    /// Fails if the key or the value is too long to be stored.
    pub(crate) fn check_lengths(&self, key: &[u8], value_len: usize) -> Result<(), OpError> {
        if key.len() > KEY_BYTES_MAX {
            return Err(OpError::KeyTooLong);
        }
        if value_len > self.limits.value_bytes {
            return Err(OpError::ValueTooLong);
        }
        Ok(())
    }

    /// The cost of the work so far.
    pub(crate) fn spent(&self) -> Cost {
        self.spent.get()
    }

    /// Adds this budget's charges and limits to the `earlier` sums.
    pub(crate) fn added_to(&self, earlier: Charges) -> Charges {
        let add = |sum: u64, more: usize| sum.wrapping_add(more as u64);
        Charges {
            steps: add(earlier.steps, self.spent().steps),
            bytes: add(earlier.bytes, self.spent().bytes),
            script_steps: earlier.script_steps.wrapping_add(self.script_steps),
            steps_max: add(earlier.steps_max, self.work_max.get().steps),
            bytes_max: add(earlier.bytes_max, self.work_max.get().bytes),
            answer_bytes_left: add(earlier.answer_bytes_left, self.answer_bytes_left.get()),
        }
    }

    /// Returns a number to mix into a random seed. It differs between the commands of a batch, because it includes the
    /// command's position in the batch.
    ///
    /// `used` measures what has been charged to this budget so far. It makes the number also change within one script
    /// or transaction.
    pub(crate) fn seed(&self, used: u64) -> u64 {
        const USED_BITS: u32 = 40;
        used + ((self.position as u64) << USED_BITS)
    }

    /// Charges the fixed cost of an operation, which is that of one empty item in a result.
    ///
    /// Typed operations are the variants of `Op` that are not Redis commands, such as `Op::Put`. Each of them calls
    /// this before it changes anything. So if the request has no space left for the operation's result, the operation
    /// fails without any effect.
    pub(crate) fn charge_operation(&self) -> Result<(), OpError> {
        self.charge_answer(0)
    }

    /// Charges an item of `len` bytes in an answer.
    pub(crate) fn charge_answer(&self, len: usize) -> Result<(), OpError> {
        if !self.has_room_for_answer(len) {
            return Err(OpError::AnswerTooLarge);
        }
        self.answer_bytes_left.update(|left| left - len - ANSWER_ITEM_BYTES);
        self.wait_for_memory();
        Ok(())
    }

    /// Charges the reply space and the time for copying `len` bytes of a value into a reply.
    pub(crate) fn charge_reply(&self, len: usize) -> Result<(), OpError> {
        // For each value in the replies to an ordinary batch, the front end reserves only `VALUE_BYTES_MAX` of memory.
        // A larger value must therefore fail the fast attempt, so that the command is sent again as a slow command.
        if len > VALUE_BYTES_MAX
            && self.allowance == Allowance::FastAttempt
            && self.rules.gives_credit
        {
            return Err(OpError::AnswerTooLarge);
        }
        self.charge_answer(len)?;
        self.charge(Work::Reply { len })
    }

    /// Whether [`charge_answer`](Self::charge_answer) would succeed.
    pub(crate) fn has_room_for_answer(&self, len: usize) -> bool {
        len.saturating_add(ANSWER_ITEM_BYTES) <= self.answer_bytes_left.get()
    }

    /// Charges for `work`, or fails if that would exceed a limit. A command calls this before any
    /// work that can be much larger than the command itself, and before its first write.
    pub(crate) fn charge(&self, work: Work) -> Result<(), OpError> {
        let spent = self.spent_with(work);
        self.check(spent)?;
        self.spent.set(spent);
        self.wait_for_memory();
        Ok(())
    }

    /// Charges for `work` even if that exceeds a limit, in which case the next [`charge`](Self::charge) fails.
    ///
    /// Writes use this, because a command that failed between two writes would leave its change half done.
    pub(crate) fn count(&self, work: Work) {
        self.spent.set(self.spent_with(work));
        self.wait_for_memory();
    }

    /// Fails if [counted](Self::count) work has exceeded a limit.
    pub(crate) fn check_spent(&self) -> Result<(), OpError> {
        self.check(self.spent())
    }

    /// Fails if too many steps have been spent to start another scan.
    pub(crate) fn check_scan_allowed(&self) -> Result<(), OpError> {
        if self.spent().steps >= self.rules.scan_begin_steps_max + self.credit().steps {
            return Err(self.exceeded(OpError::TooManySteps));
        }
        Ok(())
    }

    /// Charges for one key that a scan has looked at.
    pub(crate) fn charge_scanned_key(&self, work: Work) -> Result<(), OpError> {
        self.count(work);
        let scan_steps_max = self.rules.scan_steps_max + self.credit().steps;
        if self.spent().steps > self.work_max.get().steps.min(scan_steps_max) {
            return Err(self.exceeded(OpError::TooManySteps));
        }
        Ok(())
    }

    fn answer_bytes(&self) -> usize {
        self.answer_bytes_max - self.answer_bytes_left.get()
    }

    /// Waits until the process has the memory for all that has been charged.
    fn wait_for_memory(&self) {
        let bytes = self.earlier_memory_bytes + ANSWER_COPIES * self.answer_bytes();
        large_work::need(bytes.saturating_add(self.spent().bytes));
    }

    fn spent_with(&self, work: Work) -> Cost {
        let cost = (self.rules.cost_of)(work);
        Cost {
            steps: self.spent().steps.saturating_add(cost.steps),
            bytes: self.spent().bytes.saturating_add(cost.bytes),
        }
    }

    fn check(&self, spent: Cost) -> Result<(), OpError> {
        if spent.bytes > self.work_max.get().bytes {
            return Err(self.exceeded(OpError::TooManyBytes));
        }
        if spent.steps > self.work_max.get().steps {
            return Err(self.exceeded(OpError::TooManySteps));
        }
        Ok(())
    }

    fn exceeded(&self, error: OpError) -> OpError {
        if self.rules.has_work_limit_errors { error } else { OpError::AnswerTooLarge }
    }
}

#[cfg(all(test, feature = "scripts"))]
mod tests;

//! Running totals of what was charged to budgets, and of their limits. They are not part of the replicated state.
//!
//! These totals exist for the tests that check that a released feature level still behaves the same. Comparing replies
//! is not enough for that, because a changed cost affects a reply only when a command is close to a limit.

/// The sums over the budgets of all requests in the log, since the keyspace was created or restored. The sums wrap
/// around on overflow.
#[derive(Clone, Copy, Debug, Default)]
pub struct Charges {
    /// The steps of the commands' work.
    pub steps: u64,
    /// The memory of the commands' work.
    pub bytes: u64,
    /// The steps of scripts.
    pub script_steps: u64,
    /// The sum of the limits of `steps`, with the credit.
    pub steps_max: u64,
    /// The sum of the limits of `bytes`, with the credit.
    pub bytes_max: u64,
    /// The reply space that was left unused.
    pub answer_bytes_left: u64,
}

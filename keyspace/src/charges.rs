//! Running totals of what was charged to budgets, and of their limits. They are not part of the replicated state.
//!
//! A changed cost affects a reply only when a command is close to a limit. So the tests that check that a feature level
//! is unchanged compare these totals.

/// The sums over all budgets of the log's requests, since the keyspace was made or restored. They wrap around.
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

//! The checks of invariants, grouped by when they run. `engine/invariant.rs` lists the invariants.

mod final_state;
mod levels;
mod membership;
pub(super) mod messages;
mod step;
mod waiters;

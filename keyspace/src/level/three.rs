//! Level 3: what release 0.3.0 does differently from the highest level.
//!
//! Logs of that release must replay to what was answered, so no value here may change. A rule that is
//! not named here has its value at the highest level, so a change there must name the old value here.
//! `kvserver/tests/replay` pins the answers, prices and states of this level.
//!
//! Up to this level a full store refuses a command before it runs (`refusal`), unless its keys or its values look
//! like those of a worker (`bookkeeping`). Such writes may use the `reserve`.

mod bookkeeping;
pub(crate) mod refusal;
pub(crate) mod reserve;

use super::rules::{self, Rules};

pub(super) const RULES: Rules = Rules {
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::Three,
    judges_by_effect: false,
    keeps_absolute_times: false,
    keeps_shares_in_motion: false,
    ..rules::RULES
};

#[cfg(test)]
mod tests;

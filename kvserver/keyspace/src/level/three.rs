//! Level 3: what release 0.3.0 does differently from level 4.
//!
//! Replaying a log of that release must reproduce the results that its clients received, so no value here may change. A
//! rule that is not listed here has its level 4 value. `kvserver/tests/replay` checks the results, costs and states of
//! this level.
//!
//! Up to this level, a full store refuses a command before executing it (`refusal`). It makes an exception for a
//! command whose keys or values look like those of a job queue worker (`bookkeeping`). Such a command may use extra
//! space above the limit (`reserve`).

mod bookkeeping;
pub(crate) mod refusal;
pub(crate) mod reserve;

use super::four;
use super::rules::Rules;

pub(super) const RULES: Rules = Rules {
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::Three,
    checks_growth_afterwards: false,
    keeps_absolute_times: false,
    keeps_shares_in_motion: false,
    ..four::RULES
};

#[cfg(test)]
mod tests;

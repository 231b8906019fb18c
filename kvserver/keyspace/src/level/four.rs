//! Level 4: what release 0.4.0 does differently from the highest level.
//!
//! Replaying a log of that release must reproduce the results that its clients received, so no value here may change. A
//! rule that is not listed here is inherited from the highest level. If you change it there, add its old value here.
//! `kvserver/tests/replay` checks the results, costs and states of this level.

use super::rules::{self, Rules};

pub(super) const RULES: Rules =
    Rules { has_stream_options_of_redis_8: false, ranks_reserve_claims: false, ..rules::RULES };

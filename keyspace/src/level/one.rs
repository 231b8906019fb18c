//! Level 1: what release 0.1.0 does differently from the highest level.
//!
//! Logs of that release must replay to what was answered, so no value here may change.
//! `kvserver/tests/replay` pins the answers, prices and states of this level.

use super::rules::Rules;

pub(super) const RULES: Rules =
    Rules { state_version: 5, work_bytes_max: 256 << 20, rolls_back_watches: false };

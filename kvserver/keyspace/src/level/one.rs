//! Level 1: what release 0.1.0 does differently from level 2.
//!
//! Replaying a log of that release must reproduce the results that its clients received, so no value here may change. A
//! rule that is not listed here has its level 2 value. `kvserver/tests/replay` checks the results, costs and states of
//! this level.

use super::costs::{Call, Cost, Work};
use super::rules::Rules;
use super::two;

pub(super) const RULES: Rules = Rules {
    state_version: 5,
    has_collections: false,
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::One,
    session_bytes_max: usize::MAX,
    cost_of,
    steps_of,
    work_max: Cost { steps: usize::MAX, bytes: 256 << 20 },
    scan_steps_max: (16 << 20) * STEPS_PER_KEY,
    scan_begin_steps_max: (1 << 20) * STEPS_PER_KEY,
    rolls_back_watches: false,
    has_work_limit_errors: false,
    names_unknown_command: false,
    restores_only_strings: true,
    value_too_long: Some("string exceeds maximum allowed size (proto-max-bulk-len)"),
    ..two::RULES
};

/// This level counts time in scanned keys.
const STEPS_PER_KEY: usize = 10;

fn cost_of(work: Work) -> Cost {
    const BYTES_PER_KEY: usize = 64;
    const COMPARISONS_PER_KEY: usize = 512;
    const FREE_BYTES: usize = 4096;
    const SWAP_BYTES_PER_KEY: usize = 1024;

    let bytes = match work {
        Work::ScanKey { comparisons_max, .. } => {
            let keys = 1 + comparisons_max / COMPARISONS_PER_KEY;
            return Cost { steps: keys * STEPS_PER_KEY, bytes: 0 };
        }
        Work::Duplicate { len }
        | Work::Expire { len, .. }
        | Work::CombineBits { len }
        | Work::Compare { len }
        | Work::Dump { len }
        | Work::Restore { len } => len,
        Work::Edit { padded, .. } => padded,
        Work::SearchBits { value_len, .. } => value_len,
        Work::CompareAll { cells } => cells,
        Work::AddFloats { digits } => digits * digits / 8,
        Work::Swap { keys, len } => len + keys * SWAP_BYTES_PER_KEY,
        // All other work is free, or belongs to commands that this level lacks.
        _ => 0,
    };
    let steps = bytes / BYTES_PER_KEY * STEPS_PER_KEY;
    Cost { steps, bytes: if bytes > FREE_BYTES { bytes } else { 0 } }
}

fn steps_of(call: Call) -> usize {
    const WRITTEN_BYTES_PER_STEP: usize = 4;
    const ANSWER_BYTES_PER_STEP: usize = 16;

    let base_steps = match call.command {
        "flushall" | "incrbyfloat" | "keys" | "randomkey" | "scan" | "swapdb" => 2000,
        _ => 0,
    };
    base_steps
        + call.steps
        + call.written_bytes / WRITTEN_BYTES_PER_STEP
        + call.answer_bytes / ANSWER_BYTES_PER_STEP
}

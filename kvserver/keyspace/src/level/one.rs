//! Level 1: what release 0.1.0 does differently from the highest level.
//!
//! Replaying a log of that release must reproduce the results that its clients received, so no value here may change.
//! `kvserver/tests/replay` checks the results, costs and states of this level.

use super::costs::{Call, Cost, Work};
use super::rules::Rules;

pub(super) const RULES: Rules = Rules {
    ranks_reserve_claims: false,
    state_version: 5,
    writes_blocks: false,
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
    expires_only_at_owner: false,
    reports_no_delivery_capacity: false,
    has_delivery_terms: false,
    can_drain_when_full: false,
    checks_growth_afterwards: false,
    keeps_absolute_times: false,
    keeps_shares_in_motion: false,
    gives_credit: false,
    works_in_bulk: false,
    reads_streams_in_portions: false,
    refreshes_consumers: false,
    wakes_at_every_write: true,
    has_work_limit_errors: false,
    names_unknown_command: false,
    restores_only_strings: true,
    restores_all_dialects: false,
    has_options_of_redis_7_4: false,
    has_stream_options_of_redis_8: false,
    checks_permissions_by_options: false,
    restores_expiring_fields: false,
    can_evict: false,
    has_functions: false,
    shuffles_picks: false,
    value_too_long: Some("string exceeds maximum allowed size (proto-max-bulk-len)"),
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

//! Level 2: what release 0.2.0 does differently from level 3.
//!
//! Replaying a log of that release must reproduce the results that its clients received, so no value here may change. A
//! rule that is not listed here has its level 3 value. `kvserver/tests/replay` checks the results, costs and states of
//! this level.

use super::costs::{self, Cost};
use super::rules::Rules;
use super::three;

pub(super) const RULES: Rules = Rules {
    state_version: 6,
    writes_blocks: false,
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::Two,
    steps_of: costs::steps_beyond_prepaid,
    work_max: Cost { steps: 100_000_000, bytes: 128 << 20 },
    expires_only_at_owner: false,
    reports_no_lease_capacity: false,
    has_lease_terms: false,
    can_drain_when_full: false,
    gives_credit: false,
    works_in_bulk: false,
    reads_streams_in_portions: false,
    refreshes_consumers: false,
    wakes_at_every_write: true,
    restores_all_dialects: false,
    has_options_of_redis_7_4: false,
    checks_permissions_by_options: false,
    restores_expiring_fields: false,
    can_evict: false,
    has_functions: false,
    shuffles_picks: false,
    ..three::RULES
};

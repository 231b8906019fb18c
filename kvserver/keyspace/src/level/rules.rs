//! The behaviour that differs between feature levels, apart from their sets of commands. `RULES` has the values of the
//! highest level.
//!
//! Code reads a field of `Rules` instead of comparing level numbers. To change what a log entry does, add a field, and
//! set it to the old value in the file of the last released level. The levels below inherit it.

use super::costs::{self, Call, Cost, Work};
use crate::operation::{UNIT_WORK_BYTES_MAX, UNIT_WORK_STEPS_MAX};

/// The costs, limits and behaviours of one [`Level`](super::Level).
#[derive(Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is one difference between levels")]
pub struct Rules {
    /// Whether a full store gives a write less of the reserve if only its connection's history or its script's flags
    /// entitle it, than if the operator has named its keys or its user. If not, all of them get the same part, and the
    /// client flags `may_requeue` and `is_reserve_user` have no effect.
    pub(crate) ranks_reserve_claims: bool,
    /// The version of the key-value state that snapshots are written in.
    pub state_version: u8,
    /// Whether snapshot files use the format with blocks and key filters (see `tree::section`), and are compacted in
    /// the background.
    pub writes_blocks: bool,
    /// Whether keys can hold other types than strings.
    pub(crate) has_collections: bool,
    /// The version of the Lua interpreter's results, costs and limits.
    #[cfg(feature = "scripts")]
    pub(crate) script_dialect: oarlock_lua::Dialect,
    /// The maximum total size of the results that sessions keep for deduplication, regardless of their configured
    /// limit.
    ///
    /// These results are in the memory of every replica, and in every snapshot.
    pub session_bytes_max: usize,
    /// Computes the cost of a command's work.
    pub(crate) cost_of: fn(Work) -> Cost,
    /// The steps that a script pays for the work of one command.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "this build runs no script"))]
    pub(crate) steps_of: fn(Call) -> usize,
    /// The most work that a request, or one command or transaction of a batch, may do before it earns extra budget
    /// (`budget::credit`). The memory limit is lower if the cluster's smallest member has little memory.
    pub(crate) work_max: Cost,
    /// A scan fails once its budget has spent more than this many steps.
    pub(crate) scan_steps_max: usize,
    /// No further scan may start once the budget has spent this many steps.
    pub(crate) scan_begin_steps_max: usize,
    /// Whether a rollback also restores the marks of watched keys.
    pub(crate) rolls_back_watches: bool,
    /// Whether keys and leases expire only in the group that serves their slot.
    ///
    /// If not, a group continues to expire keys and leases in a slot that it has handed over to another group. It also
    /// expires strings in slots that it does not own.
    pub expires_only_at_owner: bool,
    /// Whether a blocking pop reports it when the group has no capacity for a lease on the popped elements. If not, the
    /// pop replies as if it had found no element.
    pub(crate) reports_no_lease_capacity: bool,
    /// Whether the `Receipt` for a lease on popped elements includes the lease's `Terms`. Only then does a node report
    /// to the group that the client has reset its connection.
    pub(crate) has_lease_terms: bool,
    /// Whether queue workers can drain a full store. If so, a full store still moves elements between keys, and lets
    /// workers write somewhat beyond its limit. It also does not count the unfreed chunks of deleted collections
    /// towards its size.
    pub(crate) can_drain_when_full: bool,
    /// Whether a full store executes a command, and rolls it back if the data grew too much. If not, it decides in
    /// advance, from the command's name and arguments.
    pub(crate) checks_growth_afterwards: bool,
    /// Whether an expiry given as a Unix time is stored as one. If not, it is converted to a time on the replicated
    /// clock, which stops during an outage.
    pub(crate) keeps_absolute_times: bool,
    /// Whether the settings record the shares of `maxmemory` for groups whose slots are migrating.
    pub(crate) keeps_shares_in_motion: bool,
    /// Whether a slow command earns extra steps and memory from the existing data that it reads.
    pub(crate) gives_credit: bool,
    /// Whether the removal of a long range from a collection detaches whole B+tree leaves without reading them, and
    /// large results are built in pieces.
    pub(crate) works_in_bulk: bool,
    /// Whether `XREAD` and `XREADGROUP` return fewer entries if not all of them fit into the reply.
    pub(crate) reads_streams_in_portions: bool,
    /// Whether the read-only check (*probe*) that a blocked `XREADGROUP` makes for new entries can also report that the
    /// consumer's idle time should be reset.
    pub(crate) refreshes_consumers: bool,
    /// Whether every write to a stream wakes the clients that are blocked on it, even a write that gives them nothing
    /// to read.
    pub(crate) wakes_at_every_write: bool,
    /// Whether exceeding the work limit has its own errors. If not, it is reported as `AnswerTooLarge`.
    pub(crate) has_work_limit_errors: bool,
    /// Whether the error for an unknown command within a script names the command.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "this build runs no script"))]
    pub(crate) names_unknown_command: bool,
    /// Whether `RESTORE` accepts only strings, and checks a compressed string less strictly.
    pub(crate) restores_only_strings: bool,
    /// Whether `RESTORE` accepts two irregularities in payloads: either encoding of the length that follows each
    /// listpack element, and a wrong length in a stream of the first RDB stream format.
    pub(crate) restores_all_dialects: bool,
    /// Whether `HSCAN` takes `NOVALUES`, and `XREAD` the id `+`.
    pub(crate) has_options_of_redis_7_4: bool,
    /// Whether `XADD` and `XTRIM` take `KEEPREF`, `DELREF` and `ACKED`, and `XREADGROUP` takes `CLAIM`.
    pub(crate) has_stream_options_of_redis_8: bool,
    /// Whether a `BITFIELD` with only `GET` operations needs no write permission, and the error for a denied `SORT`
    /// names the option that was denied.
    pub(crate) checks_permissions_by_options: bool,
    /// Whether `RESTORE` takes hashes with expiring fields.
    pub(crate) restores_expiring_fields: bool,
    /// Whether `maxmemory-policy` may name a policy that evicts.
    pub(crate) can_evict: bool,
    /// Whether the settings may have libraries of functions.
    pub(crate) has_functions: bool,
    /// Whether commands that pick several random members return them in random order, rather than in collection order.
    pub(crate) shuffles_picks: bool,
    /// The message for a value that is too long, if it is not that of the `OpError`.
    pub(crate) value_too_long: Option<&'static str>,
}

/// The rules of the highest level.
pub(super) const RULES: Rules = Rules {
    ranks_reserve_claims: true,
    state_version: 6,
    writes_blocks: true,
    has_collections: true,
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::Four,
    session_bytes_max: 16 << 20,
    cost_of: costs::cost_of,
    steps_of: costs::steps_of,
    work_max: Cost { steps: UNIT_WORK_STEPS_MAX, bytes: 2 * UNIT_WORK_BYTES_MAX },
    scan_steps_max: UNIT_WORK_STEPS_MAX,
    scan_begin_steps_max: UNIT_WORK_STEPS_MAX,
    rolls_back_watches: true,
    expires_only_at_owner: true,
    reports_no_lease_capacity: true,
    has_lease_terms: true,
    can_drain_when_full: true,
    checks_growth_afterwards: true,
    keeps_absolute_times: true,
    keeps_shares_in_motion: true,
    gives_credit: true,
    works_in_bulk: true,
    reads_streams_in_portions: true,
    refreshes_consumers: true,
    wakes_at_every_write: false,
    has_work_limit_errors: true,
    names_unknown_command: true,
    restores_only_strings: false,
    restores_all_dialects: true,
    has_options_of_redis_7_4: true,
    has_stream_options_of_redis_8: true,
    checks_permissions_by_options: true,
    restores_expiring_fields: true,
    can_evict: true,
    has_functions: true,
    shuffles_picks: true,
    value_too_long: None,
};

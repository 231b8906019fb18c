//! Everything in which levels differ, except for their commands, with the values of the highest level.
//!
//! Code reads a field here instead of comparing levels. To change what an entry does, add a field,
//! and give each released level its old value in that level's file.

use super::prices::{self, Call, Cost, Work};
use crate::operation::{UNIT_WORK_BYTES_MAX, UNIT_WORK_STEPS_MAX};

/// The prices, limits and behaviours of one [`Level`](super::Level).
#[derive(Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "each is one difference between levels")]
pub struct Rules {
    /// The version of the key-value state that snapshots are written in.
    pub state_version: u8,
    /// Whether the sections of a snapshot have blocks with filters, and are merged in the background.
    pub writes_blocks: bool,
    /// Whether keys can hold other types than strings.
    pub(crate) has_collections: bool,
    /// The results, prices and limits of Lua.
    #[cfg(feature = "scripts")]
    pub(crate) script_dialect: oarlock_lua::Dialect,
    /// The most bytes of answers that all sessions remember, whatever their own limit is. They are in
    /// the memory of every peer, and in every snapshot.
    pub session_bytes_max: usize,
    /// The price of a command's work.
    pub(crate) cost_of: fn(Work) -> Cost,
    /// The steps that a script pays for the work of one command.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "this build runs no script"))]
    pub(crate) steps_of: fn(Call) -> usize,
    /// The most work that a request, or a unit of a batch, may do without credit. Small members lower it.
    pub(crate) work_max: Cost,
    /// A scan fails beyond this many steps of one budget.
    pub(crate) scan_steps_max: usize,
    /// From this many steps of one budget on, no further scan may begin.
    pub(crate) scan_begin_steps_max: usize,
    /// Whether a rollback also restores the marks of watched keys.
    pub(crate) rolls_back_watches: bool,
    /// Whether keys expire and deliveries return only at the group that serves their slot. Otherwise
    /// the old group goes on with both after its release, and strings expire in foreign slots too.
    pub expires_only_at_owner: bool,
    /// Whether a blocking pop says that it has found no room for its delivery. Otherwise it replies as if it
    /// had found no element.
    pub(crate) names_lack_of_room: bool,
    /// Whether a receipt has the terms of its delivery. Only then does a node report a reset.
    pub(crate) has_terms_of_delivery: bool,
    /// Whether a full store moves elements, keeps a reserve for workers, and does not count its garbage.
    pub(crate) can_be_emptied: bool,
    /// Whether a full store executes a command, and then looks at what it has done. Otherwise it looks at the words.
    pub(crate) judges_by_effect: bool,
    /// Whether a Unix time stays one. Otherwise it becomes a time of the state's clock, which stands during an outage.
    pub(crate) keeps_absolute_times: bool,
    /// Whether the settings have the shares of the groups whose slots move.
    pub(crate) keeps_shares_in_motion: bool,
    /// Whether a long command earns steps and memory from the data that it finds.
    pub(crate) gives_credit: bool,
    /// Whether long ranges are cut off as whole leaves, and large results are built in pieces.
    pub(crate) works_in_bulk: bool,
    /// Whether `XREAD` and `XREADGROUP` return fewer entries if the reply has no room for all.
    pub(crate) reads_streams_in_portions: bool,
    /// Whether a probe tells a consumer that its idle time should be reset.
    pub(crate) refreshes_consumers: bool,
    /// Whether every write to a stream wakes its waiters. Nodes of 0.2.0 wake the next consumer only so.
    pub(crate) wakes_at_every_write: bool,
    /// Whether too much work has errors of its own. Otherwise it gets that of too large an answer.
    pub(crate) names_exceeded_work: bool,
    /// Whether the error for an unknown command within a script names the command.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "this build runs no script"))]
    pub(crate) names_unknown_command: bool,
    /// Whether `RESTORE` refuses all other types, and checks a compressed string less strictly.
    pub(crate) restores_only_strings: bool,
    /// Whether `RESTORE` reads both forms of a listpack's back-lengths, and a stream of the first version whose
    /// length is wrong.
    pub(crate) restores_all_dialects: bool,
    /// Whether `HSCAN` takes `NOVALUES`, and `XREAD` the id `+`.
    pub(crate) has_options_of_redis_7_4: bool,
    /// Whether a `BITFIELD` that only gets needs no right to write, and a denied `SORT` names its option.
    pub(crate) checks_rights_by_options: bool,
    /// Whether `RESTORE` takes hashes with expiring fields.
    pub(crate) restores_expiring_fields: bool,
    /// Whether `maxmemory-policy` may name a policy that evicts.
    pub(crate) can_evict: bool,
    /// Whether the settings may have libraries of functions.
    pub(crate) has_functions: bool,
    /// Whether several random members come in a random order. Otherwise they come in that of their collection.
    pub(crate) shuffles_picks: bool,
    /// The message for a value that is too long, if it is not that of the `OpError`.
    pub(crate) value_too_long: Option<&'static str>,
}

/// The rules of the highest level.
pub(super) const RULES: Rules = Rules {
    state_version: 6,
    writes_blocks: true,
    has_collections: true,
    #[cfg(feature = "scripts")]
    script_dialect: oarlock_lua::Dialect::Four,
    session_bytes_max: 16 << 20,
    cost_of: prices::cost_of,
    steps_of: prices::steps_of,
    work_max: Cost { steps: UNIT_WORK_STEPS_MAX, bytes: 2 * UNIT_WORK_BYTES_MAX },
    scan_steps_max: UNIT_WORK_STEPS_MAX,
    scan_begin_steps_max: UNIT_WORK_STEPS_MAX,
    rolls_back_watches: true,
    expires_only_at_owner: true,
    names_lack_of_room: true,
    has_terms_of_delivery: true,
    can_be_emptied: true,
    judges_by_effect: true,
    keeps_absolute_times: true,
    keeps_shares_in_motion: true,
    gives_credit: true,
    works_in_bulk: true,
    reads_streams_in_portions: true,
    refreshes_consumers: true,
    wakes_at_every_write: false,
    names_exceeded_work: true,
    names_unknown_command: true,
    restores_only_strings: false,
    restores_all_dialects: true,
    has_options_of_redis_7_4: true,
    checks_rights_by_options: true,
    restores_expiring_fields: true,
    can_evict: true,
    has_functions: true,
    shuffles_picks: true,
    value_too_long: None,
};

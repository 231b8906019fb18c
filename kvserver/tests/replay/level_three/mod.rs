//! Checks that logs of feature level 3 replay exactly as in release 0.3.0, with the same replies, command costs,
//! snapshots and state digests.
//!
//! | file | pins |
//! |---|---|
//! | `families` | each family of commands |
//! | `mixed` | all kinds of entries in one log, which is raised from level 1 and 2 |
//! | `maintenance` | requests in pieces, pauses of expiry, sweeps and evictions |
//! | `batches` | leases on popped elements, the ACL users of operations, and a client's linked parts |
//! | `full_store` | the writes that a full store accepts |
//! | `limits` | the limits that depend on the members' memory, extra work budget, and bulk operations |
//! | `payloads` | `RESTORE` of what other servers have dumped |
//! | `events` | the messages for subscribers, and the entries that wake blocked clients |
//!
//! `templates` has the command templates of the generated logs, and `scene` lets a test write a log by hand. Any change
//! in a log changes its digest. No log uses `Level::HIGHEST`, so adding a feature level does not change them.

mod batches;
pub(crate) mod events;
pub(crate) mod families;
mod full_store;
mod limits;
mod maintenance;
pub(crate) mod mixed;
mod payloads;
pub(crate) mod scene;
mod templates;

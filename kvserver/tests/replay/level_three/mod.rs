//! Level 3 replays as in release 0.3.0: its replies, its prices, its snapshots and the digests of its states.
//!
//! | file | pins |
//! |---|---|
//! | `families` | each family of commands |
//! | `mixed` | all kinds of entries in one log, which is raised from level 1 and 2 |
//! | `maintenance` | requests in pieces, pauses of expiry, sweeps and evictions |
//! | `batches` | deliveries, callers, and the linked parts of a client |
//! | `full_store` | the writes that a full store accepts |
//! | `limits` | the limits that follow the members' memory, credit, and work in bulk |
//! | `payloads` | `RESTORE` of what other servers have dumped |
//! | `events` | the messages for subscribers, and the entries that wake waiters |
//!
//! `templates` has the commands of the seeded logs, and `scene` lets a test write a log by hand. Any change in a log
//! changes its digest. No log names the highest level, so a later level leaves them all as they are.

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

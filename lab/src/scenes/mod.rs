//! *Scenes* are short tests that each set up the one situation in which a known mistake shows. The
//! course's tests reach most of these situations rarely or never.
//!
//! A scene does not depend on the format of a Raft's messages. It cuts links in one direction,
//! holds requests or replies back, delivers a request twice, lets one peer's clock run fast, stalls
//! threads, and watches [`inspect`](crate::LabRaft::inspect). Most scenes assert little themselves,
//! because the harness checks every state against the rules of the Raft paper, and those checks
//! find the mistake.
//!
//! A correct Raft may never get into a scene's situation, for example if it sends nothing while a
//! call is in flight. The scene then passes.

mod elections;
pub mod kv_scenes;
mod replication;
mod restarts;
pub mod rsm_scenes;
pub mod shard_scenes;
mod snapshots;
mod stage;
mod stalls;

pub use elections::*;
pub use replication::*;
pub use restarts::*;
pub use shard_scenes::ShardTheatre;
pub use snapshots::*;
pub use stage::Theatre;
pub use stalls::*;
// Each macro needs a module name of its own.
#[doc(hidden)]
pub use shard_scenes as stored_shard_scenes;

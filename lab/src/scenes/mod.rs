//! Staged scenes: short tests that arrange the one situation in which a known mistake shows. The
//! course's tests meet most of these situations seldom or never.
//!
//! A scene knows nothing of a Raft's messages. It cuts links in one direction, holds requests or
//! replies back, delivers a request twice, lets one peer's clock run fast, and
//! watches [`inspect`](crate::LabRaft::inspect). Most
//! scenes assert little themselves, because the checks of the rules find the mistake.
//!
//! A right Raft may never get into a scene's situation, for example if it sends nothing while a call
//! is under way. The scene then passes.

mod elections;
pub mod kv_scenes;
mod replication;
mod restarts;
mod snapshots;
mod stage;

pub use elections::*;
pub use replication::*;
pub use restarts::*;
pub use snapshots::*;
pub use stage::Theatre;

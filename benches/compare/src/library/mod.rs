//! Compares replicated state machines within one process: Oarlock, raft-rs, openraft, and a baseline
//! of threads that only pass commands on.
//!
//! Every system has three peers, each with its own threads, log and state machine. The commands
//! come from threads that wait for each answer, or from one thread that keeps a thousand in flight.
//! The systems are measured alternately, for a short time each.
//!
//! The results are checked. Each result has the number of its command, and the count of commands
//! applied so far. In the end, all peers of a system must have applied all its commands, in the
//! same order.

mod baseline;
mod command;
mod engine;
mod failover;
mod groups;
mod inbox;
mod openraft;
mod ours;
mod raft_rs;
mod table;
mod turns;
mod window;

use std::sync::Arc;

pub use groups::groups;
pub use table::{disk, failover, memory};
pub use turns::Plan;

use self::command::{Answer, Applied};
use self::window::Window;

/// Three peers that replicate commands.
pub trait System: Send + Sync {
    /// Replicates a command, and waits until the leader has applied it.
    fn submit(&self, number: u64) -> Answer;
    /// Submits `count` commands, numbered from `first`, without waiting. `window` limits the
    /// commands in flight, and receives their results. The caller has already reserved capacity in
    /// it for these commands.
    fn submit_all(&self, first: u64, count: u64, window: &Arc<Window>);
    /// What each peer has applied.
    fn applied(&self) -> Vec<Arc<Applied>>;
}

//! Records of a whole run that survive crashes, kept independently of the code under test.
//!
//! Each tracker is told what the peers do, and checks the invariants that span peers or restarts.

pub(super) mod configurations;
pub(super) mod levels;
pub(super) mod locks;
pub(super) mod logs;
pub(super) mod majority;
pub(super) mod oracle;
pub(super) mod queues;
pub(super) mod terms;
pub(super) mod witness;

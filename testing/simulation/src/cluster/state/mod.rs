//! The state of the simulated nodes and of their clients.

pub(super) mod administrator;
pub(super) mod clerks;
pub(super) mod node;
pub(super) mod store;
pub(super) mod upgrade;
pub(super) mod waiters;

//! Clusters with several groups, on every node or placed on some.

pub(crate) mod machines;
pub(crate) mod migration;
pub(crate) mod puts;

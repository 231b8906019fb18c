//! The measurements. Each returns its tables in Markdown.

pub(crate) mod failover;
pub(crate) mod groups;
pub(crate) mod latency;
pub(crate) mod queues;
pub(crate) mod versus;
pub(crate) mod zones;

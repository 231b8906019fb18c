//! The clusters, the load and the baselines that the parts measure with.

pub(crate) mod callgrind;
pub(crate) mod delay_proxy;
pub(crate) mod gateway;
pub(crate) mod groups;
pub(crate) mod load;
pub(crate) mod nodes;
pub(crate) mod procfs;
pub(crate) mod system;
pub(crate) mod writers;

//! One node of a replicated state machine: [`Node`] runs a program's own machine, and [`Site`] has the
//! address, the directory and the connections on which it runs.
//!
//! The crate `oarlock` re-exports all of this, and its front page has an example.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod addresses;
mod node;
mod site;

pub use node::Node;
pub use site::{Site, SiteListener, SiteOptions, StartError, cluster_id_of, listen, listen_on_all};

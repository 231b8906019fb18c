//! The network between the nodes: network namespaces with real links, or proxies.
//!
//! Both kinds of network can cut one direction of a link and leave the other working. Namespaces are more realistic,
//! because they drop packets, including TCP acknowledgements. Proxies work on every machine.

mod choose;
mod links;
mod namespaces;
mod proxies;
mod self_test;
mod tools;

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;

pub use choose::{Start, choose};
pub(crate) use links::Links;
pub(crate) use tools::find_program;

use namespaces::Namespaces;
use proxies::Proxies;

/// The kind of network that the user asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum NetworkChoice {
    /// Use namespaces if this machine allows them, and proxies otherwise.
    Auto,
    /// Use a network namespace for each node, and fail if they cannot be created.
    Namespaces,
    /// Use a TCP proxy for each ordered pair of nodes.
    Proxies,
}

/// The kind of network that a campaign uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// Each node has a network namespace, an address and a link of its own.
    Namespaces,
    /// Nodes reach each other through proxies on the loopback device.
    Proxies {
        /// Why proxies are used instead of namespaces.
        why: String,
    },
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespaces => f.write_str("namespaces, one for each node"),
            Self::Proxies { why } => write!(f, "proxies, {why}"),
        }
    }
}

impl Network {
    /// The value of `--network` that selects this kind.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Proxies { .. } => "proxies",
        }
    }

    /// Creates the links between nodes 1 to `count`. `dir` is the round's directory.
    pub(crate) fn connect(&self, count: usize, dir: &Path) -> anyhow::Result<Box<dyn Links>> {
        Ok(match self {
            Self::Namespaces => Box::new(Namespaces::start(count, dir)?),
            Self::Proxies { .. } => Box::new(Proxies::start(count)?),
        })
    }
}

//! What is between the nodes of a cluster: namespaces with real links, or proxies.
//!
//! Both fail link by link, in one direction each. Namespaces are the truer of the two: packets
//! vanish, acknowledgements of TCP among them. Proxies work everywhere.

mod choose;
mod links;
mod namespaces;
mod proxies;
mod tools;
mod trial;

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::Path;

pub use choose::{Start, choose};
pub(crate) use links::Links;
pub(crate) use tools::find_program;

use namespaces::Namespaces;
use proxies::Proxies;

/// Which network is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Wanted {
    /// Namespaces if this machine lets us make them, and proxies if not.
    Auto,
    /// A network namespace for each node; an error if they cannot be made.
    Namespaces,
    /// A proxy for each ordered pair of nodes.
    Proxies,
}

/// Which network there is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Network {
    /// Each node has a network namespace, an address and a link of its own.
    Namespaces,
    /// Nodes reach each other through proxies on the loopback device.
    Proxies {
        /// What speaks for them here.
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
    /// As it is asked for on the command line.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Namespaces => "namespaces",
            Self::Proxies { .. } => "proxies",
        }
    }

    /// Connects nodes 1 to `count`; `dir` is theirs.
    pub(crate) fn connect(&self, count: usize, dir: &Path) -> anyhow::Result<Box<dyn Links>> {
        Ok(match self {
            Self::Namespaces => Box::new(Namespaces::start(count, dir)?),
            Self::Proxies { .. } => Box::new(Proxies::start(count)?),
        })
    }
}

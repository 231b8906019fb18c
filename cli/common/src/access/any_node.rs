//! The `--addr` flag of a tool that talks to a single node. The user may list several addresses, and the tool chooses
//! one that responds.

use std::fmt;
use std::str::FromStr;

use oarlock_rpc::tcp::{DialError, try_connect};

use super::connector::Connector;
use crate::address::check_address;

/// One client address or more.
#[derive(Clone)]
pub struct AnyNode(Vec<String>);

impl AnyNode {
    pub fn only(addr: &str) -> Self {
        Self(vec![addr.to_owned()])
    }

    pub fn addrs(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.iter().map(String::as_str)
    }

    /// Returns the first address at which a node responds, even if the node denies access. If none of the others
    /// responds, the last address is returned without being tried.
    pub fn choose(&self, connector: &Connector) -> &str {
        let answers = |addr: &&String| {
            let attempt = try_connect(&connector.anonymous().end_options(addr));
            matches!(attempt, Ok(()) | Err(DialError::Denied(_)))
        };
        let (last, others) = self.0.split_last().expect("there is an address");
        others.iter().find(answers).unwrap_or(last)
    }
}

impl FromStr for AnyNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',').map(check_address).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for AnyNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}

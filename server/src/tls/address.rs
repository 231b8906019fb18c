//! A node's `--tls-addr`, in the form in which it is sent to the other nodes. It travels in the node's periodic report,
//! because the Raft configuration does not store that address.

use serde::{Deserialize, Serialize};

use crate::config::address_or_port;

/// A node's TLS-only address, if it has one. A node that listens on a wildcard host advertises only `:port`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TlsAddress(pub(crate) Option<String>);

impl TlsAddress {
    pub(super) fn of(flag: Option<&str>) -> Self {
        Self(flag.and_then(address_or_port))
    }
}

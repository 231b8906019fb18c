//! A node's `--tls-addr` as its report tells it. The cluster's configuration does not hold that address.

use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::Address;
use serde::{Deserialize, Serialize};

/// A node's second address, if it has one. A node that listens on all addresses tells only `:port`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TlsAddress(pub(crate) Option<String>);

impl Wire for TlsAddress {}

impl TlsAddress {
    pub(super) fn of(flag: Option<&str>) -> Self {
        let address = flag.and_then(|flag| flag.parse::<Address>().ok());
        Self(
            address.map(|it| {
                if it.is_unspecified() { format!(":{}", it.port()) } else { it.to_string() }
            }),
        )
    }
}

//! The gateways as `oarlock status`, `oarlock health` and the console show them.
//!
//! A gateway connects to every node, so any node can list all gateways that reach it. A gateway's problems are never
//! reported as health findings. A gateway is operated as part of its application, and a finding about it would block a
//! rolling upgrade of the nodes.

use oarlock_kvserver::resp::gateway::{ConnectedGateway, GatewayProfile};
use oarlock_rpc::{Call, End, Method};
use serde::{Deserialize, Serialize};

/// Asks a node for its [`Gateway`]s, as JSON.
pub const GATEWAYS: Method = Method::urgent("Node.Gateways");

/// One gateway, as it describes itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gateway {
    pub name: String,
    /// Where its connection to the node comes from.
    pub address: String,
    pub version: String,
    pub clients: u64,
    /// The nodes that it does not reach.
    pub unreached: Vec<u64>,
}

impl From<ConnectedGateway> for Gateway {
    fn from(ConnectedGateway { profile, address }: ConnectedGateway) -> Self {
        let GatewayProfile { name, version, clients, unreached } = profile;
        Self { name, address, version, clients, unreached }
    }
}

/// Asks the node at `end` for its gateways, without waiting.
pub fn ask(end: &dyn End) -> Call {
    end.call(GATEWAYS, Vec::new())
}

/// Waits for the answer to [`ask`].
pub fn answer_of(call: Call) -> Vec<Gateway> {
    call.wait().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

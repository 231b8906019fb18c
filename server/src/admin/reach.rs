//! Checks whether a member is reachable at its new address.
//!
//! The leader performs the check, because the nodes must be able to reach each other. Whether the machine that runs the
//! subcommand can reach the member is irrelevant.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_raft::{Configuration, PeerId};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::{DialError, EndOptions, Identity, Secret, try_connect};
use serde::{Deserialize, Serialize};

/// Asks whether members are at their new addresses.
pub const REACH: Method = Method::urgent("Node.Reach");

/// The timeout for connecting, and separately for the handshake.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The new addresses of moved members. A follower forwards the request to the leader, once.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReachRequest {
    pub forwarded: bool,
    pub moved: BTreeMap<PeerId, String>,
}

/// The first member that does not answer at its new address, or `None` if all do.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReachReply(pub Option<Unreachable>);

/// A member is not at its new address.
#[derive(Debug, Serialize, Deserialize)]
pub struct Unreachable {
    pub why: String,
    /// Something else answers at the address, so waiting for the member is useless.
    pub is_taken: bool,
}

impl Unreachable {
    /// The result when there is no leader to run the check.
    pub(crate) fn without_leader() -> Self {
        Self { why: "no node leads".to_owned(), is_taken: false }
    }
}

impl Wire for ReachRequest {}
impl Wire for ReachReply {}

/// Connects to members with this node's identity and secret.
pub(crate) struct Prober {
    pub(crate) identity: Identity,
    pub(crate) secret: Option<Secret>,
}

impl Prober {
    /// The options for a connection to node `id` at `peer_addr`.
    pub(crate) fn options(&self, id: PeerId, peer_addr: &str) -> EndOptions {
        let mut options = EndOptions::peer(peer_addr, self.identity, id.0);
        options.connect_timeout = PROBE_TIMEOUT;
        options.handshake_timeout = PROBE_TIMEOUT;
        options.secret.clone_from(&self.secret);
        options
    }

    /// Probes each address that differs from the configuration, and returns the first failure. A
    /// probe takes a few seconds at most.
    pub(crate) fn first_unreachable(
        &self,
        moved: &BTreeMap<PeerId, String>,
        configuration: &Configuration,
    ) -> Option<Unreachable> {
        let peer_of = |address: &str| address.split('/').next().unwrap_or_default().to_owned();
        moved.iter().find_map(|(&id, address)| {
            let peer_addr = peer_of(address);
            let is_known =
                configuration.address(id).is_some_and(|known| peer_of(known) == peer_addr);
            if is_known {
                return None;
            }

            let error = try_connect(&self.options(id, &peer_addr)).err()?;
            let is_taken = matches!(error, DialError::Refused(_));
            Some(Unreachable {
                why: format!("node {id} does not answer at {peer_addr}: {error}"),
                is_taken,
            })
        })
    }
}

//! The settings of a [`TcpEnd`](super::TcpEnd).

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use crate::Lane;
use crate::tcp::Identity;
use crate::tcp::credentials::Credentials;
use crate::tcp::encryption::Secret;
use crate::tcp::encryption::session::TlsConnector;
use crate::tcp::handshake::{GatewayDetails, Hello, Role};

/// The maximum back-off between connection attempts to a peer. It is short because a restarted node cannot serve
/// clients until the leader has connected to it.
const PEER_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The maximum back-off between a gateway's connection attempts to a node. It is longer than between peers, because a
/// gateway can use the other nodes meanwhile, and there may be hundreds of gateways.
const GATEWAY_BACKOFF_MAX: Duration = Duration::from_millis(400);

/// The listener that an end connects to, the identity that it presents, and its limits.
#[derive(Clone, Debug)]
pub struct EndOptions {
    /// The listener's `host:port`. A name is looked up again every few seconds.
    pub address: String,
    /// Alternative addresses, tried in order if the intended listener does not answer at `address`.
    /// Default: none.
    pub other_addresses: Vec<String>,
    /// The connecting node. A client has node id 0, and cluster id 0 if it accepts any cluster.
    initiator: Identity,
    /// The intended listener's node id; 0 if a client accepts any node.
    listener_id: u64,
    role: Role,
    gateway_details: Option<GatewayDetails>,
    /// The cluster's secret. If set, the listener must have the same one, and all traffic is
    /// encrypted. Default: none.
    pub secret: Option<Secret>,
    /// The user and the password that a client gives. Without `tls` or `secret` they travel in
    /// plaintext. Default: none.
    pub credentials: Option<Credentials>,
    /// If set, the connections use TLS. It excludes `secret`. Default: none.
    pub tls: Option<Arc<dyn TlsConnector>>,
    /// How long one address may take to connect. Default: 1 s.
    pub connect_timeout: Duration,
    /// How long the listener may take to answer the handshake. Default: 2 s.
    pub handshake_timeout: Duration,
    /// After this long without a reply, a call gets `None`. Default: 5 s.
    pub call_timeout: Duration,
    /// The pause after the first failed connection attempt. Default: 20 ms.
    pub backoff_min: Duration,
    /// The longest pause between two connection attempts. Default: 100 ms between peers, 1 s for a client.
    pub backoff_max: Duration,
    /// With more unsent bytes than this on a lane, further calls on it fail at once.
    /// Default: 64 MiB.
    pub unsent_bytes_max: usize,
}

// Only the `tls` field prevents these traits from being implemented automatically. Asserting them is safe: the options
// never modify the TLS connector, and the connector is shared between threads, so it must already tolerate a panic in
// one of them.
impl UnwindSafe for EndOptions {}
impl RefUnwindSafe for EndOptions {}

impl EndOptions {
    /// The options with which the peer `initiator` connects to the peer `listener_id` of its own cluster.
    pub fn peer(address: impl Into<String>, initiator: Identity, listener_id: u64) -> Self {
        let options = Self::new(address.into(), initiator, listener_id, Role::Peer);
        Self { backoff_max: PEER_BACKOFF_MAX, ..options }
    }

    /// The options for a client that accepts whichever node answers at `address`.
    pub fn client(address: impl Into<String>) -> Self {
        let no_node = Identity { cluster_id: 0, node_id: 0 };
        Self::new(address.into(), no_node, 0, Role::Client)
    }

    /// The options for a gateway, a process that forwards the commands of Redis clients to the nodes. It connects as a
    /// client, but sends regular pings as a peer does. The pings let the listener detect a stalled connection, and
    /// reject the calls that were delayed in it.
    ///
    /// It tells the listener to send no reply longer than `reply_bytes_max`.
    #[doc(hidden)]
    pub fn gateway(address: impl Into<String>, reply_bytes_max: u64) -> Self {
        let gateway_details = Some(GatewayDetails { id: fastrand::u64(..), reply_bytes_max });
        Self { gateway_details, backoff_max: GATEWAY_BACKOFF_MAX, ..Self::client(address) }
    }

    /// Makes a client accept only this node of this cluster.
    #[must_use]
    pub fn insist_on(mut self, listener: Identity) -> Self {
        self.initiator.cluster_id = listener.cluster_id;
        self.listener_id = listener.node_id;
        self
    }

    fn new(address: String, initiator: Identity, listener_id: u64, role: Role) -> Self {
        Self {
            address,
            other_addresses: Vec::new(),
            initiator,
            listener_id,
            role,
            gateway_details: None,
            secret: None,
            credentials: None,
            tls: None,
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(2),
            call_timeout: Duration::from_secs(5),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            unsent_bytes_max: 64 << 20,
        }
    }

    pub(crate) fn pings(&self) -> bool {
        self.role == Role::Peer || self.gateway_details.is_some()
    }

    pub(crate) fn hello(&self, lane: Lane) -> Hello {
        let Self { initiator, listener_id, role, gateway_details, .. } = *self;
        let credentials = self.credentials.clone();
        Hello { initiator, listener_id, lane, role, credentials, gateway_details }
    }

    /// Returns an error message if no connection attempt with these options can succeed.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.tls.is_some() && self.secret.is_some() {
            return Err("a connection uses TLS or a secret; give only one of them".to_owned());
        }
        self.credentials.as_ref().map_or(Ok(()), Credentials::check_lengths)
    }

    /// The listener, as the log names it.
    pub(crate) fn listener_name(&self) -> String {
        match self.listener_id {
            0 => self.address.clone(),
            id => format!("node {id} at {}", self.address),
        }
    }

    /// The name of a thread of this end.
    pub(crate) fn thread_name(&self, lane: Lane, duty: &str) -> String {
        let lane = match lane {
            Lane::Urgent => 'u',
            Lane::Bulk => 'b',
        };
        format!("rpc{}-{lane}-{duty}", self.initiator.node_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_can_cross_catch_unwind_by_reference_and_by_value() {
        let options = EndOptions::client("localhost:1");
        let borrowed = &options;
        assert!(std::panic::catch_unwind(|| borrowed.clone()).is_ok());
        assert!(std::panic::catch_unwind(move || drop(options)).is_ok());
    }
}

//! The TLS-only addresses that members have in addition to their client addresses.
//!
//! They are advertised to clients that connect to this node's TLS-only address, or with TLS to its
//! Sentinel address. If a member's TLS-only address is unknown, its client address is used, because
//! every client address of a node with a certificate accepts TLS too.

use std::collections::BTreeMap;

use oarlock_raft::PeerId;
use parking_lot::Mutex;

use super::clients::Client;
use crate::resp::event_queue::AddressKind;
use crate::status::NodeStatus;

/// Each address is `host:port`, or `:port` for the host of the member's client address.
#[derive(Default)]
pub(in crate::resp) struct TlsAddrs(Mutex<BTreeMap<PeerId, String>>);

impl TlsAddrs {
    pub(in crate::resp) fn set(&self, member: PeerId, addr: Option<String>) {
        let mut addrs = self.0.lock();
        match addr {
            Some(addr) => addrs.insert(member, addr),
            None => addrs.remove(&member),
        };
    }

    /// `status`, with the addresses at which `client` should reach the members.
    pub(in crate::resp) fn apply(&self, mut status: NodeStatus, client: &Client) -> NodeStatus {
        let is_at_second = client.address_kind.get() == Some(&AddressKind::SecondForTls);
        if client.tls.get().is_none() || !(is_at_second || client.is_at_sentinel()) {
            return status;
        }

        let addrs = self.0.lock();
        for member in &mut status.members {
            let Some(addr) = addrs.get(&member.id) else { continue };
            let plain = member.client_addr.as_ref().and_then(|plain| plain.rsplit_once(':'));
            member.client_addr = if addr.starts_with(':') {
                plain.map(|(host, _)| format!("{host}{addr}"))
            } else {
                Some(addr.clone())
            };
        }
        status
    }
}

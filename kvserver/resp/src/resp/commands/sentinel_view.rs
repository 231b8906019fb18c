//! The nodes and their addresses, as the Sentinel interface reports them to one client.

use std::net::IpAddr;
use std::time::Instant;

use oarlock_keyspace::Bytes;
use oarlock_raft::PeerId;

use super::cluster::Node;
use super::prelude::*;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::status::NodeStatus;

pub(super) const NAMES_NO_MASTER: &str =
    "this node has no leader or lags, so it names no master; ask another node";

/// Where a client reaches a node. The host is never empty.
pub(super) struct Address {
    pub(super) id: PeerId,
    pub(super) host: String,
    pub(super) port: u16,
}

/// The cluster, as this node describes it to one client.
pub(super) struct SentinelView<'a> {
    pub(super) front: &'a FrontEnd,
    client: &'a Client,
    pub(super) status: NodeStatus,
}

impl<'a> SentinelView<'a> {
    pub(super) fn of(front: &'a FrontEnd, client: &'a Client) -> Self {
        Self { front, client, status: front.sentinel_status_for(client) }
    }

    /// The view for a client that asks for the master `name`. Fails if this node names none.
    pub(super) fn for_master(context: &'a Context<'_>, name: &Bytes) -> CommandResult<Self> {
        context.front.master.note_name(name);
        let view = Some(Self::of(context.front, &context.state.client)).filter(Self::is_fit);
        view.ok_or_else(|| CommandError::with_code("MASTERDOWN", NAMES_NO_MASTER))
    }

    pub(super) fn is_fit(&self) -> bool {
        self.front.is_fit(&self.status)
    }

    /// The named master. If its address is unknown, this node is reported instead.
    pub(super) fn master(&self) -> CommandResult<Address> {
        let named = self.client_address(self.front.master.node(&self.status));
        let address = named.or_else(|| self.client_address(self.status.id));
        address.ok_or_else(|| CommandError::new("this connection has no TCP address"))
    }

    /// The master, for a client that will connect to it.
    pub(super) fn refer(&self) -> CommandResult<Address> {
        let master = self.master()?;
        if master.id == self.status.id {
            self.front.master.note_referral(Instant::now());
        }
        Ok(master)
    }

    /// The nodes that report themselves as replicas. Clients verify the role of each replica that
    /// they are given.
    pub(super) fn replicas(&self) -> Vec<Address> {
        if self.front.store.settings().are_all_nodes_masters() {
            return Vec::new();
        }
        let master = self.front.master.node(&self.status);
        let others = self.status.members.iter().filter(|member| member.id != master);
        others.filter_map(|member| self.client_address(member.id)).collect()
    }

    pub(super) fn client_address(&self, id: PeerId) -> Option<Address> {
        let member = self.status.members.iter().find(|member| member.id == id);
        let reached =
            || Node::at(id, &self.client.local_addr).filter(|_| !self.client.is_at_unix_socket());
        let told = member.and_then(|member| Node::at(id, member.client_addr.as_deref()?));
        let is_reached = id == self.status.id && !self.client.is_at_sentinel();
        let Node { mut host, port, .. } = told.or_else(|| reached().filter(|_| is_reached))?;

        // A node that listens on all interfaces advertises no host. Fall back to the host of its
        // peer address, which all nodes know.
        if host.is_empty() {
            let peer = member.and_then(|member| Node::at(id, member.peer_addr.as_deref()?));
            let peer = peer.filter(|peer| self.status.members.len() > 1 && !is_loopback(peer.host));
            host = peer.or_else(reached)?.host;
        }
        Some(Address { id, host: host.to_owned(), port })
    }

    /// The Sentinel address of the node `id`, or its client address if the client reached this node
    /// through a client address.
    pub(super) fn sentinel_address(&self, id: PeerId) -> Option<Address> {
        let for_clients = self.client_address(id)?;
        if !self.client.is_at_sentinel() {
            return Some(for_clients);
        }
        let told = self.front.master.addresses_of(id).sentinel?;
        let Node { host, port, .. } = Node::at(id, &told)?;
        let host = if host.is_empty() { for_clients.host } else { host.to_owned() };
        Some(Address { id, host, port })
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

//! A node's identity, and how it finds the other nodes: from a fixed set of members, or by discovery from a list of
//! addresses.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::address::{log_warning, normalise, parse_list_entry};
use super::member::Member;

/// How a node gets its id and finds the other nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Membership {
    /// The node's id and the other members are configured explicitly. An operator makes membership changes.
    Fixed(FixedMembers),
    /// The nodes discover each other from a list of addresses. They choose their ids, bootstrap or join the cluster,
    /// and replace a member that has lost its data, all automatically.
    Listed(ListedMembers),
}

/// An explicitly configured node id and set of members.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FixedMembers {
    /// This node's id, at least 1. No other node of the cluster may ever use the same id.
    pub id: u64,
    /// The `host:port` for the other nodes.
    pub peer_addr: String,
    /// The `host:port` for clients.
    pub client_addr: String,
    /// The nodes that bootstrap the cluster with this one. This node may be among them.
    pub peers: Vec<Member>,
    /// Instead of `peers`: the client address of a node of the running cluster that this node joins.
    pub join: Option<String>,
    /// The cluster's id. By default it is read from the directory, or derived from the members.
    pub cluster_id: Option<u64>,
}

/// Settings for discovery: the node determines its id and its cluster from a list of peer addresses, which is the same
/// on every node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListedMembers {
    /// Where the list comes from.
    pub source: MemberSource,
    /// How many nodes a new cluster waits for, within [`EXPECT`](Self::EXPECT).
    ///
    /// Required if the list is a file, or a single name that resolves to all nodes. Default: the length of the list.
    pub expect: Option<u8>,
    /// A member that is no longer listed is removed once it has not answered for this long. Default: 60 s.
    pub remove_after: Duration,
    /// This node's `host:port` for the other nodes. Default: the listed address that this machine has.
    pub peer_addr: Option<String>,
    /// The `host:port` for clients. Default: the peer address with a port that is 100 lower.
    pub client_addr: Option<String>,
}

/// Where the peer addresses of all nodes are listed. The default port is 7101.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum MemberSource {
    /// One `host` or `host:port` for each node, or one name that resolves to all nodes.
    Addresses(Vec<String>),
    /// A file with one address per line, which the node rereads every second.
    File(PathBuf),
}

impl From<FixedMembers> for Membership {
    fn from(fixed: FixedMembers) -> Self {
        Self::Fixed(fixed)
    }
}

impl From<ListedMembers> for Membership {
    fn from(listed: ListedMembers) -> Self {
        Self::Listed(listed)
    }
}

impl Membership {
    /// Normalises the addresses, and returns an error for the first invalid setting.
    pub(super) fn check(&mut self) -> Result<(), String> {
        match self {
            Self::Fixed(fixed) => fixed.check(),
            Self::Listed(listed) => listed.check(),
        }
    }
}

impl FixedMembers {
    /// Node `id` with these addresses. It forms a single-node cluster unless `peers` or `join` is set.
    pub fn new(id: u64, peer_addr: impl Into<String>, client_addr: impl Into<String>) -> Self {
        Self {
            id,
            peer_addr: peer_addr.into(),
            client_addr: client_addr.into(),
            peers: Vec::new(),
            join: None,
            cluster_id: None,
        }
    }

    fn check(&mut self) -> Result<(), String> {
        if self.id == 0 {
            return Err("id: node ids begin at 1".to_owned());
        }
        if self.join.is_some() && !self.peers.is_empty() {
            return Err(
                "peers (for a new cluster) and join (for a running one) are both set; keep one"
                    .to_owned(),
            );
        }

        normalise("peer_addr", Some(&mut self.peer_addr))?;
        normalise("client_addr", Some(&mut self.client_addr))?;
        normalise("join", self.join.as_mut())?;
        for peer in &mut self.peers {
            *peer = peer.to_string().parse().map_err(|why| format!("the peer {peer}: {why}"))?;
        }
        Ok(())
    }
}

impl ListedMembers {
    /// The allowed values of [`expect`](Self::expect).
    pub const EXPECT: RangeInclusive<u8> = 1..=31;

    /// A node whose cluster is listed in `source`.
    pub fn new(source: MemberSource) -> Self {
        let remove_after = Duration::from_secs(60);
        Self { source, expect: None, remove_after, peer_addr: None, client_addr: None }
    }

    fn check(&mut self) -> Result<(), String> {
        match &mut self.source {
            MemberSource::Addresses(addresses) if addresses.is_empty() => {
                return Err("the list of members is empty: list all nodes".to_owned());
            }
            MemberSource::Addresses(addresses) => {
                for address in addresses {
                    let parsed = parse_list_entry(address, log_warning);
                    *address = parsed.map_err(|why| format!("the list of members: {why}"))?;
                }
            }
            MemberSource::File(_) if self.expect.is_none() => {
                return Err(
                    "a members file may be temporarily incomplete: set expect too".to_owned()
                );
            }
            MemberSource::File(_) => {}
        }

        if let Some(expect) = self.expect.filter(|expect| !Self::EXPECT.contains(expect)) {
            return Err(format!("expect is {expect}: give a value within {:?}", Self::EXPECT));
        }
        if self.remove_after < Duration::from_secs(1) {
            return Err("remove_after is too short: give a second or more".to_owned());
        }
        normalise("peer_addr", self.peer_addr.as_mut())?;
        normalise("client_addr", self.client_addr.as_mut())
    }
}

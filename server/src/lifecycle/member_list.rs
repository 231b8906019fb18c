//! The members as one node's command line lists them, and where that node listens.
//!
//! Operators often start all nodes with the same list of `--peer` flags. So the list may contain
//! the node itself, and that entry then gives the addresses that the node advertises.

use std::collections::BTreeMap;

use oarlock_raft::PeerId;
use oarlock_rpc::tcp::{Address, NotAnAddress};

use crate::config::{Member, address_for_others};
use crate::error::Error;

/// The members according to one node's command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemberList {
    /// All members, including this node, with their advertised addresses.
    pub(crate) members: BTreeMap<PeerId, Member>,
    /// The host that this node listens on for peers, if that is not its advertised host.
    pub(crate) listen_host: Option<String>,
}

impl MemberList {
    /// Combines the flags about this node (`--peer-addr`, `--client-addr`, `--listen-host`) with
    /// the `--peer` flags.
    pub(crate) fn new(
        me: Member,
        listen_host: Option<String>,
        listed: &[Member],
    ) -> Result<Self, Error> {
        let mut members: BTreeMap<PeerId, Member> = BTreeMap::new();
        for member in listed {
            if let Some(other) = members.insert(PeerId(member.id), member.clone())
                && other != *member
            {
                return Err(Error::Config(format!(
                    "--peer gives node {} twice, as {other} and as {member}",
                    member.id
                )));
            }
        }

        let (own, listen_host) = if let Some(listed) = members.remove(&PeerId(me.id)) {
            reconcile(me, listed, listen_host)?
        } else {
            let client_addr = me.client_addr.filter(|address| can_be_advertised(address));
            (Member { client_addr, ..me }, listen_host)
        };
        members.insert(PeerId(own.id), own);
        Ok(Self { members, listen_host })
    }

    /// Returns the known client addresses of all members. If this node's own address cannot be advertised, its entry is
    /// just `:port`. That tells Redis Cluster clients to use the host that they already connected to.
    pub(crate) fn client_addrs(&self, me: u64, listens_on: &str) -> BTreeMap<PeerId, String> {
        let known = |(&id, member): (&PeerId, &Member)| Some((id, member.client_addr.clone()?));
        let mut addrs: BTreeMap<_, _> = self.members.iter().filter_map(known).collect();
        let port = listens_on.rsplit_once(':').map_or("", |(_, port)| port);
        addrs.entry(PeerId(me)).or_insert_with(|| format!(":{port}"));
        addrs
    }
}

/// Reconciles this node's own flags with its entry in the list, and returns the member with its
/// listen host. `--peer-addr` must be the listed address, or a wildcard address with the listed
/// port.
fn reconcile(
    me: Member,
    listed: Member,
    listen_host: Option<String>,
) -> Result<(Member, Option<String>), Error> {
    let wrong = |why: NotAnAddress| Error::Config(why.to_string());
    let own: Address = me.peer_addr.parse().map_err(wrong)?;
    let advertised: Address = listed.peer_addr.parse().map_err(wrong)?;
    let listens_on_all = own.is_unspecified() && own.port() == advertised.port();
    let is_listed_address = own.is_same(&advertised) || listens_on_all;
    if !is_listed_address {
        return Err(Error::Config(format!(
            "--peer-addr says that node {} is at {own}, and --peer that it is at {advertised}: give one address",
            me.id
        )));
    }

    let host = listens_on_all.then(|| own.host().to_owned());
    let client_addr =
        listed.client_addr.or_else(|| me.client_addr.filter(|address| can_be_advertised(address)));
    Ok((Member { id: me.id, peer_addr: listed.peer_addr, client_addr }, listen_host.or(host)))
}

/// Whether other machines can connect to this address, so that it may be advertised.
fn can_be_advertised(address: &str) -> bool {
    address_for_others(address).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me(peer_addr: &str, client_addr: &str) -> Member {
        let client_addr = Some(client_addr.to_owned());
        Member { id: 1, peer_addr: peer_addr.to_owned(), client_addr }
    }

    fn list(me: Member, listed: &[&str]) -> Result<MemberList, String> {
        let listed: Vec<Member> = listed.iter().map(|text| text.parse().unwrap()).collect();
        MemberList::new(me, None, &listed).map_err(|error| error.to_string())
    }

    fn texts(list: &MemberList) -> Vec<String> {
        list.members.values().map(ToString::to_string).collect()
    }

    #[test]
    fn all_nodes_can_be_given_the_same_peer_list() {
        let all = ["1=a:7101/a:7001", "2=b:7101/b:7001"];
        let own = me("a:7101", "a:7001");
        assert_eq!(list(own.clone(), &all), list(own.clone(), &all[1..]));
        assert_eq!(list(own.clone(), &["2=b:1", "2=b:1"]), list(own.clone(), &["2=b:1"]));
        let error = list(own.clone(), &["1=c:7101", "2=b:7101"]).unwrap_err();
        assert!(error.contains("a:7101") && error.contains("c:7101"), "{error}");
        let error = list(own, &["2=b:1", "2=c:1"]).unwrap_err();
        assert!(error.contains("2=b:1 and as 2=c:1"), "{error}");
    }

    #[test]
    fn a_node_that_listens_on_all_interfaces_needs_an_advertised_address() {
        let all = ["1=a:7101/a:7001", "2=b:7101/b:7001"];
        let own = me("0.0.0.0:7101", "[::]:7001");
        let found = list(own, &all).unwrap();
        assert_eq!(
            (texts(&found), found.listen_host.as_deref()),
            (all.map(str::to_owned).into(), Some("0.0.0.0"))
        );
        assert!(list(me("0.0.0.0:7102", "a:7001"), &all).is_err(), "the port is another");
        // Cluster-aware clients get only the port, and keep the host that they connected to.
        let found = list(me("a:7101", "0.0.0.0:7001"), &["2=b:7101/b:7001"]).unwrap();
        assert_eq!(texts(&found)[0], "1=a:7101");
        let addrs = found.client_addrs(1, "0.0.0.0:7001");
        assert_eq!(addrs.into_values().collect::<Vec<_>>(), [":7001", "b:7001"]);
    }
}

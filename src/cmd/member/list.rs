//! The members as one node's command line lists them, and where that node listens.
//!
//! People write one list for all nodes and start each with it. So the list may have the node itself, and what it says
//! there is what others are told.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use oarlock_raft::PeerId;
use oarlock_rpc::tcp::Address;

use crate::cmd::shared::member::{Member, address_for_others};

/// What a command line says of the members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemberList {
    /// All members, this node included, with the addresses that others are told.
    pub(crate) members: BTreeMap<PeerId, Member>,
    /// On which address of the machine this node listens for its peers, if not on the one that they are told.
    pub(crate) listen_host: Option<String>,
}

impl MemberList {
    /// Joins what the node `me` is told of itself (`--peer-addr`, `--client-addr`, `--listen-host`) and of all (`--peer`).
    pub(crate) fn new(
        me: Member,
        listen_host: Option<String>,
        listed: &[Member],
    ) -> anyhow::Result<Self> {
        let mut members: BTreeMap<PeerId, Member> = BTreeMap::new();
        for member in listed {
            if let Some(other) = members.insert(PeerId(member.id), member.clone())
                && other != *member
            {
                bail!("--peer gives node {} twice, as {other} and as {member}", member.id);
            }
        }
        let (own, listen_host) = if let Some(listed) = members.remove(&PeerId(me.id)) {
            as_listed(me, listed, listen_host)?
        } else {
            let client_addr = me.client_addr.filter(|address| is_for_others(address));
            (Member { client_addr, ..me }, listen_host)
        };
        members.insert(PeerId(own.id), own);
        Ok(Self { members, listen_host })
    }

    /// Where each member's clients connect, as far as it is known. Of this node `me` that may be a port without a host,
    /// which cluster-aware clients take for the host that they asked.
    pub(crate) fn client_addrs(&self, me: u64, listens_on: &str) -> BTreeMap<PeerId, String> {
        let known = |(&id, member): (&PeerId, &Member)| Some((id, member.client_addr.clone()?));
        let mut addrs: BTreeMap<_, _> = self.members.iter().filter_map(known).collect();
        let port = listens_on.rsplit_once(':').map_or("", |(_, port)| port);
        addrs.entry(PeerId(me)).or_insert_with(|| format!(":{port}"));
        addrs
    }
}

/// The node `me` by the list that has it. It may listen on all addresses, with the port that is listed.
fn as_listed(
    me: Member,
    listed: Member,
    listen_host: Option<String>,
) -> anyhow::Result<(Member, Option<String>)> {
    let [own, told] = [&me.peer_addr, &listed.peer_addr].map(|address| address.parse::<Address>());
    let (own, told) = (own?, told?);
    let listens_on_all = own.is_unspecified() && own.port() == told.port();
    ensure!(
        own.is_same(&told) || listens_on_all,
        "--peer-addr says that node {} is at {own}, and --peer that it is at {told}: give one address",
        me.id
    );
    let host = listens_on_all.then(|| own.host().to_owned());
    let client_addr = listed.client_addr.or_else(|| me.client_addr.filter(|a| is_for_others(a)));
    Ok((Member { id: me.id, peer_addr: listed.peer_addr, client_addr }, listen_host.or(host)))
}

/// Whether others can be told this address.
fn is_for_others(address: &str) -> bool {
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
    fn one_list_serves_all_nodes() {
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
    fn a_node_that_listens_on_all_addresses_needs_one_that_others_are_told() {
        let all = ["1=a:7101/a:7001", "2=b:7101/b:7001"];
        let own = me("0.0.0.0:7101", "[::]:7001");
        let found = list(own, &all).unwrap();
        assert_eq!(
            (texts(&found), found.listen_host.as_deref()),
            (all.map(str::to_owned).into(), Some("0.0.0.0"))
        );
        assert!(list(me("0.0.0.0:7102", "a:7001"), &all).is_err(), "the port is another");
        // Clients that ask for addresses are told the port alone: the host is the one that they asked.
        let found = list(me("a:7101", "0.0.0.0:7001"), &["2=b:7101/b:7001"]).unwrap();
        assert_eq!(texts(&found)[0], "1=a:7101");
        let addrs = found.client_addrs(1, "0.0.0.0:7001");
        assert_eq!(addrs.into_values().collect::<Vec<_>>(), [":7001", "b:7001"]);
    }
}

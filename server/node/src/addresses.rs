//! Normalises the addresses of a cluster's members, and checks that the members can reach each
//! other at those addresses.

use std::collections::BTreeMap;

use oarlock_raft::PeerId;
use oarlock_rpc::tcp::{Address, NotAnAddress};

/// Returns `members` with every address normalised, or an error that names an unusable address.
/// Only a node that is alone in `members` may have a wildcard host, or port 0, which lets the system
/// choose.
///
/// Several members may share one client address, such as that of a load balancer.
pub(crate) fn checked(
    members: &BTreeMap<PeerId, String>,
) -> Result<BTreeMap<PeerId, String>, String> {
    let parse = |text: &str| -> Result<Address, NotAnAddress> {
        let address = Address::parse_or_expand(text, |warning| log::warn!("{warning}"))?;
        if members.len() > 1 {
            address.check_for_others()?;
        } else if address.is_unspecified() {
            log::warn!(
                "other machines cannot connect to {address}. Before you add a node, give this node an address that \
                 they can reach, with --listen-host 0.0.0.0 if necessary, and record that address with `oarlock \
                 member move`"
            );
        }
        Ok(address)
    };

    let mut peers: Vec<(PeerId, Address)> = Vec::new();
    let mut clients: Vec<(PeerId, Address)> = Vec::new();
    for (&id, text) in members {
        let (peer, client) = match text.split_once('/') {
            Some((peer, client)) => (peer, Some(client)),
            None => (text.as_str(), None),
        };
        let name_node = |error: NotAnAddress| format!("node {id}: {error}");
        peers.push((id, parse(peer).map_err(name_node)?));
        if let Some(client) = client {
            clients.push((id, parse(client).map_err(name_node)?));
        }
    }

    // A node's peer address must differ from every other peer address, and from every client address.
    for (nth, (id, address)) in peers.iter().enumerate() {
        if address.port() == 0 {
            continue;
        }
        let is_same = |(_, other): &&(PeerId, Address)| other.is_same(address);
        if let Some((other, _)) = peers[nth + 1..].iter().find(is_same) {
            return Err(format!("nodes {id} and {other} have the same address, {address}"));
        }
        if let Some((other, _)) = clients.iter().find(is_same) {
            return Err(format!(
                "{address} is given for the peers of node {id} and for the clients of node {other}: each needs its own"
            ));
        }
    }

    let client_of = |id: PeerId| clients.iter().find(|(other, _)| *other == id);
    let text = |(id, peer): &(PeerId, Address)| match client_of(*id) {
        Some((_, client)) => (*id, format!("{peer}/{client}")),
        None => (*id, peer.to_string()),
    };
    Ok(peers.iter().map(text).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(addresses: &[&str]) -> Result<Vec<String>, String> {
        let members = (1..).map(PeerId).zip(addresses.iter().map(|&text| text.to_owned()));
        Ok(checked(&members.collect())?.into_values().collect())
    }

    #[test]
    fn addresses_are_normalised() {
        let usual = ["a:7101/a:7001", "[::1]:7101"].map(str::to_owned).to_vec();
        assert_eq!(of(&["A:07101/a:7001", "[0::1]:7101"]), Ok(usual));
        assert_eq!(of(&["127.1:0"]), Ok(vec!["127.0.0.1:0".to_owned()]));
    }

    #[test]
    fn member_addresses_that_are_duplicated_or_unreachable_are_refused() {
        for (members, named) in [
            (["b:1", "B.:1"], "nodes 1 and 2"),
            (["b:1/b:1", "c:1"], "clients of node 1"),
            (["b:1", "c:1/b:1"], "clients of node 2"),
            (["0.0.0.0:1", "c:1"], "node 1: other machines cannot connect"),
            (["b:1/[::]:2", "c:1"], "cannot connect to [::]:2"),
            (["b:0", "c:1"], "choose a port"),
            (["b", "c:1"], "expected HOST:PORT"),
        ] {
            let error = of(&members).unwrap_err();
            assert!(error.contains(named), "{members:?}: {error}");
        }
        assert!(of(&["0.0.0.0:1"]).is_ok(), "no other node has to find it");
        assert!(of(&["b:1/balancer:7001", "c:1/balancer:7001"]).is_ok());
    }
}

//! Warnings for a node whose command line disagrees with the cluster's configuration. Each names
//! the command that resolves the difference.

use oarlock_raft::{Configuration, PeerId};
use oarlock_rpc::tcp::Address;

use super::member_list::MemberList;
use crate::config::Member;

/// The warnings for node `me`, given its command line's `list` and its stored `configuration`.
pub(crate) fn hints(
    me: u64,
    list: &MemberList,
    configuration: &Configuration,
    program: &str,
) -> Vec<String> {
    let own = &list.members[&PeerId(me)];
    let mut hints = Vec::new();
    let address = |id: u64| configuration.address(PeerId(id)).unwrap_or_default().to_owned();

    // The suggested commands need `--addr`: take the client address of any other member.
    let mut others = configuration.members().into_iter().filter(|id| id.0 != me);
    let client_addr_of = |id: PeerId| {
        let listed = list.members.get(&id).and_then(|member| member.client_addr.clone());
        listed.or_else(|| Some(address(id.0).split_once('/')?.1.to_owned()))
    };
    let at = others.find_map(client_addr_of).unwrap_or_else(|| "HOST:PORT".to_owned());

    let recorded = address(me);
    let peer_addr = recorded.split('/').next().unwrap_or_default();
    let is_wildcard = own.peer_addr.parse().is_ok_and(|own: Address| own.is_unspecified());
    if !peer_addr.is_empty() && peer_addr != own.peer_addr && !is_wildcard {
        hints.push(format!(
            "this node listens at {}, and the cluster knows it at {peer_addr}; if it has moved, tell the others: {program} member \
             move {own} --addr {at}",
            own.peer_addr
        ));
    }

    for member in list.members.values() {
        let id = PeerId(member.id);
        if configuration.members().is_empty() || configuration.is_member(id) || id.0 == me {
            continue;
        }
        if configuration.is_retired(id) {
            hints.push(format!("node {id} is given in --peer, but was removed from the cluster"));
        } else {
            hints.push(add_hint(member, &at, program));
        }
    }
    hints
}

fn add_hint(member: &Member, at: &str, program: &str) -> String {
    format!(
        "node {} is given in --peer, but is not a member: --peer is used only when a cluster is bootstrapped. To add \
         it, start it with --join {at}, and then: {program} member add {member} --addr {at}",
        member.id
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn hints_of(own: &str, listed: &[&str]) -> Vec<String> {
        let listed: Vec<Member> = listed.iter().map(|text| text.parse().unwrap()).collect();
        let list = MemberList::new(own.parse().unwrap(), None, &listed).unwrap();
        let members = [(PeerId(1), "a:1/a:2".to_owned()), (PeerId(2), "b:1/b:2".to_owned())];
        hints(1, &list, &Configuration::of_voters_at(BTreeMap::from(members)), "oarlock")
    }

    #[test]
    fn a_moved_node_and_an_unknown_peer_get_a_hint() {
        assert!(hints_of("1=a:1/a:2", &["2=b:1/b:2"]).is_empty());
        let moved = hints_of("1=c:1/c:2", &["2=b:1"]).concat();
        assert!(moved.contains("member move 1=c:1/c:2 --addr b:2"), "{moved}");
        let fourth = hints_of("1=a:1/a:2", &["2=b:1/b:2", "4=d:1/d:2"]).concat();
        assert!(fourth.contains("member add 4=d:1/d:2 --addr b:2"), "{fourth}");
    }
}

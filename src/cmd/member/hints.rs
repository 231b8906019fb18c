//! What a node says in its log when its command line and the cluster's configuration differ: which command settles it.

use oarlock_raft::{Configuration, PeerId};

use super::list::MemberList;
use crate::cmd::shared::member::Member;
use crate::cmd::shared::process::program;

/// The lines for node `me`, whose directory holds `configuration`.
pub(crate) fn hints(me: u64, list: &MemberList, configuration: &Configuration) -> Vec<String> {
    let own = &list.members[&PeerId(me)];
    let mut hints = Vec::new();
    let address = |id: u64| configuration.address(PeerId(id)).unwrap_or_default().to_owned();
    // Any other member takes the command; its client address may be known here.
    let mut others = configuration.members().into_iter().filter(|id| id.0 != me);
    let known = |id: PeerId| {
        let listed = list.members.get(&id).and_then(|member| member.client_addr.clone());
        listed.or_else(|| Some(address(id.0).split_once('/')?.1.to_owned()))
    };
    let at = others.find_map(known).unwrap_or_else(|| "HOST:PORT".to_owned());
    let place = address(me);
    let peer_addr = place.split('/').next().unwrap_or_default();
    if !peer_addr.is_empty() && peer_addr != own.peer_addr {
        hints.push(format!(
            "this node listens at {}, and the cluster knows it at {peer_addr}; if it has moved, tell the others: {} member \
             move {own} --addr {at}",
            own.peer_addr,
            program()
        ));
    }
    for member in list.members.values() {
        let id = PeerId(member.id);
        if configuration.members().is_empty() || configuration.is_member(id) || id.0 == me {
            continue;
        }
        if configuration.is_retired(id) {
            hints.push(format!("node {id} is in a --peer, but was removed from the cluster"));
        } else {
            hints.push(add(member, &at));
        }
    }
    hints
}

fn add(member: &Member, at: &str) -> String {
    format!(
        "node {} is in a --peer, but is no member: --peer counts only when a cluster is founded. To let it in, start it \
         with --join {at}, and then: {} member add {member} --addr {at}",
        member.id,
        program()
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
        hints(1, &list, &Configuration::of_voters_at(BTreeMap::from(members)))
    }

    #[test]
    fn a_node_that_moved_and_a_peer_that_is_no_member_are_told_their_commands() {
        assert!(hints_of("1=a:1/a:2", &["2=b:1/b:2"]).is_empty());
        let moved = hints_of("1=c:1/c:2", &["2=b:1"]).concat();
        assert!(moved.contains("member move 1=c:1/c:2 --addr b:2"), "{moved}");
        let fourth = hints_of("1=a:1/a:2", &["2=b:1/b:2", "4=d:1/d:2"]).concat();
        assert!(fourth.contains("member add 4=d:1/d:2 --addr b:2"), "{fourth}");
    }
}

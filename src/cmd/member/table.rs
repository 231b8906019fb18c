//! The table of `oarlock member list`.

use oarlock_cli::table::aligned;
use oarlock_raft::PeerId;
use oarlock_shards::admin::messages::{ClusterStatus, MemberReport};
use oarlock_shards::node::Overview;

/// A row for each member. The zones are shown only if any node has one.
pub(super) fn table(cluster: &ClusterStatus, overview: &Overview) -> String {
    let members = cluster.members.iter();
    if overview.zones.is_empty() {
        let rows: Vec<_> = members.map(|member| row(member, overview)).collect();
        return aligned(["node", "member", "role", "reachable", "peers", "clients"], &rows);
    }

    let with_zone = |member: &MemberReport| {
        let [node, kind, role, reachable, peers, clients] = row(member, overview);
        let zone = overview.zones.get(&PeerId(member.id)).cloned().unwrap_or_else(unknown);
        [node, kind, role, reachable, peers, clients, zone]
    };
    let rows: Vec<_> = members.map(with_zone).collect();
    aligned(["node", "member", "role", "reachable", "peers", "clients", "zone"], &rows)
}

fn row(member: &MemberReport, overview: &Overview) -> [String; 6] {
    let role = member.status.as_ref().map_or_else(unknown, |status| status.role.to_string());
    let is_drained = overview.leaving.contains(&PeerId(member.id));
    [
        member.id.to_string(),
        if is_drained { "leaving".to_owned() } else { member.role.to_string() },
        role,
        if member.status.is_some() { "yes" } else { "no" }.to_owned(),
        member.peer_addr.clone().unwrap_or_else(unknown),
        member.client_addr.clone().unwrap_or_else(unknown),
    ]
}

fn unknown() -> String {
    "-".to_owned()
}

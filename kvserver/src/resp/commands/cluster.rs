//! `CLUSTER`: the members, in the words of a Redis cluster with one shard. The leader owns every slot and the others are
//! its replicas: a client that sends its commands accordingly saves the forwarding.

use oarlock_raft::PeerId;

use super::Context;
use crate::reply::Reply;
use crate::resp::parse::Words;
use crate::status::NodeStatus;
use crate::store::key::{SLOTS, key_slot};

pub(crate) fn nodes(context: &mut Context<'_>, _: Words) -> Reply {
    // StackExchange.Redis takes a server that answers this for a cluster of many slots, and refuses commands on several
    // keys.
    if context.state.client.about().lib_name.starts_with("SE.Redis") {
        return Reply::error("This instance has cluster support disabled");
    }
    Reply::Text(nodes_of(&context.front.store.status()))
}

pub(crate) fn myid(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::bulk(member_name(context.front.store.status().id))
}

pub(crate) fn keyslot(_: &mut Context<'_>, words: Words) -> Reply {
    Reply::Integer(i64::from(key_slot(&words[2])))
}

/// Whether `CLUSTER SLOTS` can tell clients where to go: whether a member's address for clients is known.
pub(crate) fn is_enabled(status: &NodeStatus) -> bool {
    status.members.iter().any(|member| member.client_addr.is_some())
}

/// The forty hexadecimal digits clients expect of a node's name.
pub(crate) fn member_name(id: PeerId) -> String {
    format!("{:040x}", id.0)
}

/// A member whose clients' address is known.
struct Reachable<'a> {
    id: PeerId,
    host: &'a str,
    port: u16,
}

/// The members whose address is known, the leader first; empty if no leader's is.
fn leader_first(status: &NodeStatus) -> Vec<Reachable<'_>> {
    let mut members: Vec<Reachable<'_>> = status
        .members
        .iter()
        .filter_map(|member| {
            let (host, port) = member.client_addr.as_deref()?.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']');
            Some(Reachable { id: member.id, host, port: port.parse().ok()? })
        })
        .collect();
    members.sort_by_key(|member| Some(member.id) != status.leader);
    match members.first() {
        Some(first) if Some(first.id) == status.leader => members,
        _ => Vec::new(),
    }
}

pub(crate) fn slots(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let members = leader_first(&status);
    if members.is_empty() {
        return Reply::Array(Vec::new());
    }
    let mut range = vec![Reply::Integer(0), Reply::Integer(i64::from(SLOTS - 1))];
    range.extend(members.iter().map(|member| {
        Reply::Array(vec![
            Reply::bulk(member.host),
            Reply::Integer(i64::from(member.port)),
            Reply::bulk(member_name(member.id)),
            Reply::Array(Vec::new()),
        ])
    }));
    Reply::Array(vec![Reply::Array(range)])
}

pub(crate) fn shards(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let nodes: Vec<Reply> = leader_first(&status)
        .iter()
        .enumerate()
        .map(|(n, member)| {
            Reply::map([
                ("id", Reply::bulk(member_name(member.id))),
                ("port", Reply::Integer(i64::from(member.port))),
                ("ip", Reply::bulk(member.host)),
                ("endpoint", Reply::bulk(member.host)),
                ("role", Reply::bulk(if n == 0 { "master" } else { "replica" })),
                ("replication-offset", Reply::count(status.commit_index)),
                ("health", Reply::bulk("online")),
            ])
        })
        .collect();
    if nodes.is_empty() {
        return Reply::Array(Vec::new());
    }
    let all_slots = vec![Reply::Integer(0), Reply::Integer(i64::from(SLOTS - 1))];
    let shard = [("slots", Reply::Array(all_slots)), ("nodes", Reply::Array(nodes))];
    Reply::Array(vec![Reply::map(shard)])
}

fn nodes_of(status: &NodeStatus) -> String {
    let members = leader_first(status);
    let leader = members.first().map(|leader| member_name(leader.id)).unwrap_or_default();
    let line = |(n, member): (usize, &Reachable<'_>)| {
        let Reachable { id, host, port } = member;
        let me = if *id == status.id { "myself," } else { "" };
        let name = member_name(*id);
        let term = status.term;
        if n == 0 {
            let last = SLOTS - 1;
            format!("{name} {host}:{port}@{port} {me}master - 0 0 {term} connected 0-{last}\n")
        } else {
            format!("{name} {host}:{port}@{port} {me}slave {leader} 0 0 {term} connected\n")
        }
    };
    members.iter().enumerate().map(line).collect()
}

pub(crate) fn info(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let state = if status.leader.is_some() { "ok" } else { "fail" };
    let (members, term) = (status.members.len(), status.term);
    Reply::Text(format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\n\
         cluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
         cluster_known_nodes:{members}\r\ncluster_size:1\r\ncluster_current_epoch:{term}\r\n\
         cluster_my_epoch:{term}\r\n"
    ))
}

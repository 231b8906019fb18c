//! `CLUSTER`: the members, in the words of a Redis cluster with one shard. The leader owns every slot and the others are
//! its replicas: a client that sends its commands accordingly saves the forwarding. With several groups each node is a master
//! without replicas, of the slots whose groups it leads.

use std::fmt::Write as _;
use std::ops::Range;

use oarlock_keyspace::key::{SLOTS, key_slot};
use oarlock_keyspace::reply::Reply;
use oarlock_raft::PeerId;

use super::Context;
use crate::resp::parse::Words;
use crate::status::NodeStatus;

pub(crate) fn nodes(context: &mut Context<'_>, _: Words) -> Reply {
    // StackExchange.Redis takes a server that answers this for a cluster of many slots, and refuses commands on several
    // keys.
    if context.state.client.about().lib_name.starts_with("SE.Redis") {
        return Reply::error("This instance has cluster support disabled");
    }
    let status = context.front.store.status();
    Reply::Text(nodes_of(&status, &shards_of(context, &status)))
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

/// A master with its replicas behind it, and its slots.
type Shard<'a> = (Vec<Reachable<'a>>, Vec<Range<u16>>);

/// Of the members whose address is known; none if the only leader's is not.
fn shards_of<'a>(context: &Context<'_>, status: &'a NodeStatus) -> Vec<Shard<'a>> {
    let mut members: Vec<Reachable<'_>> = status
        .members
        .iter()
        .filter_map(|member| {
            let (host, port) = member.client_addr.as_deref()?.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']');
            Some(Reachable { id: member.id, host, port: port.parse().ok()? })
        })
        .collect();
    if let Some(leaders) = context.front.store.slot_leaders() {
        let known: Vec<PeerId> = members.iter().map(|member| member.id).collect();
        let shard = |member: Reachable<'a>| {
            let leads =
                |leader| member.id == if known.contains(leader) { *leader } else { known[0] };
            let slots = leaders
                .iter()
                .filter(|(_, leader)| leads(leader))
                .map(|(slots, _)| slots.clone())
                .collect();
            (vec![member], slots)
        };
        return members.into_iter().map(shard).collect();
    }
    members.sort_by_key(|member| Some(member.id) != status.leader);
    match members.first() {
        Some(first) if Some(first.id) == status.leader => {
            vec![(members, std::iter::once(0..SLOTS).collect())]
        }
        _ => Vec::new(),
    }
}

fn first_and_last(slots: &Range<u16>) -> [Reply; 2] {
    [slots.start, slots.end - 1].map(|slot| Reply::Integer(slot.into()))
}

pub(crate) fn slots(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let node = |member: &Reachable<'_>| {
        Reply::Array(vec![
            Reply::bulk(member.host),
            Reply::Integer(i64::from(member.port)),
            Reply::bulk(member_name(member.id)),
            Reply::Array(Vec::new()),
        ])
    };
    let mut ranges = Vec::new();
    for (members, slots) in shards_of(context, &status) {
        let range =
            |slots| first_and_last(slots).into_iter().chain(members.iter().map(node)).collect();
        ranges.extend(slots.iter().map(range).map(Reply::Array));
    }
    Reply::Array(ranges)
}

pub(crate) fn shards(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let node = |(n, member): (usize, &Reachable<'_>)| {
        Reply::map([
            ("id", Reply::bulk(member_name(member.id))),
            ("port", Reply::Integer(i64::from(member.port))),
            ("ip", Reply::bulk(member.host)),
            ("endpoint", Reply::bulk(member.host)),
            ("role", Reply::bulk(if n == 0 { "master" } else { "replica" })),
            ("replication-offset", Reply::count(status.commit_index)),
            ("health", Reply::bulk("online")),
        ])
    };
    let shard = |(members, slots): &Shard<'_>| {
        Reply::map([
            ("slots", Reply::Array(slots.iter().flat_map(first_and_last).collect())),
            ("nodes", Reply::Array(members.iter().enumerate().map(node).collect())),
        ])
    };
    Reply::Array(shards_of(context, &status).iter().map(shard).collect())
}

fn nodes_of(status: &NodeStatus, shards: &[Shard<'_>]) -> String {
    let (mut text, term) = (String::new(), status.term);
    for (members, slots) in shards {
        for (n, Reachable { id, host, port }) in members.iter().enumerate() {
            let me = if *id == status.id { "myself," } else { "" };
            let role = if n == 0 {
                "master -".to_owned()
            } else {
                format!("slave {}", member_name(members[0].id))
            };
            // Writing to a string cannot fail.
            _ = write!(
                text,
                "{} {host}:{port}@{port} {me}{role} 0 0 {term} connected",
                member_name(*id)
            );
            for slots in slots.iter().filter(|_| n == 0) {
                _ = write!(text, " {}-{}", slots.start, slots.end - 1);
            }
            text.push('\n');
        }
    }
    text
}

pub(crate) fn info(context: &mut Context<'_>, _: Words) -> Reply {
    let status = context.front.store.status();
    let state = if status.leader.is_some() { "ok" } else { "fail" };
    let size =
        shards_of(context, &status).iter().filter(|(_, slots)| !slots.is_empty()).count().max(1);
    let (members, term) = (status.members.len(), status.term);
    Reply::Text(format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\n\
         cluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
         cluster_known_nodes:{members}\r\ncluster_size:{size}\r\ncluster_current_epoch:{term}\r\n\
         cluster_my_epoch:{term}\r\n"
    ))
}

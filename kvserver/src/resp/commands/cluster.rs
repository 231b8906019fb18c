//! `CLUSTER`: describes the members as a Redis cluster, so that cluster clients can use them.
//!
//! With one group, the leader is the master of all slots, and the other members are its replicas. With
//! several groups, each node is a master without replicas, and has the slots of the groups that it leads.
//!
//! Every node takes every command. A client that follows this description only saves the forwarding.

use std::fmt::Write as _;
use std::iter;
use std::ops::Range;

use oarlock_keyspace::{SLOTS, key_slot};
use oarlock_raft::PeerId;

use super::command::help;
use super::prelude::*;
use crate::status::NodeStatus;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "cluster",
        summary: "Describes the members as a Redis cluster",
        since: "3.0.0",
        group: Group::Cluster,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "cluster|help",
        summary: "Returns this text",
        since: "5.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "cluster|info",
        summary: "Tells whether there is a leader",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(info),
        ..DEFAULTS
    },
    Command {
        name: "cluster|myid",
        summary: "Returns the name of this node",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(myid),
        ..DEFAULTS
    },
    Command {
        name: "cluster|keyslot",
        summary: "Returns the slot that a Redis cluster would put a key in",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(3),
        flags: &[Stale],
        handler: Local(keyslot),
        ..DEFAULTS
    },
    Command {
        name: "cluster|slots",
        summary: "Lists the ranges of slots, each with the node that leads it",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(slots),
        ..DEFAULTS
    },
    Command {
        name: "cluster|shards",
        summary: "Lists each leading node with its slots and its replicas",
        since: "7.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(shards),
        ..DEFAULTS
    },
    Command {
        name: "cluster|nodes",
        summary: "Lists the members, each with the slots that it leads",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(nodes),
        ..DEFAULTS
    },
    Command {
        name: "asking",
        summary: "Accepted; every node takes every command",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(1),
        flags: &[Fast],
        categories: &[Category::Connection],
        handler: Local(accept),
        ..DEFAULTS
    },
    Command {
        name: "readonly",
        summary: "Accepted; every node takes every command",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(1),
        flags: &[Loading, Stale, Fast],
        categories: &[Category::Connection],
        handler: Local(accept),
        ..DEFAULTS
    },
    Command {
        name: "readwrite",
        summary: "Accepted; every node takes every command",
        since: "3.0.0",
        group: Group::Cluster,
        arity: Exactly(1),
        flags: &[Loading, Stale, Fast],
        categories: &[Category::Connection],
        handler: Local(accept),
        ..DEFAULTS
    },
];

/// A member whose address for clients is known.
pub(super) struct Node<'a> {
    pub(super) id: PeerId,
    pub(super) host: &'a str,
    pub(super) port: u16,
}

impl<'a> Node<'a> {
    /// The member `id` at `address`, which is `host:port`.
    pub(super) fn at(id: PeerId, address: &'a str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some(Self { id, host, port: port.parse().ok()? })
    }
}

/// A shard in Redis's sense: a master, its replicas, and its slots.
struct Shard<'a> {
    master: Node<'a>,
    replicas: Vec<Node<'a>>,
    slots: Vec<Range<u16>>,
}

impl<'a> Shard<'a> {
    /// The master, and then the replicas.
    fn nodes(&self) -> impl Iterator<Item = &Node<'a>> {
        iter::once(&self.master).chain(&self.replicas)
    }
}

/// `ASKING`, `READONLY` and `READWRITE`. They steer redirections, and this store never redirects.
fn accept(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::ok())
}

/// `CLUSTER MYID`
pub(super) fn myid(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::bulk(member_name(context.front.store.status().id)))
}

/// `CLUSTER KEYSLOT key`
fn keyslot(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(key_slot(args.take()?)))
}

/// `CLUSTER INFO`
fn info(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let status = context.front.store.status();
    let state = if status.leader.is_some() { "ok" } else { "fail" };
    let shards = shards_of(context, &status);
    let size = shards.iter().filter(|shard| !shard.slots.is_empty()).count().max(1);
    let members = status.members.len();
    let term = status.term;
    Ok(Reply::text(format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\n\
         cluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:0\r\n\
         cluster_known_nodes:{members}\r\ncluster_size:{size}\r\ncluster_current_epoch:{term}\r\n\
         cluster_my_epoch:{term}\r\n"
    )))
}

/// `CLUSTER SLOTS`
fn slots(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let describe_node = |node: &Node<'_>| {
        let metadata = Reply::Array(Vec::new());
        let name = Reply::bulk(member_name(node.id));
        Reply::Array(vec![Reply::bulk(node.host), Reply::integer(node.port), name, metadata])
    };

    let status = context.front.store.status();
    let mut ranges = Vec::new();
    for shard in shards_of(context, &status) {
        for slots in &shard.slots {
            let items = first_and_last(slots).into_iter().chain(shard.nodes().map(describe_node));
            ranges.push(Reply::Array(items.collect()));
        }
    }
    Ok(Reply::Array(ranges))
}

/// `CLUSTER SHARDS`
fn shards(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let status = context.front.store.status();
    let describe_shard = |shard: &Shard<'_>| {
        let describe_node = |node: &Node<'_>| {
            let role = if node.id == shard.master.id { "master" } else { "replica" };
            Reply::map([
                ("id", Reply::bulk(member_name(node.id))),
                ("port", Reply::integer(node.port)),
                ("ip", Reply::bulk(node.host)),
                ("endpoint", Reply::bulk(node.host)),
                ("role", Reply::bulk(role)),
                ("replication-offset", Reply::integer(status.commit_index)),
                ("health", Reply::bulk("online")),
            ])
        };
        Reply::map([
            ("slots", Reply::Array(shard.slots.iter().flat_map(first_and_last).collect())),
            ("nodes", Reply::Array(shard.nodes().map(describe_node).collect())),
        ])
    };
    Ok(Reply::Array(shards_of(context, &status).iter().map(describe_shard).collect()))
}

/// `CLUSTER NODES`
fn nodes(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    // If this command succeeds, StackExchange.Redis switches to its cluster mode, in which it refuses
    // commands on keys of several slots.
    if context.state.client.details().lib_name.starts_with("SE.Redis") {
        return Err(CommandError::new("This instance has cluster support disabled"));
    }

    let status = context.front.store.status();
    let line_of = |Node { id, host, port }: &Node<'_>, role: &str| {
        let name = member_name(*id);
        let myself = if *id == status.id { "myself," } else { "" };
        format!("{name} {host}:{port}@{port} {myself}{role} 0 0 {} connected", status.term)
    };

    let mut text = String::new();
    for shard in shards_of(context, &status) {
        text += &line_of(&shard.master, "master -");
        for slots in &shard.slots {
            // Writing to a string cannot fail.
            _ = write!(text, " {}-{}", slots.start, slots.end - 1);
        }
        text.push('\n');

        let replica_role = format!("slave {}", member_name(shard.master.id));
        for replica in &shard.replicas {
            text += &line_of(replica, &replica_role);
            text.push('\n');
        }
    }
    Ok(Reply::text(text))
}

/// Whether `CLUSTER SLOTS` can direct clients, which needs the client address of at least one member.
pub(super) fn is_enabled(status: &NodeStatus) -> bool {
    status.members.iter().any(|member| member.client_addr.is_some())
}

/// A member's name in the form that clients expect: forty hexadecimal digits.
pub(super) fn member_name(id: PeerId) -> String {
    format!("{:040x}", id.0)
}

/// The shards, made of the members whose address is known. With one group, there is no shard while the
/// leader or its address is unknown.
fn shards_of<'a>(context: &Context<'_>, status: &'a NodeStatus) -> Vec<Shard<'a>> {
    let mut nodes = nodes_of(status);
    let Some(slot_leaders) = context.front.store.slot_leaders() else {
        let Some(leader) = nodes.iter().position(|node| Some(node.id) == status.leader) else {
            return Vec::new();
        };
        let master = nodes.remove(leader);
        return vec![Shard { master, replicas: nodes, slots: iter::once(0..SLOTS).collect() }];
    };

    let mut shards: Vec<Shard<'_>> = nodes
        .into_iter()
        .map(|master| Shard { master, replicas: Vec::new(), slots: Vec::new() })
        .collect();
    for (slots, leader) in slot_leaders {
        // Clients need a node for every slot. If the leader's address is unknown, the first node stands in.
        let position = shards.iter().position(|shard| shard.master.id == leader).unwrap_or(0);
        if let Some(shard) = shards.get_mut(position) {
            shard.slots.push(slots);
        }
    }
    shards
}

pub(super) fn nodes_of(status: &NodeStatus) -> Vec<Node<'_>> {
    let members = status.members.iter();
    members.filter_map(|member| Node::at(member.id, member.client_addr.as_deref()?)).collect()
}

fn first_and_last(slots: &Range<u16>) -> [Reply; 2] {
    [Reply::integer(slots.start), Reply::integer(slots.end - 1)]
}

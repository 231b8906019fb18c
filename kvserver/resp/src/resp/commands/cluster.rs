//! `CLUSTER`: describes the members as a Redis Cluster, so that cluster clients can use them.
//!
//! If the cluster has one Raft group, or is configured to show one master, the leader is the master
//! of all slots, and the other members are its replicas. With several groups, each node is a master
//! without replicas, and owns the slots of the groups that it leads.
//!
//! Every node accepts every command. A client that follows this description only avoids a
//! forwarding hop.

use std::fmt::Write as _;
use std::iter;
use std::ops::Range;

use oarlock_keyspace::{SLOTS, key_slot};
use oarlock_raft::PeerId;

use super::command::help;
use super::prelude::*;
use crate::resp::libraries::Need;
use crate::resp::server_state::health::{HealthSummary, NodeHealth};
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
        summary: "Tells whether every group has a leader, and how many nodes are not sound",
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
        name: "cluster|myshardid",
        summary: "Returns the name of this node's shard",
        since: "7.2.0",
        group: Group::Cluster,
        arity: Exactly(2),
        flags: &[Stale],
        handler: Local(myshardid),
        ..DEFAULTS
    },
    Command {
        name: "cluster|replicas",
        summary: "Lists the replicas of a master",
        since: "5.0.0",
        group: Group::Cluster,
        arity: Exactly(3),
        flags: &[Admin, Stale],
        handler: Local(replicas),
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
        handler: Local(set_readonly),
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
        handler: Local(set_readonly),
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

    /// Formats the `CLUSTER NODES` line for `node`, which belongs to this shard. A node whose
    /// health is `Lost` gets the flag `nofailover`, because it cannot become a master.
    fn line_of(&self, node: &Node<'_>, status: &NodeStatus, health: &HealthSummary) -> String {
        let Node { id, host, port } = node;
        let is_master = *id == self.master.id;
        let myself = if *id == status.id { "myself," } else { "" };
        let (role, master) =
            if is_master { ("master", "-".into()) } else { ("slave", member_name(self.master.id)) };
        let (flag, connection) = match health.of(*id) {
            Some(NodeHealth::Dead) => (",fail", "disconnected"),
            Some(NodeHealth::Lost) => (",nofailover", "connected"),
            _ => ("", "connected"),
        };

        let name = member_name(*id);
        let term = status.term;
        let mut line = format!(
            "{name} {host}:{port}@{port} {myself}{role}{flag} {master} 0 0 {term} {connection}"
        );
        for slots in self.slots.iter().filter(|_| is_master) {
            // Writing to a string cannot fail.
            _ = write!(line, " {}-{}", slots.start, slots.end - 1);
        }
        line
    }
}

/// `ASKING`. It steers redirections, and this store never redirects.
fn accept(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::ok())
}

/// `READONLY` and `READWRITE`
fn set_readonly(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    context.state.has_sent_readonly = args.command() == "readonly";
    Ok(Reply::ok())
}

/// `CLUSTER MYID`
pub(super) fn myid(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::bulk(member_name(context.front.store.status().id)))
}

/// `CLUSTER MYSHARDID`. With one master all nodes are one shard, and otherwise each node is one.
fn myshardid(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    /// Keeps the names of shards apart from those of nodes.
    const PREFIX: char = 'f';

    check_enabled(context)?;
    let store = &context.front.store;
    let number = if context.front.slot_masters().is_some() { store.status().id.0 } else { 0 };
    Ok(Reply::bulk(format!("{PREFIX}{number:039x}")))
}

/// `CLUSTER KEYSLOT key`
fn keyslot(_: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    Ok(Reply::integer(key_slot(args.take()?)))
}

/// `CLUSTER INFO`
fn info(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    check_enabled(context)?;
    let status = context.front.status_for(&context.state.client);
    let health = context.front.health();
    let state = if has_leaders(&status, health.as_ref()) { "ok" } else { "fail" };
    let failed = health.as_ref().map_or(0, |health| health.slots_without_leader);
    let served = usize::from(SLOTS).saturating_sub(failed);

    let shards = shards_of(context, &status);
    let size = shards.iter().filter(|shard| !shard.slots.is_empty()).count().max(1);
    let members = status.members.len();
    let term = status.term;
    let mut text = format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\n\
         cluster_slots_ok:{served}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\n\
         cluster_known_nodes:{members}\r\ncluster_size:{size}\r\ncluster_current_epoch:{term}\r\n\
         cluster_my_epoch:{term}\r\n"
    );
    for (name, number) in health.iter().flat_map(|health| health_figures(&status, health)) {
        // Writing to a string cannot fail.
        _ = write!(text, "{name}:{number}\r\n");
    }
    Ok(Reply::text(text))
}

/// Whether this node knows the leader of every group.
pub(super) fn has_leaders(status: &NodeStatus, health: Option<&HealthSummary>) -> bool {
    status.leader.is_some() && health.is_none_or(|health| health.groups_without_leader == 0)
}

/// The figures on health that `INFO` and `CLUSTER INFO` share.
pub(super) fn health_figures(
    status: &NodeStatus,
    health: &HealthSummary,
) -> [(&'static str, usize); 10] {
    [
        ("cluster_is_ready", health.is_ready.into()),
        ("cluster_is_lost", (health.of(status.id) == Some(NodeHealth::Lost)).into()),
        ("cluster_may_stop_one_more", health.may_stop_one_more.into()),
        ("cluster_findings", health.findings.len()),
        ("cluster_groups", health.groups),
        ("cluster_groups_without_leader", health.groups_without_leader),
        ("cluster_nodes_dead", health.count(NodeHealth::Dead)),
        ("cluster_nodes_lost", health.count(NodeHealth::Lost)),
        ("cluster_nodes_lagging", health.count(NodeHealth::Lagging)),
        ("cluster_nodes_disk_full", health.full_disks),
    ]
}

/// `CLUSTER SLOTS`. As in Redis, it leaves out dead replicas.
fn slots(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    check_enabled(context)?;
    let describe_node = |node: &Node<'_>| {
        let metadata = Reply::Map(Vec::new());
        let name = Reply::bulk(member_name(node.id));
        Reply::Array(vec![Reply::bulk(node.host), Reply::integer(node.port), name, metadata])
    };

    let status = context.front.status_for(&context.state.client);
    let health = context.front.health().unwrap_or_default();
    let mut ranges = Vec::new();
    for mut shard in shards_of(context, &status) {
        shard.replicas.retain(|replica| health.of(replica.id) != Some(NodeHealth::Dead));
        for slots in &shard.slots {
            let items = first_and_last(slots).into_iter().chain(shard.nodes().map(describe_node));
            ranges.push(Reply::Array(items.collect()));
        }
    }
    Ok(Reply::Array(ranges))
}

/// `CLUSTER SHARDS`
fn shards(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    check_enabled(context)?;
    let status = context.front.status_for(&context.state.client);
    let health = context.front.health().unwrap_or_default();
    let describe_shard = |shard: &Shard<'_>| {
        let describe_node = |node: &Node<'_>| {
            let role = if node.id == shard.master.id { "master" } else { "replica" };
            let health = match health.of(node.id) {
                None => "online",
                Some(NodeHealth::Dead) => "fail",
                Some(NodeHealth::Lost | NodeHealth::Lagging) => "loading",
            };
            let tls_port =
                context.state.client.tls.get().map(|_| ("tls-port", Reply::integer(node.port)));
            let fields = [
                ("id", Reply::bulk(member_name(node.id))),
                ("port", Reply::integer(node.port)),
                ("ip", Reply::bulk(node.host)),
                ("endpoint", Reply::bulk(node.host)),
                ("role", Reply::bulk(role)),
                ("replication-offset", Reply::integer(status.commit_index)),
                ("health", Reply::bulk(health)),
            ];
            Reply::map(fields.into_iter().chain(tls_port))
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
    check_enabled(context)?;
    if context.state.client.needs(Need::NoClusterNodes) {
        return Err(disabled());
    }

    let status = context.front.status_for(&context.state.client);
    let health = context.front.health().unwrap_or_default();
    let mut text = String::new();
    for shard in shards_of(context, &status) {
        for node in shard.nodes() {
            text += &shard.line_of(node, &status, &health);
            text.push('\n');
        }
    }
    Ok(Reply::text(text))
}

/// `CLUSTER REPLICAS name`
fn replicas(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    check_enabled(context)?;
    let name = String::from_utf8_lossy(args.take()?);
    let is_named = |node: &Node<'_>| member_name(node.id) == name;

    let status = context.front.status_for(&context.state.client);
    let shards = shards_of(context, &status);
    let Some(shard) = shards.iter().find(|shard| is_named(&shard.master)) else {
        return Err(CommandError::new(if nodes_of(&status).iter().any(is_named) {
            "The specified node is not a master".to_owned()
        } else {
            format!("Unknown node {name:.128}")
        }));
    };

    let health = context.front.health().unwrap_or_default();
    let lines = shard.replicas.iter().map(|replica| shard.line_of(replica, &status, &health));
    Ok(Reply::Array(lines.map(Reply::bulk).collect()))
}

/// Whether `CLUSTER SLOTS` can direct clients, which needs the client address of at least one member.
pub(super) fn is_enabled(context: &Context<'_>, status: &NodeStatus) -> bool {
    let has_address = status.members.iter().any(|member| member.client_addr.is_some());
    has_address && check_enabled(context).is_ok()
}

/// Fails if the setting `cluster-enabled` is off.
fn check_enabled(context: &Context<'_>) -> CommandResult<()> {
    if context.front.store.settings().is_cluster_enabled() { Ok(()) } else { Err(disabled()) }
}

/// Clients look for this text.
fn disabled() -> CommandError {
    CommandError::new("This instance has cluster support disabled")
}

/// A member's name in the form that clients expect: forty hexadecimal digits.
pub(super) fn member_name(id: PeerId) -> String {
    format!("{:040x}", id.0)
}

/// The shards, made of the members whose address is known.
fn shards_of<'a>(context: &Context<'_>, status: &'a NodeStatus) -> Vec<Shard<'a>> {
    let mut nodes = nodes_of(status);
    let Some(slot_leaders) = context.front.slot_masters() else {
        let Some(master) = position_of_master(context, status, &nodes) else { return Vec::new() };
        let master = nodes.remove(master);
        return vec![Shard { master, replicas: nodes, slots: iter::once(0..SLOTS).collect() }];
    };

    let stand_in =
        position_of_master(context, status, &nodes).filter(|_| !context.front.store.has_leader());
    let mut shards: Vec<Shard<'_>> = nodes
        .into_iter()
        .map(|master| Shard { master, replicas: Vec::new(), slots: Vec::new() })
        .collect();
    for (slots, leader) in slot_leaders {
        // Clients need a node for every slot. If the leader's address is unknown, the first node is
        // reported instead.
        let position = shards.iter().position(|shard| shard.master.id == leader).unwrap_or(0);
        if let Some(shard) = shards.get_mut(stand_in.unwrap_or(position)) {
            shard.slots.push(slots);
        }
    }
    shards
}

/// The index in `nodes` of the node that is reported as the master of all slots. It is used if the
/// cluster shows only one master, or if no group has a leader.
///
/// Clients ask for the slot map just when the leader has failed, and give up if the map is empty,
/// so some node must be reported. A node that knows no leader may be partitioned, and cannot tell
/// which of the other nodes work. So it reports each of the other nodes in turn, for one second
/// each.
fn position_of_master(
    context: &Context<'_>,
    status: &NodeStatus,
    nodes: &[Node<'_>],
) -> Option<usize> {
    let position_of = |id| nodes.iter().position(|node| node.id == id);
    let others: Vec<PeerId> = nodes.iter().map(|it| it.id).filter(|id| *id != status.id).collect();
    let turn = (context.front.started.elapsed().as_secs() as usize).checked_rem(others.len());
    let master = status.leader.or(turn.map(|nth| others[nth]));
    master.and_then(position_of).or_else(|| position_of(status.id))
}

pub(super) fn nodes_of(status: &NodeStatus) -> Vec<Node<'_>> {
    let members = status.members.iter();
    members.filter_map(|member| Node::at(member.id, member.client_addr.as_deref()?)).collect()
}

fn first_and_last(slots: &Range<u16>) -> [Reply; 2] {
    [Reply::integer(slots.start), Reply::integer(slots.end - 1)]
}

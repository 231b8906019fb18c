//! `SENTINEL`: every node answers as a Sentinel that names the node itself as the master.
//!
//! A client with one address cannot leave a dead node. A client that is given all nodes as its Sentinels
//! asks the next one, and so connects to a node that is alive. Every node takes writes, so there is no
//! fail-over to announce. A node names no master if it has no leader, is out of step, or is cut off from
//! the leader of any group. The client then asks further.

use super::cluster::{Node, member_name, nodes_of};
use super::command::help;
use super::prelude::*;
use crate::error::ExecuteError;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::status::NodeStatus;

/// The fields that the rows of all subcommands share.
const SUBCOMMAND: Command = Command {
    since: "2.8.4",
    group: Group::Sentinel,
    arity: Exactly(3),
    flags: &[Admin, NoScript, Loading, Stale],
    ..DEFAULTS
};

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "sentinel",
        summary: "Leads Sentinel clients to a node that works",
        arity: AtLeast(2),
        flags: &[],
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|help",
        summary: "Returns this text",
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|get-master-addr-by-name",
        summary: "Returns the address of this node, for any name, if the node has a leader",
        handler: Local(master_address),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|master",
        summary: "Describes this node as the master of any name",
        handler: Local(master),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|masters",
        summary: "Describes this node as the master `mymaster`",
        arity: Exactly(2),
        handler: Local(masters),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|replicas",
        summary: "Lists no replica: every node is a master to its clients",
        since: "5.0.0",
        handler: Local(replicas),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|slaves",
        summary: "Lists no replica: every node is a master to its clients",
        handler: Local(replicas),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|sentinels",
        summary: "Lists the other members",
        handler: Local(sentinels),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|myid",
        summary: "Returns the name of this node",
        since: "6.2.0",
        arity: Exactly(2),
        handler: Local(super::cluster::myid),
        ..SUBCOMMAND
    },
];

/// The name in `SENTINEL MASTERS`. Some clients look for their master's name in that list, and this is
/// the name in Redis's own examples.
const MASTER_NAME: &str = "mymaster";

/// No more hosts of Sentinel clients are remembered.
const HOSTS_MAX: usize = 10_000;

/// Whether `error` means that `client` must look for another master, which it does only when its
/// connection is closed.
pub(in crate::resp) fn sends_away(front: &FrontEnd, client: &Client, error: &ExecuteError) -> bool {
    if !has_served(front, client) {
        return false;
    }
    match error {
        ExecuteError::NoLeader { .. } | ExecuteError::Stopped => true,
        ExecuteError::UnknownResult { .. } => {
            front.store.status().leader.is_none() || is_cut_off(front)
        }
        _ => false,
    }
}

/// Whether `client` may have found this node through `SENTINEL`. A node cannot tell such a client from the
/// other clients of its host.
pub(in crate::resp) fn has_served(front: &FrontEnd, client: &Client) -> bool {
    front.sentinel_hosts.lock().contains(host_of(client))
}

fn host_of(client: &Client) -> &str {
    client.addr.rsplit_once(':').map_or(&client.addr, |(host, _)| host)
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`
fn master_address(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let status = context.front.status_for(&context.state.client);
    let node = name_master(context, &status)?;
    let address = vec![Reply::bulk(node.host), Reply::bulk(node.port.to_string())];
    Ok(if is_fit(context, &status) { Reply::Array(address) } else { Reply::NullArray })
}

/// `SENTINEL MASTER name`. node-redis asks the next Sentinel only after an error.
fn master(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    if !is_fit(context, &context.front.store.status()) {
        let message = "this node has no leader or lags, so it names no master; ask another node";
        return Err(CommandError::with_code("MASTERDOWN", message));
    }
    describe_master(context, args.take()?)
}

/// `SENTINEL MASTERS`. redis-py asks the next Sentinel after a master that is down.
fn masters(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::Array(vec![describe_master(context, MASTER_NAME.as_bytes())?]))
}

/// `SENTINEL REPLICAS name`
fn replicas(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::Array(Vec::new()))
}

/// `SENTINEL SENTINELS name`
fn sentinels(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let status = context.front.status_for(&context.state.client);
    let others = nodes_of(&status).into_iter().filter(|node| node.id != status.id);
    let describe = |node| Reply::map(fields_of(&node, member_name(node.id).as_bytes(), "sentinel"));
    Ok(Reply::Array(others.map(describe).collect()))
}

fn describe_master(context: &Context<'_>, name: &[u8]) -> CommandResult {
    let status = context.front.status_for(&context.state.client);
    let flags = if is_fit(context, &status) { "master" } else { "s_down,o_down,master" };
    let numbers = [
        ("config-epoch", status.term),
        ("num-slaves", 0),
        ("num-other-sentinels", status.members.len().saturating_sub(1) as u64),
        ("quorum", status.majority() as u64),
    ];

    let mut fields = fields_of(&name_master(context, &status)?, name, flags);
    fields.push(("role-reported", Reply::bulk("master")));
    fields.extend(numbers.map(|(field, number)| (field, Reply::bulk(number.to_string()))));
    Ok(Reply::map(fields))
}

/// Whether clients should come to this node.
fn is_fit(context: &Context<'_>, status: &NodeStatus) -> bool {
    status.leader.is_some() && context.front.store.is_in_step() && !is_cut_off(context.front)
}

/// Whether other nodes reach the leader of a group, and this one does not.
fn is_cut_off(front: &FrontEnd) -> bool {
    front.health().is_some_and(|health| health.is_cut_off)
}

/// The fields that masters and Sentinels have in common. All values are texts.
fn fields_of(node: &Node<'_>, name: &[u8], flags: &str) -> Vec<(&'static str, Reply)> {
    vec![
        ("name", Reply::bulk(name)),
        ("ip", Reply::bulk(node.host)),
        ("port", Reply::bulk(node.port.to_string())),
        ("runid", Reply::bulk(member_name(node.id))),
        ("flags", Reply::bulk(flags)),
    ]
}

/// The master: this node at its address for clients, or else at the address that this client has
/// reached. It also notes the client's host.
fn name_master<'a>(context: &'a Context<'_>, status: &'a NodeStatus) -> CommandResult<Node<'a>> {
    let mut hosts = context.front.sentinel_hosts.lock();
    if hosts.len() < HOSTS_MAX {
        hosts.insert(host_of(&context.state.client).to_owned());
    }
    drop(hosts);

    // A node that listens on all addresses announces no host.
    let is_own = |node: &Node<'_>| node.id == status.id && !node.host.is_empty();
    let announced = nodes_of(status).into_iter().find(is_own);
    let node = announced.or_else(|| Node::at(status.id, &context.state.client.local_addr));
    node.ok_or_else(|| CommandError::new("this connection has no TCP address"))
}

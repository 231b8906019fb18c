//! `SENTINEL`: every node acts as a Sentinel, and all report the same master.
//!
//! A node reports no master if it knows no leader, if its replica lags or is quarantined, or if it
//! is cut off from the leader of any Raft group. The client then asks the next Sentinel.

use oarlock_keyspace::Bytes;

use super::cluster::member_name;
use super::command::help;
use super::prelude::*;
use super::sentinel_view::{Address, NAMES_NO_MASTER, SentinelView};
use crate::resp::event_queue::SentinelEvent;
use crate::resp::libraries::Need;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::health::NodeHealth;
use crate::resp::server_state::master::MASTER_NAME;
use crate::status::MemberStatus;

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
        summary: "Returns the address of the named master, for any name",
        handler: Local(master_address),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|master",
        summary: "Describes the named master, under any name",
        handler: Local(master),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|masters",
        summary: "Describes the master under each name that clients have asked for",
        arity: Exactly(2),
        handler: Local(masters),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|replicas",
        summary: "Lists the nodes that call themselves replicas",
        since: "5.0.0",
        handler: Local(replicas),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|slaves",
        summary: "Lists the nodes that call themselves replicas",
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
        name: "sentinel|failover",
        summary: "Makes another node the named master, and prefers the leader",
        handler: Local(failover),
        ..SUBCOMMAND
    },
    Command {
        name: "sentinel|ckquorum",
        summary: "Succeeds if this node names a master",
        handler: Local(check_quorum),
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

/// The commands at the Sentinel address. A name without a subcommand stands for all of them.
const SERVED: &[&str] = &[
    "acl|whoami",
    "auth",
    "client|getname",
    "client|id",
    "client|info",
    "client|no-evict",
    "client|no-touch",
    "client|setinfo",
    "client|setname",
    "client|tracking",
    "command",
    "hello",
    "info",
    "ping",
    "psubscribe",
    "punsubscribe",
    "quit",
    "role",
    "sentinel",
    "subscribe",
    "unsubscribe",
];

/// Fails unless `command` is available at the Sentinel address. Clients recognise the first words
/// of the error.
pub(in crate::resp) fn check_is_served(command: &Command) -> CommandResult<()> {
    let container = command.name.split_once('|').map_or(command.name, |(container, _)| container);
    if SERVED.contains(&command.name) || SERVED.contains(&container) {
        return Ok(());
    }
    Err(CommandError::new(format!(
        "unknown command '{}' at a Sentinel address; connect to the address that SENTINEL \
         GET-MASTER-ADDR-BY-NAME {MASTER_NAME} returns",
        command.name.replace('|', " ")
    )))
}

/// The channel on which `client` is notified of `event`.
///
/// On the ordinary client port, unlike the Sentinel port, the channel names belong to the
/// applications. So only `+switch-master`, which every Sentinel client needs, is published there.
pub(in crate::resp) fn channel_of(event: SentinelEvent, client: &Client) -> Option<&'static [u8]> {
    match event {
        SentinelEvent::Switch { .. } => Some(b"+switch-master"),
        SentinelEvent::Up(_) => client.is_at_sentinel().then_some(b"-sdown"),
    }
}

/// The texts that tell `client` of `event`, one for each name of the master. `None` if an address is unknown.
pub(in crate::resp) fn texts_of(
    event: SentinelEvent,
    front: &FrontEnd,
    client: &Client,
) -> Option<Vec<Bytes>> {
    let view = SentinelView::of(front, client);
    let words = |Address { host, port, .. }| format!("{host} {port}");
    let (before, after) = match event {
        SentinelEvent::Switch { from, to } => {
            let to = words(view.client_address(to)?);
            let from = view.client_address(from).map_or_else(|| to.clone(), words);
            (String::new(), format!(" {from} {to}"))
        }
        SentinelEvent::Up(node) => {
            let sentinel = words(view.sentinel_address(node)?);
            let master = words(view.master().ok()?);
            (format!("sentinel {} {sentinel} @ ", member_name(node)), format!(" {master}"))
        }
    };
    let text = |name: Bytes| [before.as_bytes(), &name, after.as_bytes()].concat().into();
    Some(front.master.names().into_iter().map(text).collect())
}

/// The role that a node reports in `ROLE`, `INFO` and `HELLO`.
pub(super) enum Role {
    Master,
    /// A node that reports itself as a replica still accepts writes.
    Replica {
        master: Address,
        is_linked: bool,
    },
    Sentinel,
}

impl Role {
    pub(super) fn of(Context { front, state, .. }: &Context<'_>) -> Self {
        if state.client.is_at_sentinel() {
            return Self::Sentinel;
        }
        if front.store.settings().are_all_nodes_masters() {
            return Self::Master;
        }

        let view = SentinelView::of(front, &state.client);
        let is_linked = view.is_fit();
        match view.master() {
            Ok(master) if master.id != view.status.id || !is_linked => {
                if state.client.needs(Need::HangUpAtPromotion) {
                    front.master.disconnect_at_promotion(&state.client);
                }
                Self::Replica { master, is_linked }
            }
            _ => Self::Master,
        }
    }
}

/// The value of `redis_mode` in `INFO`, and of `mode` in `HELLO`.
pub(super) fn mode(client: &Client) -> &'static str {
    if client.is_at_sentinel() { "sentinel" } else { "standalone" }
}

/// The master's line in a Sentinel's `INFO`.
pub(super) fn master_line(context: &Context<'_>) -> String {
    let view = SentinelView::of(context.front, &context.state.client);
    let status = if view.is_fit() { "ok" } else { "odown" };
    let address = view.master().map_or_default(|it| format!("{}:{}", it.host, it.port));
    let replicas = view.replicas().len();
    let sentinels = view.status.members.len();
    format!(
        "name={MASTER_NAME},status={status},address={address},slaves={replicas},sentinels={sentinels}"
    )
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`. A node that cannot name a master replies nil, because
/// redis-rb tries the next Sentinel after nil, but not after an error.
fn master_address(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let Ok(view) = SentinelView::for_master(context, args.take()?) else {
        return Ok(Reply::NullArray);
    };
    let master = view.refer()?;
    Ok(Reply::Array(vec![Reply::bulk(master.host), Reply::bulk(master.port.to_string())]))
}

/// `SENTINEL MASTER name`. A node that cannot name a master replies with an error, because only
/// that makes node-redis try the next Sentinel.
fn master(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let name = args.take()?;
    let view = SentinelView::for_master(context, name)?;
    Ok(describe_master(view.refer()?, name, "master", &view))
}

/// `SENTINEL MASTERS`. A node that cannot name a working master reports the master as down instead
/// of returning an error, because only that makes redis-py try the next Sentinel.
fn masters(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let usual_name = Bytes::from(MASTER_NAME);
    context.front.master.note_name(&usual_name);
    let view = SentinelView::of(context.front, &context.state.client);
    let is_fit = view.is_fit();
    let describe = |name: Bytes| {
        let (master, flags) = if is_fit {
            (view.refer()?, "master")
        } else {
            (view.master()?, "s_down,o_down,master")
        };
        Ok(describe_master(master, &name, flags, &view))
    };

    let others = context.front.master.names().into_iter().filter(|name| *name != usual_name);
    let names = [usual_name.clone()].into_iter().chain(others);
    names.map(describe).collect::<CommandResult<_>>().map(Reply::Array)
}

/// `SENTINEL REPLICAS name`
fn replicas(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let view = SentinelView::of(context.front, &context.state.client);
    let describe = |replica: Address| {
        let master = view.master()?;
        let is_up = view.front.master.is_fit(replica.id);
        let name = format!("{}:{}", replica.host, replica.port);
        let flags = if is_up { "slave" } else { "s_down,slave,disconnected" };

        let mut fields = fields_of(replica, name.as_bytes(), flags);
        // rueidis uses this field instead of the flags.
        fields.extend((!is_up).then(|| ("s-down-time", Reply::bulk("0"))));
        fields.extend([
            ("role-reported", Reply::bulk("slave")),
            ("master-link-status", Reply::bulk(if is_up { "ok" } else { "err" })),
            ("master-host", Reply::bulk(master.host)),
            ("master-port", Reply::bulk(master.port.to_string())),
        ]);
        Ok(Reply::map(fields))
    };
    view.replicas().into_iter().map(describe).collect::<CommandResult<_>>().map(Reply::Array)
}

/// `SENTINEL SENTINELS name`
fn sentinels(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let view = SentinelView::of(context.front, &context.state.client);
    let others = view.status.members.iter().filter(|member| member.id != view.status.id);
    let health = context.front.health().unwrap_or_default();
    let describe = |member: &MemberStatus| {
        let address = view.sentinel_address(member.id)?;
        let is_dead = health.of(member.id) == Some(NodeHealth::Dead);
        let flags = if is_dead { "s_down,sentinel,disconnected" } else { "sentinel" };
        Some(Reply::map(fields_of(address, member_name(member.id).as_bytes(), flags)))
    };
    Ok(Reply::Array(others.filter_map(describe).collect()))
}

/// `SENTINEL FAILOVER name`
fn failover(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    SentinelView::for_master(context, args.take()?)?;
    if !context.front.master.request_change() {
        let message = "no other node is fit to be the master; see `oarlock health`";
        return Err(CommandError::with_code("NOGOODSLAVE", message));
    }
    Ok(Reply::ok())
}

/// `SENTINEL CKQUORUM name`
fn check_quorum(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let view = SentinelView::of(context.front, &context.state.client);
    if !view.is_fit() {
        return Err(CommandError::with_code("NOQUORUM", NAMES_NO_MASTER));
    }
    let usable = view.status.members.iter().filter(|it| view.front.master.is_fit(it.id)).count();
    Ok(Reply::Encoded(format!("+OK {usable} usable Sentinels\r\n").into()))
}

fn describe_master(master: Address, name: &[u8], flags: &str, view: &SentinelView<'_>) -> Reply {
    let status = &view.status;
    let numbers = [
        ("config-epoch", status.term),
        ("num-slaves", view.replicas().len() as u64),
        ("num-other-sentinels", status.members.len().saturating_sub(1) as u64),
        ("quorum", status.majority() as u64),
    ];

    let mut fields = fields_of(master, name, flags);
    fields.push(("role-reported", Reply::bulk("master")));
    fields.extend(numbers.map(|(field, number)| (field, Reply::bulk(number.to_string()))));
    Reply::map(fields)
}

/// The fields that masters and Sentinels have in common. All values are texts.
fn fields_of(address: Address, name: &[u8], flags: &str) -> Vec<(&'static str, Reply)> {
    vec![
        ("name", Reply::bulk(name)),
        ("ip", Reply::bulk(address.host)),
        ("port", Reply::bulk(address.port.to_string())),
        ("runid", Reply::bulk(member_name(address.id))),
        ("flags", Reply::bulk(flags)),
    ]
}

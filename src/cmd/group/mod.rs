//! `oarlock group`: shows the groups of a cluster, and changes them.

mod client;
mod state;

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode, Connector};
use oarlock_cli::output::{remark, write};
use oarlock_server::admin::usage::Usage;
use oarlock_shards::node::{GroupChange, REPLICAS_MAX};
use oarlock_shards::{GroupId, SLOTS, Slots};

use self::client::GroupsClient;
use self::state::{Goal, State};

/// The warning that is printed when a cluster goes from one group to several.
const SEVERAL_GROUPS_WARNING: &str = "\
warning: several groups change the rules for all clients, also for those that are connected:
  - A command, script or transaction with keys of several slots fails with CROSSSLOT. RQ and Celery
    send such commands, and so does Sidekiq with several queues. Keys with one {tag} share a slot.
  - Commands on a database other than 0 fail.
To go back, run `oarlock group remove N` for each group except group 1.";

/// Show or change the Raft groups (shards) that a cluster's keys are divided among.
///
/// Each group has its own leader and log, and replicas on all nodes or on some. With several
/// groups, the rules of Redis Cluster apply: there is only database 0, and the keys of one command,
/// script or transaction need the same {tag}. Clients are served while slots move. A change
/// continues if this command is interrupted.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    /// The client address of any node, or a comma-separated list of addresses.
    #[arg(long, global = true, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    #[command(flatten)]
    access: Access,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show each group with its leader, keys and slots, and what a change in progress is waiting
    /// for.
    List,
    /// Add a group, and give all groups an equal share of the slots.
    Add,
    /// Move a group's slots to the other groups, and remove it. Group 1 cannot be removed.
    Remove {
        /// The group's number.
        group: u64,
    },
    /// Move slots to a group. The next `add` or `remove` balances the slots again.
    Move {
        /// One slot, or a range. `CLUSTER KEYSLOT` shows the slot of a key.
        #[arg(value_name = "FIRST[-LAST]", value_parser = parse_slots)]
        slots: Slots,
        /// The group's number.
        group: u64,
    },
    /// Keep each group on some of the nodes only, so that more nodes hold more data. Group 1 stays on
    /// every node, and gives its slots to a new group.
    Replicas {
        /// How many replicas each group has, or `all` for one on every node.
        #[arg(value_name = "NUMBER|all", value_parser = parse_replicas)]
        count: Replicas,
    },
    /// Cancel the change in progress: slots that have moved are moved back, and a node that is
    /// being drained stays a member. Run it again while slots are moving back to leave them where
    /// they are.
    Cancel,
}

/// Parses a single slot, or an inclusive range such as `100-199`.
fn parse_slots(text: &str) -> Result<Slots, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last && last < SLOTS => Ok(first..last + 1),
        _ => Err(format!("expected a slot from 0 to {}, or a range such as 100-199", SLOTS - 1)),
    }
}

/// A number of replicas, or with `None` one on every node.
#[derive(Clone, Copy)]
struct Replicas(Option<u8>);

fn parse_replicas(text: &str) -> Result<Replicas, String> {
    match text.parse() {
        Ok(count @ 1..=REPLICAS_MAX) => Ok(Replicas(Some(count))),
        _ if text == "all" => Ok(Replicas(None)),
        _ => Err(format!("expected a number from 1 to {REPLICAS_MAX}, such as 3, or `all`")),
    }
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let change = match args.action {
        Action::List => None,
        Action::Add => Some(GroupChange::Add(1)),
        Action::Remove { group } => Some(GroupChange::Remove(GroupId(group))),
        Action::Move { slots, group } => Some(GroupChange::Move(slots, GroupId(group))),
        Action::Replicas { count } => Some(GroupChange::Replicas(count.0)),
        Action::Cancel => Some(GroupChange::Cancel),
    };

    let access = &args.access;
    let connector =
        if change.is_some() { access.connector()? } else { access.anonymous_connector()? };
    let client = GroupsClient::connect(args.addr.choose(&connector), &connector, &sleep)?;
    let mut state = client.state()?;
    if let Some(change) = change {
        state = make(&client, state, change, true)?;
    }
    Ok(write(state.table().as_bytes())?)
}

/// Waits for any slot migration in progress, then makes `change` and waits for it to complete. A cancellation is sent
/// immediately.
fn make(
    client: &GroupsClient<'_>,
    latest: State,
    change: GroupChange,
    warns: bool,
) -> anyhow::Result<State> {
    if let GroupChange::Cancel = change {
        let begun = client.begin(&latest, change)?;
        return client.wait_for(Goal::SlotsAtRest, Some(begun));
    }

    let goal = match change {
        GroupChange::Replicas(replicas) => Goal::ReplicasAtRest(replicas),
        _ => Goal::SlotsAtRest,
    };
    if let Some(warning) = warning_of_few_replicas(goal) {
        remark(warning);
    }
    let before = client.wait_for(Goal::SlotsAtRest, Some(latest))?;
    if let GroupChange::Remove(group) | GroupChange::Move(_, group) = change {
        let exists = before.report.groups.iter().any(|it| it.group == group);
        ensure!(exists, "{group} is not in the cluster; see `oarlock group list`");
    }
    let begun = client.begin(&before, change)?;
    // Print the warning now instead of after the migration. If this command is interrupted, the migration continues,
    // and the user would never see the warning.
    if warns && before.report.groups.len() == 1 && begun.report.groups.len() > 1 {
        remark(SEVERAL_GROUPS_WARNING);
        if goal != Goal::SlotsAtRest {
            remark("Before that, run `oarlock group replicas all`.");
        }
        if let Some(usage) = client.usage() {
            warn_of_usage(&usage);
        }
    }
    client.finish(&before, begun, goal)
}

/// Prints the evidence that the new rules will break this cluster's own clients, if there is any.
fn warn_of_usage(usage: &Usage) {
    if !usage.cross_slot_commands.is_empty() {
        let describe = |name: &String| match name.as_str() {
            "exec" => "transactions".to_owned(),
            other => other.to_uppercase(),
        };
        let commands: Vec<_> = usage.cross_slot_commands.iter().map(describe).collect();
        remark(format_args!(
            "warning: in the last hour, clients have sent these with keys in several slots: {}. They now \
             fail with CROSSSLOT. Give their keys the same {{tag}}, or go back to one group.",
            commands.join(", ")
        ));
        if let Some(note) = note_on_gateways(usage.cross_slot_commands.iter().map(String::as_str)) {
            remark(note);
        }
    }
    if !usage.is_cluster_enabled {
        remark(
            "warning: `cluster-enabled` is `no`, as after an import from a standalone server. Clients that were \
             written for such a server do not keep the keys of a command in one slot.",
        );
    }
}

/// Points to gateways if they would split one of these cross-slot `commands`.
fn note_on_gateways<'a>(commands: impl IntoIterator<Item = &'a str>) -> Option<&'static str> {
    let is_split = |name: &str| matches!(name, "mget" | "exists" | "touch" | "del" | "unlink");
    commands.into_iter().any(is_split).then_some(
        "note: a gateway of release 0.5.0 or later splits MGET, EXISTS, TOUCH, DEL and UNLINK by slot, so its \
         clients can still use them, but they are not atomic.",
    )
}

fn warning_of_few_replicas(goal: Goal) -> Option<String> {
    let risk = match goal {
        Goal::ReplicasAtRest(Some(1)) => {
            "one replica, a disk failure loses the keys of that node's groups"
        }
        Goal::ReplicasAtRest(Some(2)) => {
            "two replicas, stopping one node makes its groups unavailable"
        }
        _ => return None,
    };
    Some(format!("warning: with {risk}. `oarlock group replicas 3` survives one failure."))
}

/// Adds groups until the cluster at `addr` has `count` groups that can own slots, and sets the number of replicas if
/// `replicas` is given. Returns the table of groups.
///
/// `pause` waits for the given time, and returns `false` if the user has asked to stop.
pub(crate) fn grow_to(
    addr: &str,
    connector: &Connector,
    (count, replicas): (u16, Option<u8>),
    pause: &dyn Fn(Duration) -> bool,
) -> anyhow::Result<String> {
    let client = GroupsClient::connect(addr, connector, pause)?;
    let mut state = client.wait_for(Goal::SlotsAtRest, None)?;
    if replicas.is_some() && replicas != state.replicas() {
        state = make(&client, state, GroupChange::Replicas(replicas), false)?;
    }

    let missing = count.saturating_sub(state.groups_for_slots() as u16);
    if missing > 0 {
        state = make(&client, state, GroupChange::Add(missing), false)?;
    }
    Ok(state.table())
}

/// A pause that cannot be interrupted.
fn sleep(time: Duration) -> bool {
    thread::sleep(time);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateways_are_mentioned_only_for_commands_that_they_split() {
        assert!(note_on_gateways(["exec", "mget"]).is_some());
        assert_eq!(note_on_gateways(["exec", "mset", "rename"]), None);
    }
}

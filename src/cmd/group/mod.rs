//! `oarlock group`: shows the groups of a cluster, and changes them.

mod client;

use std::thread;
use std::time::Duration;

use oarlock_shards::node::{GroupChange, GroupReport, Report};
use oarlock_shards::{GroupId, SLOTS, Slots};

use self::client::GroupsClient;
use super::shared::access::{ADDR_VARIABLE, Access, Connector, one_address};
use super::shared::process::output::{remark, write};
use super::shared::process::table::aligned;

/// What `group add` tells the operator of a cluster with one group.
const SEVERAL_GROUPS_WARNING: &str = "\
warning: several groups change the rules for all clients, also for those that are connected:
  - A command, script or transaction with keys of several slots fails with CROSSSLOT. RQ and Celery
    send such commands, and so does Sidekiq with several queues. Keys with one {tag} share a slot.
  - Commands on a database other than 0 fail.
To go back, run `oarlock group remove N` for each group except group 1.";

/// Show or change the groups that a cluster's keys are divided among.
///
/// Each group has a leader and a log of its own, and a member on every node. With several groups,
/// the rules of Redis Cluster apply: there is database 0 only, and the keys of one command, script
/// or transaction need the same {tag}. Clients are served while slots move. A change continues if
/// this command is interrupted.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    /// The client address of any node.
    #[arg(long, global = true, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001", value_parser = one_address)]
    addr: String,
    #[command(flatten)]
    access: Access,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show each group with its leader, its keys and its slots.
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
}

/// Parses a single slot, or an inclusive range such as `100-199`.
fn parse_slots(text: &str) -> Result<Slots, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last && last < SLOTS => Ok(first..last + 1),
        _ => Err(format!("expected a slot from 0 to {}, or a range such as 100-199", SLOTS - 1)),
    }
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let change = match args.action {
        Action::List => None,
        Action::Add => Some(GroupChange::Add(1)),
        Action::Remove { group } => Some(GroupChange::Remove(GroupId(group))),
        Action::Move { slots, group } => Some(GroupChange::Move(slots, GroupId(group))),
    };

    let client = GroupsClient::connect(&args.addr, &args.access.connector()?, &sleep)?;
    let mut report = client.report()?;
    if let Some(change) = change {
        report = client.wait_for_moves(Some(report))?;
        // The warning comes first, because the change continues if this command is interrupted.
        if matches!(change, GroupChange::Add(_)) && report.groups.len() == 1 {
            remark(SEVERAL_GROUPS_WARNING);
        }
        report = client.change(report, change)?;
    }
    Ok(write(table(&report).as_bytes())?)
}

/// Adds groups until the cluster at `addr` has `count` of them, and returns their table.
///
/// `pause` waits for the given time, and returns `false` if the user has asked to stop.
pub(crate) fn grow_to(
    addr: &str,
    connector: &Connector,
    count: u16,
    pause: &dyn Fn(Duration) -> bool,
) -> anyhow::Result<String> {
    let client = GroupsClient::connect(addr, connector, pause)?;
    let mut report = client.wait_for_moves(None)?;

    let missing = count.saturating_sub(report.groups.len() as u16);
    if missing > 0 {
        report = client.change(report, GroupChange::Add(missing))?;
    }
    Ok(table(&report))
}

/// A pause that cannot be interrupted.
fn sleep(time: Duration) -> bool {
    thread::sleep(time);
    true
}

/// A row for each group, followed by the progress of the moves if any are under way.
fn table(report: &Report) -> String {
    let rows: Vec<_> = report.groups.iter().map(row).collect();
    let table = aligned(["group", "leader", "keys", "slots", "which"], &rows);
    match report.moving {
        Some((arrived, total)) => format!("{table}{arrived} of {total} slots have moved\n"),
        None => table,
    }
}

fn row(report: &GroupReport) -> [String; 5] {
    let leader = report.leader.map_or_else(|| "-".to_owned(), |leader| leader.to_string());
    let slot_count: usize = report.slots.iter().map(ExactSizeIterator::len).sum();
    let ranges: Vec<_> =
        report.slots.iter().map(|slots| format!("{}-{}", slots.start, slots.end - 1)).collect();
    [
        report.group.0.to_string(),
        leader,
        report.keys.to_string(),
        slot_count.to_string(),
        ranges.join(" "),
    ]
}

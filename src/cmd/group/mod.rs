//! `oarlock group`: shows the groups of a cluster, and changes them.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_rpc::{End as _, codec};
use oarlock_shards::node::{
    GROUPS_CALL, GroupChange, GroupReport, GroupsCall, GroupsReply, Report,
};
use oarlock_shards::{Error, GroupId, SLOTS, Slots};

use super::shared::member::check_address;
use super::shared::process::exit::{NoAnswer, UnknownResult};
use super::shared::process::output::{remark, write};
use super::shared::process::table::aligned;

/// Show the groups that share the keys of a cluster, or change them.
///
/// Each group has a leader and a log of its own, and a member at every node. With several groups the rules of Redis
/// Cluster hold: there is database 0 only, and the keys of one command, script or transaction need the same {tag}.
/// Clients are served while slots move. A change goes on if this command is interrupted.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
    /// The client address of any node.
    #[arg(long, global = true, default_value = "127.0.0.1:7001", value_parser = check_address)]
    addr: String,
}

#[derive(clap::Subcommand)]
enum What {
    /// Show each group with its leader, its keys and its slots.
    List,
    /// Add a group, and give all groups equally many slots.
    Add,
    /// Move a group's slots to the other groups, and remove it. Group 1 stays.
    Remove {
        /// The group's number.
        group: u64,
    },
    /// Move slots to a group. The next `add` or `remove` balances them again.
    Move {
        /// One slot, or a range. `CLUSTER KEYSLOT` tells the slot of a key.
        #[arg(value_name = "FIRST[-LAST]", value_parser = parse_slots)]
        slots: Slots,
        /// The group's number.
        group: u64,
    },
}

const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// While it waits for moves, the command gives up after so long without an answer.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const ASK_EVERY: Duration = Duration::from_millis(200);
const TELL_EVERY: Duration = Duration::from_secs(1);

fn parse_slots(text: &str) -> Result<Slots, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) if first <= last && last < SLOTS => Ok(first..last + 1),
        _ => Err(format!("expected a slot from 0 to {}, or a range such as 100-199", SLOTS - 1)),
    }
}

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let node = Asked::at(&args.addr, &sleep)?;
    let report = node.ask(None)?;
    let report = match args.what {
        What::List => report,
        What::Add => node.change(report, GroupChange::Add(1))?,
        What::Remove { group } => node.change(report, GroupChange::Remove(GroupId(group)))?,
        What::Move { slots, group } => {
            node.change(report, GroupChange::Move(slots, GroupId(group)))?
        }
    };
    Ok(write(table(&report).as_bytes())?)
}

/// The groups of the cluster at `addr`, once no slots move.
pub(crate) fn at_rest(addr: &str) -> anyhow::Result<Report> {
    Asked::at(addr, &sleep)?.wait(None)
}

fn sleep(time: Duration) -> bool {
    thread::sleep(time);
    true
}

/// Adds groups until the cluster at `addr` has `count`; returns their table. `pause` waits, and says whether to go on.
pub(crate) fn grow_to(
    addr: &str,
    count: u16,
    pause: &dyn Fn(Duration) -> bool,
) -> anyhow::Result<String> {
    let node = Asked::at(addr, pause)?;
    let report = node.wait(None)?;
    Ok(table(&match count.saturating_sub(report.groups.len() as u16) {
        0 => report,
        more => node.change(report, GroupChange::Add(more))?,
    }))
}

/// The node that is asked.
struct Asked<'a> {
    addr: &'a str,
    end: TcpEnd,
    pause: &'a dyn Fn(Duration) -> bool,
}

impl<'a> Asked<'a> {
    fn at(addr: &'a str, pause: &'a dyn Fn(Duration) -> bool) -> anyhow::Result<Self> {
        let mut options = EndOptions::client(addr);
        options.call_timeout = ANSWER_WITHIN;
        Ok(Self { addr, end: TcpEnd::connect(options)?, pause })
    }

    fn ask(&self, change: Option<(u64, GroupChange)>) -> anyhow::Result<Report> {
        let (addr, changes) = (self.addr, change.is_some());
        let reply = self.end.call(GROUPS_CALL, codec::encode(&GroupsCall(change))?).wait();
        match reply.and_then(|bytes| codec::decode(&bytes).ok()).map(|GroupsReply(report)| report) {
            Some(Ok(report)) => Ok(report),
            None | Some(Err(Error::UnknownResult)) if changes => {
                bail!(UnknownResult(
                    "the change may or may not be made; see `oarlock group list`".to_owned()
                ))
            }
            None => bail!(NoAnswer(format!(
                "no answer from {addr}; is a node running there? Where clients need a password, run this on its machine"
            ))),
            Some(Err(Error::NotExecuted)) => {
                bail!(NoAnswer(format!("no leader takes it from {addr}; see `oarlock status`")))
            }
            Some(Err(Error::Superseded)) => {
                bail!("another change came first; see `oarlock group list`, and try again")
            }
            Some(Err(error)) => bail!(error),
        }
    }

    /// Makes `change` once earlier moves are done, and waits for its own.
    fn change(&self, before: Report, change: GroupChange) -> anyhow::Result<Report> {
        let settled = self.wait(Some(before))?.settled;
        let begun = self.ask(Some((settled, change)))?;
        self.wait(Some(begun)).map_err(|error| {
            UnknownResult(format!("the change goes on without this command: {error:#}")).into()
        })
    }

    /// Tells how far the moves are until they are done.
    fn wait(&self, mut last: Option<Report>) -> anyhow::Result<Report> {
        let (mut heard, mut told) = (Instant::now(), Instant::now());
        loop {
            match last.take() {
                Some(report @ Report { moving: None, .. }) => return Ok(report),
                Some(Report { moving: Some((arrived, all)), .. })
                    if told.elapsed() >= TELL_EVERY =>
                {
                    remark(format_args!("{arrived} of {all} slots have moved"));
                    told = Instant::now();
                }
                _ => {}
            }
            ensure!((self.pause)(ASK_EVERY), "interrupted");
            match self.ask(None) {
                Ok(report) => (last, heard) = (Some(report), Instant::now()),
                Err(error) if heard.elapsed() > SILENCE_MAX => return Err(error),
                Err(_) => {}
            }
        }
    }
}

fn table(report: &Report) -> String {
    let row = |group: &GroupReport| {
        let ranges: Vec<_> =
            group.slots.iter().map(|slots| format!("{}-{}", slots.start, slots.end - 1)).collect();
        [
            group.group.0.to_string(),
            group.leader.map_or_else(|| "-".to_owned(), |leader| leader.to_string()),
            group.keys.to_string(),
            group.slots.iter().map(ExactSizeIterator::len).sum::<usize>().to_string(),
            ranges.join(" "),
        ]
    };
    let rows: Vec<_> = report.groups.iter().map(row).collect();
    let moving =
        report.moving.map(|(arrived, all)| format!("{arrived} of {all} slots have moved\n"));
    aligned(["group", "leader", "keys", "slots", "which"], &rows) + &moving.unwrap_or_default()
}

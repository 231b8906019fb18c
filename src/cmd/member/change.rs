//! `oarlock member`: shows the members of a cluster, and changes them.

use std::collections::BTreeSet;
use std::iter;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock_kvserver::MemberRole;
use oarlock_raft::{Change, ChangeError, ChangeState, PeerId, Stopped};
use oarlock_rpc::End as _;
use oarlock_rpc::codec;
use oarlock_rpc::tcp::{DialError, EndOptions, Identity, TcpEnd, try_connect};

use super::reach::{NotThere, REACH, ReachReply, ReachRequest};
use crate::cmd::shared::member::{Member, check_address};
use crate::cmd::shared::node_messages;
use crate::cmd::shared::node_messages::{
    CHANGE, ChangeReply, ChangeRequest, ClusterStatus, MemberReport,
};
use crate::cmd::shared::process::exit::{NoAnswer, UnknownResult};
use crate::cmd::shared::process::output::{self, remark, say};
use crate::cmd::shared::process::table::aligned;

/// Show the members of a cluster, or change them.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(clap::Subcommand)]
enum What {
    /// Show the members: whether each votes, and where it is.
    List(At),
    /// Make a running node a member: start it first, with `oarlock serve --join`.
    Add {
        /// The new node: its number and its --peer-addr, and its --client-addr behind a slash.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]")]
        member: Member,
        #[command(flatten)]
        at: At,
    },
    /// Tell the cluster the new addresses of a member, which has kept its number and its directory. Start it there first.
    Move {
        /// The node and its new addresses, as of `add`.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]")]
        member: Member,
        #[command(flatten)]
        at: At,
    },
    /// Remove a node, which then stops. Its number is never used again.
    Remove {
        /// The node's number.
        id: u64,
        #[command(flatten)]
        at: At,
    },
    /// Put a new node in the place of one that is broken or has lost its directory, in one step.
    Replace {
        /// The number of the node that is replaced.
        old: u64,
        /// The new node, as of `add`.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]")]
        new: Member,
        #[command(flatten)]
        at: At,
    },
}

#[derive(clap::Args)]
struct At {
    /// The client address of any node.
    #[arg(long, default_value = "127.0.0.1:7001", value_parser = check_address)]
    addr: String,
    /// Give up after this many seconds. A new node that has not caught up by then is removed again.
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    timeout: u64,
}

/// How long one answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// How long the leader may take to look whether a member is at a new address.
const REACHED_WITHIN: Duration = Duration::from_secs(8);
/// How long `oarlock cluster` waits for a new node to catch up.
const REPLACED_WITHIN: Duration = Duration::from_secs(60);
const NEEDS_PASSWORD: &str = "(where clients need a password, run this on the machine of a node)";
/// How often the change is taken further.
const ASK_EVERY: Duration = Duration::from_millis(100);

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    match args.what {
        What::List(at) => {
            let (_, cluster) = connect(&at)?;
            Ok(output::write(table(&cluster).as_bytes())?)
        }
        What::Add { member, at } => {
            let asked = connect(&at)?;
            check_client_addr(&asked.1, &member)?;
            make(asked, &at, &Change::default().adding(PeerId(member.id), member.address()))
        }
        What::Move { member, at } => {
            let asked = connect(&at)?;
            check_member(&asked.1, member.id)?;
            let change = Change::default().relocating(PeerId(member.id), member.address());
            wait_until_reached(&asked.0, &at, &change)?;
            check_client_addr(&asked.1, &member)?;
            make(asked, &at, &change)
        }
        What::Remove { id, at } => {
            let asked = connect(&at)?;
            check_member(&asked.1, id)?;
            make(asked, &at, &Change::default().removing(PeerId(id)))
        }
        What::Replace { old, new, at } => replace_at(&at, old, &new),
    }
}

fn replace_at(at: &At, old: u64, new: &Member) -> anyhow::Result<()> {
    let asked = connect(at)?;
    check_member(&asked.1, old)?;
    check_client_addr(&asked.1, new)?;
    let change = Change::default().adding(PeerId(new.id), new.address());
    make(asked, at, &change.removing(PeerId(old)))
}

/// Puts `new` in the place of node `old` of the cluster of which a node listens for clients at `addr`.
pub(crate) fn replace(addr: &str, old: u64, new: &Member) -> anyhow::Result<()> {
    replace_at(&At { addr: addr.to_owned(), timeout: REPLACED_WITHIN.as_secs() }, old, new)
}

fn end_to(addr: &str) -> anyhow::Result<TcpEnd> {
    let mut options = EndOptions::client(addr);
    options.call_timeout = ANSWER_WITHIN;
    Ok(TcpEnd::connect(options)?)
}

fn connect(at: &At) -> anyhow::Result<(TcpEnd, ClusterStatus)> {
    let end = end_to(&at.addr)?;
    let cluster = node_messages::ask_status(&end, Instant::now() + ANSWER_WITHIN)
        .with_context(|| node_messages::no_answer(&at.addr))?;
    ensure!(
        !cluster.members.is_empty(),
        "node {} is in no cluster yet; ask a member, with --addr",
        cluster.asked
    );
    Ok((end, cluster))
}

fn check_member(cluster: &ClusterStatus, id: u64) -> anyhow::Result<()> {
    // To remove a former member again is no error.
    let known = cluster.members.iter().any(|member| member.id == id);
    let ids: Vec<String> = cluster.members.iter().map(|member| member.id.to_string()).collect();
    ensure!(
        known || cluster.retired.contains(&id),
        "node {id} is no member; the members are {}",
        ids.join(", ")
    );
    Ok(())
}

/// Waits until the leader can connect to the members that are to move, at their new addresses.
fn wait_until_reached(end: &TcpEnd, at: &At, change: &Change) -> anyhow::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(at.timeout);
    let mut told = String::new();
    loop {
        let request = ReachRequest { forwarded: false, moved: change.relocate.clone() };
        let args = codec::encode(&request).expect("a few addresses fit a message");
        let answer = end.call(REACH, args).wait_until(Instant::now() + REACHED_WITHIN);
        let answer = answer.ok().flatten().and_then(|bytes| codec::decode(&bytes).ok());
        let is_late = Instant::now() >= deadline;
        match answer {
            Some(ReachReply(None)) => return Ok(()),
            Some(ReachReply(Some(NotThere { why, is_taken }))) if is_taken || is_late => {
                bail!("{why}. Nothing was changed: start the node there first, and run this again")
            }
            Some(ReachReply(Some(NotThere { why, .. }))) if why != told => {
                remark(&why);
                told = why;
            }
            None if is_late => {
                return Err(NoAnswer(format!("no answer from {} {NEEDS_PASSWORD}", at.addr)).into());
            }
            _ => {}
        }
        thread::sleep(ASK_EVERY);
    }
}

/// Refuses a client address where another node answers. One where none does may be right: perhaps this machine cannot
/// reach it.
fn check_client_addr(cluster: &ClusterStatus, member: &Member) -> anyhow::Result<()> {
    let Some(addr) = &member.client_addr else { return Ok(()) };
    let node = Identity { cluster_id: cluster.cluster_id, node_id: member.id };
    match try_connect(&EndOptions::client(addr).insist_on(node)) {
        Ok(()) => {}
        Err(DialError::Refused(why)) => {
            bail!("{addr} is not where node {} listens for clients: {why}", member.id)
        }
        Err(error) => remark(format_args!(
            "note: from here no node answers clients at {addr} ({error}), which is what they will be told"
        )),
    }
    Ok(())
}

/// Tells the cluster of which a node listens for clients at `addr` where its members are. It costs nothing if the cluster
/// knows.
pub(crate) fn tell_addresses(addr: &str, members: &[Member]) -> anyhow::Result<()> {
    let at = At { addr: addr.to_owned(), timeout: ANSWER_WITHIN.as_secs() };
    let asked = connect(&at)?;
    let is_member = |member: &&Member| asked.1.members.iter().any(|known| known.id == member.id);
    let relocate = members.iter().filter(is_member).map(|m| (PeerId(m.id), m.address())).collect();
    let change = Change { relocate, ..Change::default() };
    pursue(asked, &at, &change, &|_| {}).map(drop)
}

fn make(asked: (TcpEnd, ClusterStatus), at: &At, change: &Change) -> anyhow::Result<()> {
    let done = pursue(asked, at, change, &|state| remark(state))?;
    Ok(say(done)?)
}

/// Takes the change further until it is done, and returns what to say of that. The leader may change meanwhile. The node
/// that is asked may end, even because that was the change: then another is asked.
fn pursue(
    (mut end, cluster): (TcpEnd, ClusterStatus),
    at: &At,
    change: &Change,
    progress: &dyn Fn(&ChangeState),
) -> anyhow::Result<String> {
    let members = cluster.members.iter();
    let known = members.clone().filter_map(|member| member.client_addr.as_deref());
    // The one that was given first: perhaps no other can be reached from here.
    let mut addrs = iter::once(&*at.addr).chain(known).cycle();
    let voted = |id: &PeerId| {
        members.clone().any(|member| member.id == id.0 && member.role != MemberRole::Learner)
    };
    let new = change.add.keys().copied().filter(|id| !voted(id)).collect();
    let deadline = Instant::now() + Duration::from_secs(at.timeout);
    let mut reached: Option<ChangeState> = None;
    loop {
        let heard = ask(&end, change);
        let is_answered = heard.is_some();
        match heard {
            Some(Ok(ChangeState::Done(configuration))) => {
                return Ok(format!("done: the voters are {configuration}"));
            }
            Some(Ok(state)) => {
                if reached.as_ref().map(ToString::to_string) != Some(state.to_string()) {
                    progress(&state);
                }
                reached = Some(state);
            }
            Some(Err(ChangeError::Stopped(why)))
                if why == Stopped::removed().0
                    && change.remove.contains(&PeerId(cluster.asked)) =>
            {
                return Ok(format!("done: node {} has left", cluster.asked));
            }
            // An election is under way.
            Some(Err(ChangeError::NotLeader { .. })) => {}
            None | Some(Err(ChangeError::Stopped(_))) => {
                end = end_to(addrs.next().expect("it goes round"))?;
            }
            Some(Err(error)) => bail!("{error}"),
        }
        if Instant::now() >= deadline {
            return Err(give_up(&end, at, new, reached.as_ref(), is_answered));
        }
        thread::sleep(ASK_EVERY);
    }
}

fn ask(end: &TcpEnd, change: &Change) -> Option<Result<ChangeState, ChangeError>> {
    let request = ChangeRequest { forwarded: false, change: change.clone() };
    let args = codec::encode(&request).expect("a few addresses fit a message");
    let bytes = end.call(CHANGE, args).wait_until(Instant::now() + ANSWER_WITHIN).ok().flatten()?;
    Some(codec::decode::<ChangeReply>(&bytes).ok()?.0)
}

fn give_up(
    end: &TcpEnd,
    at: &At,
    new: BTreeSet<PeerId>,
    reached: Option<&ChangeState>,
    is_answered: bool,
) -> anyhow::Error {
    let seconds = at.timeout;
    let Some(state) = reached else {
        let why = if is_answered {
            format!("no leader for {seconds} s: does a majority run? See `oarlock status`")
        } else {
            format!("no answer within {seconds} s {NEEDS_PASSWORD}")
        };
        return NoAnswer(why).into();
    };
    // The last request may have taken effect without an answer.
    if !is_answered || !matches!(state, ChangeState::CatchingUp(_)) {
        let why = format!(
            "not done within {seconds} s: {state}. It may still be: see `oarlock member list`, and \
             run this again"
        );
        return UnknownResult(why).into();
    }
    let learners = Change { remove: new, ..Change::default() };
    match ask(end, &learners) {
        Some(Ok(_)) => anyhow!(
            "{state}, after {seconds} s; nothing was changed. Does it run, at that address, with \
             --join? Allow more time with --timeout"
        ),
        _ => anyhow!("{state}, after {seconds} s; it goes on receiving the log. Run this again"),
    }
}

fn table(cluster: &ClusterStatus) -> String {
    let rows: Vec<_> = cluster.members.iter().map(row).collect();
    aligned(["node", "member", "role", "reachable", "peers", "clients"], &rows)
}

fn row(member: &MemberReport) -> [String; 6] {
    let unknown = || "-".to_owned();
    let role = member.status.as_ref().map_or_else(unknown, |status| status.role.to_string());
    [
        member.id.to_string(),
        member.role.to_string(),
        role,
        if member.status.is_some() { "yes" } else { "no" }.to_owned(),
        member.peer_addr.clone().unwrap_or_else(unknown),
        member.client_addr.clone().unwrap_or_else(unknown),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterStatus {
        let member = |id, role| MemberReport {
            id,
            role,
            peer_addr: Some(format!("10.0.0.{id}:7101")),
            client_addr: None,
            status: None,
        };
        let members = vec![member(1, MemberRole::Voter), member(4, MemberRole::Learner)];
        ClusterStatus { asked: 1, cluster_id: 7, members, retired: vec![2, 5] }
    }

    #[test]
    fn the_list_says_whether_each_member_votes_and_where_it_is() {
        let expected = "\
node  member   role  reachable  peers          clients
1     voter    -     no         10.0.0.1:7101  -
4     learner  -     no         10.0.0.4:7101  -
";
        assert_eq!(table(&cluster()), expected);
    }

    #[test]
    fn only_members_and_former_ones_can_be_removed() {
        let error = check_member(&cluster(), 3).unwrap_err().to_string();
        assert_eq!(error, "node 3 is no member; the members are 1, 4");
        assert!(check_member(&cluster(), 4).is_ok() && check_member(&cluster(), 2).is_ok());
        assert_eq!(cluster().unused_id(), 6);
    }
}

//! The subcommands of `oarlock member`.
//!
//! The leader carries out a membership change in several steps. The command repeats its request until the change is
//! complete. It therefore tolerates a leader change, and the failure of the node that it is connected to.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode, Connector};
use oarlock_cli::exit::{NoAnswer, UnknownResult};
use oarlock_cli::output::{self, remark, say};
use oarlock_kvserver::MemberRole;
use oarlock_raft::{Change, ChangeError, ChangeState, PeerId, Stopped};
use oarlock_rpc::tcp::{DialError, Identity, TcpEnd, try_connect};
use oarlock_rpc::{Denial, End as _, codec};
use oarlock_server::Member;
use oarlock_server::admin::admission::{ADMIT, AdmitReply};
use oarlock_server::admin::reach::{REACH, ReachReply, ReachRequest, Unreachable};
use oarlock_server::health::calls::ask_health;
use oarlock_server::health::finding::{Finding, Kind};
use oarlock_shards::admin::messages;
use oarlock_shards::admin::messages::{
    CHANGE, ChangeReply, ChangeRequest, ClusterStatus, ask_overview,
};
use oarlock_shards::admin::retry::Retry;

use super::table::table;
use super::watch::{DEFAULT_TIMEOUT, Watch};
use crate::cmd::shared::member::parse_member;
use crate::cmd::shared::no_answer::no_answer;

/// Show the members of a cluster, or change them.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    access: Access,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Show each member's role, addresses and zone.
    List(Target),
    /// Add a running node as a member. Start the node first, with `oarlock serve --join`.
    Add {
        /// The new node: its id, its --peer-addr and, after a slash, its --client-addr.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]", value_parser = parse_member)]
        member: Member,
        #[command(flatten)]
        target: Target,
    },
    /// Change the addresses of a member that keeps its id and its directory. Start the node at the
    /// new addresses first.
    Move {
        /// The node and its new addresses, in the same format as for `add`.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]", value_parser = parse_member)]
        member: Member,
        #[command(flatten)]
        target: Target,
    },
    /// Remove a node, which then stops. Its id is never used again.
    Remove {
        /// The node's id.
        id: u64,
        #[command(flatten)]
        target: Target,
    },
    /// Replace a node that has failed or lost its directory with a new one, in a single membership
    /// change.
    Replace {
        /// The id of the node to be replaced.
        old: u64,
        /// The new node, in the same format as for `add`.
        #[arg(value_name = "ID=HOST:PORT[/HOST:PORT]", value_parser = parse_member)]
        new: Member,
        #[command(flatten)]
        target: Target,
    },
}

// The flags that all subcommands share.
#[derive(clap::Args)]
struct Target {
    /// The client address of any node. If several are given, the first that responds is used.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    /// Give up after this many seconds. A new node that has not caught up by then is removed again.
    /// [default: 60, and longer while replicas are being copied]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    timeout: Option<u64>,
}

impl Target {
    fn timeout(&self) -> Option<Duration> {
        self.timeout.map(Duration::from_secs)
    }
}

/// How long a node may take to answer one request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the leader may take to probe a member's new address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) fn run(args: Args) -> anyhow::Result<()> {
    let connector = &match args.action {
        Action::List(_) => args.access.anonymous_connector()?,
        _ => args.access.connector()?,
    };
    match args.action {
        Action::List(target) => {
            let (end, cluster) = connect(&target, connector)?;
            let overview = ask_overview(&end, Instant::now() + ANSWER_TIMEOUT).unwrap_or_default();
            Ok(output::write(table(&cluster, &overview).as_bytes())?)
        }
        Action::Add { member, target } => {
            let (end, cluster) = connect(&target, connector)?;
            check_client_addr(&cluster, &member, connector)?;
            check_not_lost(&end, &cluster, member.id)?;
            let change = Change::default().adding(PeerId(member.id), member.address());
            carry_out(end, &cluster, &target, connector, &change)
        }
        Action::Move { member, target } => {
            let (end, cluster) = connect(&target, connector)?;
            check_member(&cluster, member.id)?;
            let change = Change::default().relocating(PeerId(member.id), member.address());
            wait_until_reached(&end, &target, &change)?;
            check_client_addr(&cluster, &member, connector)?;
            carry_out(end, &cluster, &target, connector, &change)
        }
        Action::Remove { id, target } => {
            let (end, cluster) = connect(&target, connector)?;
            check_member(&cluster, id)?;
            carry_out(end, &cluster, &target, connector, &Change::default().removing(PeerId(id)))
        }
        Action::Replace { old, new, target } => replace_at(&target, connector, old, &new),
    }
}

fn replace_at(
    target: &Target,
    connector: &Connector,
    old: u64,
    new: &Member,
) -> anyhow::Result<()> {
    let (end, cluster) = connect(target, connector)?;
    check_member(&cluster, old)?;
    check_client_addr(&cluster, new, connector)?;
    let change = Change::default().adding(PeerId(new.id), new.address());
    carry_out(end, &cluster, target, connector, &change.removing(PeerId(old)))
}

/// Replaces node `old` by `new`. `addr` is the client address of any member.
pub(crate) fn replace(
    addr: &str,
    connector: &Connector,
    old: u64,
    new: &Member,
) -> anyhow::Result<()> {
    let target = Target { addr: AnyNode::only(addr), timeout: None };
    replace_at(&target, connector, old, new)
}

fn connect(target: &Target, connector: &Connector) -> anyhow::Result<(TcpEnd, ClusterStatus)> {
    let addr = target.addr.choose(connector);
    let end = connector.end_to(addr, ANSWER_TIMEOUT)?;
    let cluster = messages::ask_status(&end, Instant::now() + ANSWER_TIMEOUT)?
        .with_context(|| no_answer(addr))?;
    ensure!(
        !cluster.members.is_empty(),
        "node {} is not in a cluster yet; use --addr with the address of a member",
        cluster.asked
    );
    Ok((end, cluster))
}

fn check_member(cluster: &ClusterStatus, id: u64) -> anyhow::Result<()> {
    // A former member is accepted too, so that repeating a removal is not an error.
    let known = cluster.members.iter().any(|member| member.id == id);
    let ids: Vec<String> = cluster.members.iter().map(|member| member.id.to_string()).collect();
    ensure!(
        known || cluster.retired.contains(&id),
        "node {id} is not a member; the members are {}",
        ids.join(", ")
    );
    Ok(())
}

/// Fails if node `id` is already a member but has lost its data. `member add` would report success for such a node
/// without fixing anything.
fn check_not_lost(end: &TcpEnd, cluster: &ClusterStatus, id: u64) -> anyhow::Result<()> {
    let Some(member) = cluster.members.iter().find(|member| member.id == id) else { return Ok(()) };
    if let Some(trouble) = member.status.as_ref().and_then(|status| status.trouble.as_ref()) {
        bail!("nothing was changed: {trouble}");
    }

    let findings = ask_health(end)?.map_or_default(|health| health.findings);
    match findings.into_iter().find(|it| it.kind == Kind::LostGroup && it.node == Some(id)) {
        Some(Finding { sentence, fix, command, .. }) => {
            bail!("nothing was changed. {sentence} {fix} {}", command.unwrap_or_default())
        }
        None => Ok(()),
    }
}

/// Waits until the leader can connect to the moved members at their new addresses.
fn wait_until_reached(end: &TcpEnd, target: &Target, change: &Change) -> anyhow::Result<()> {
    let retry = Retry::new(target.timeout().unwrap_or(DEFAULT_TIMEOUT));
    let request = ReachRequest { forwarded: false, moved: change.relocate.clone() };
    let mut last_printed = String::new();
    loop {
        let answer = messages::ask(end, REACH, &request, Instant::now() + PROBE_TIMEOUT)?;
        let is_late = retry.is_over(Instant::now());
        match answer {
            Some(ReachReply(None)) => return Ok(()),
            Some(ReachReply(Some(Unreachable { why, is_taken }))) if is_taken || is_late => {
                bail!("{why}. Nothing was changed: start the node there first, and run this again")
            }
            Some(ReachReply(Some(Unreachable { why, .. }))) if why != last_printed => {
                remark(&why);
                last_printed = why;
            }
            None if is_late => {
                return Err(NoAnswer(format!("no answer from {}", target.addr)).into());
            }
            _ => {}
        }
        retry.pause();
    }
}

/// Fails if a different node answers at the member's client address. If nothing answers there, this
/// only prints a note: the address may be right, and merely unreachable from this machine.
fn check_client_addr(
    cluster: &ClusterStatus,
    member: &Member,
    connector: &Connector,
) -> anyhow::Result<()> {
    let Some(addr) = &member.client_addr else { return Ok(()) };
    let node = Identity { cluster_id: cluster.cluster_id, node_id: member.id };
    // Connect without the password, because any program may be listening at this address.
    match try_connect(&connector.anonymous().end_options(addr).insist_on(node)) {
        Ok(()) => {}
        Err(DialError::Refused(why)) => {
            bail!("{addr} is not where node {} listens for clients: {why}", member.id)
        }
        Err(DialError::Denied(why)) => remark(format_args!("note: {why}")),
        Err(error) => remark(format_args!(
            "note: the client address {addr} is not reachable from this machine ({error}), but \
             clients will be sent there"
        )),
    }
    Ok(())
}

/// Records the addresses of `members` in the configuration of the cluster at `addr`. If they are
/// unchanged, nothing is written.
pub(crate) fn tell_addresses(
    addr: &str,
    connector: &Connector,
    members: &[Member],
) -> anyhow::Result<()> {
    let target = Target { addr: AnyNode::only(addr), timeout: Some(ANSWER_TIMEOUT.as_secs()) };
    let (end, cluster) = connect(&target, connector)?;
    let is_member = |member: &&Member| cluster.members.iter().any(|known| known.id == member.id);
    let relocate = members.iter().filter(is_member).map(|m| (PeerId(m.id), m.address())).collect();
    let change = Change { relocate, ..Change::default() };
    pursue(end, &cluster, &target, connector, &change, &|_| {}).map(drop)
}

/// Carries out the change, and prints its progress and its result.
fn carry_out(
    end: TcpEnd,
    cluster: &ClusterStatus,
    target: &Target,
    connector: &Connector,
    change: &Change,
) -> anyhow::Result<()> {
    let done = pursue(end, cluster, target, connector, change, &|line| remark(line))?;
    Ok(say(done)?)
}

/// Repeats the request until the change is done, and returns the message to print.
///
/// If the queried node stops, perhaps because this change removed it, the request goes to another member.
fn pursue(
    mut end: TcpEnd,
    cluster: &ClusterStatus,
    target: &Target,
    connector: &Connector,
    change: &Change,
    progress: &dyn Fn(&str),
) -> anyhow::Result<String> {
    let members = cluster.members.iter();
    let known = members.clone().filter_map(|member| member.client_addr.as_deref());
    // Begin with the address that the user gave: it may be the only one reachable from here.
    let mut addrs = target.addr.addrs().chain(known).cycle();

    let is_voter = |id: &PeerId| {
        members.clone().any(|member| member.id == id.0 && member.role != MemberRole::Learner)
    };
    let new = change.add.keys().copied().filter(|id| !is_voter(id)).collect();
    let mut watch = Watch::new(target.timeout(), Instant::now());

    let mut last_state: Option<ChangeState> = None;
    loop {
        let reply = match ask(&end, change) {
            // The node that the user named has accepted this tool's connection, but another member may deny it. Treat
            // that like a missing reply, and try the next address.
            Err(denial) if denial.is_of_connection() => None,
            reply => reply?,
        };
        let is_answered = reply.is_some();
        match reply {
            Some(Ok(ChangeState::Done(configuration))) => {
                return Ok(format!("done: the voters are {configuration}"));
            }
            Some(Ok(state)) => {
                fail_if_refused(&end, change, &state)?;
                let overview = ask_overview(&end, Instant::now() + ANSWER_TIMEOUT);
                for line in watch.observe(&state, overview.as_ref(), Instant::now()) {
                    progress(&line);
                }
                last_state = Some(state);
            }
            Some(Err(ChangeError::Stopped(why)))
                if why == Stopped::removed().0
                    && change.remove.contains(&PeerId(cluster.asked)) =>
            {
                return Ok(format!("done: node {} has left", cluster.asked));
            }
            Some(Err(ChangeError::NotLeader { .. })) => {
                watch.observe_no_leader().into_iter().for_each(progress);
            }
            None | Some(Err(ChangeError::Stopped(_))) => {
                let addr = addrs.next().expect("the cycle has no end");
                end = connector.end_to(addr, ANSWER_TIMEOUT)?;
            }
            Some(Err(ChangeError::Unreachable { .. }))
                if !watch.observe_unreachable(Instant::now()) =>
            {
                watch.pause();
                continue;
            }
            Some(Err(error @ ChangeError::Unreachable { .. })) => bail!(
                "{error}. A node whose data is lost or wrong does not count either: see `oarlock health`"
            ),
            Some(Err(error)) => bail!("{error}"),
        }

        if watch.is_over(Instant::now()) {
            return Err(give_up(&end, &watch, new, last_state.as_ref(), is_answered));
        }
        watch.pause();
    }
}

fn ask(end: &TcpEnd, change: &Change) -> Result<Option<Result<ChangeState, ChangeError>>, Denial> {
    let request = ChangeRequest { forwarded: false, change: change.clone() };
    let reply = messages::ask(end, CHANGE, &request, Instant::now() + ANSWER_TIMEOUT)?;
    Ok(reply.map(|ChangeReply(result)| result))
}

/// Builds the error for a membership change that has timed out. `new` holds the nodes that the change adds. If they are
/// still catching up as learners, this also tries to remove them from the cluster.
fn give_up(
    end: &TcpEnd,
    watch: &Watch,
    new: BTreeSet<PeerId>,
    last_state: Option<&ChangeState>,
    is_answered: bool,
) -> anyhow::Error {
    let seconds = watch.seconds();
    let Some(state) = last_state else {
        let why = if is_answered {
            format!(
                "no leader for {seconds} s: is a majority of the nodes running? See `oarlock status`"
            )
        } else {
            format!("no answer within {seconds} s")
        };
        return NoAnswer(why).into();
    };

    if let Some(why) = watch.unfinished() {
        return UnknownResult(why).into();
    }

    // The change may still complete if the last request got no reply, or if the leader has already begun to commit the
    // new configuration.
    if !is_answered || !matches!(state, ChangeState::CatchingUp(_)) {
        let why = format!(
            "not done within {seconds} s: {state}. The change may still complete: see `oarlock \
             member list`, and run this again"
        );
        return UnknownResult(why).into();
    }

    let learners = Change { remove: new, ..Change::default() };
    match ask(end, &learners) {
        Ok(Some(Ok(_))) => anyhow!(
            "{state}, after {seconds} s; nothing was changed. Is it running at that address, with \
             --join? Allow more time with --timeout"
        ),
        _ => anyhow!("{state}, after {seconds} s; it is still receiving the log. Run this again"),
    }
}

/// Asks the node at `end` whether `change` is stuck because a new node does not support the cluster's feature level,
/// and fails if so. The question is only asked while `state` shows a new node that has received no log entries.
fn fail_if_refused(end: &TcpEnd, change: &Change, state: &ChangeState) -> anyhow::Result<()> {
    let ChangeState::CatchingUp(nodes) = state else { return Ok(()) };
    if nodes.iter().all(|node| node.match_index > 0) {
        return Ok(());
    }

    let reply = end.call(ADMIT, codec::encode(change)?).wait();
    if let Some(Ok(AdmitReply(Some(why)))) = reply.map(|bytes| codec::decode(&bytes)) {
        bail!("{why}. The voters are unchanged; run this again afterwards");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use oarlock_shards::node::Overview;

    use super::*;
    use oarlock_shards::admin::messages::MemberReport;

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
        let mut overview = Overview::default();
        assert_eq!(table(&cluster(), &overview), expected);

        overview.zones.insert(PeerId(4), "b".to_owned());
        overview.leaving.insert(PeerId(1));
        let expected = "\
node  member   role  reachable  peers          clients  zone
1     leaving  -     no         10.0.0.1:7101  -        -
4     learner  -     no         10.0.0.4:7101  -        b
";
        assert_eq!(table(&cluster(), &overview), expected);
    }

    #[test]
    fn only_members_and_former_ones_can_be_removed() {
        let error = check_member(&cluster(), 3).unwrap_err().to_string();
        assert_eq!(error, "node 3 is not a member; the members are 1, 4");
        assert!(check_member(&cluster(), 4).is_ok() && check_member(&cluster(), 2).is_ok());
        assert_eq!(cluster().unused_id(), 6);
    }
}

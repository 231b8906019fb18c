//! Decides whether a node with an empty data directory bootstraps a cluster with other nodes or joins an existing
//! cluster. Also decides when a node must *set aside* its directory: move the files into a subdirectory, and start over
//! as an empty node.
//!
//! These rules read no clock and do no I/O. `leader.rs` contains the leader's side.
//!
//! # Bootstrap
//!
//! Bootstrap is an agreement by ballots, similar to Paxos, except that a proposal must be accepted by all of its
//! members and not just by a majority. A [`Proposal`] has a ballot number, and lists the initial members, or
//! *founders*, by the random ids of their data directories. Each directory takes two steps:
//!
//! - It *accepts* a proposal. It does so only if every listed address replies, at least the expected number of
//!   directories reply, and none of them knows of an existing cluster.
//! - It *founds* the cluster, once it has seen that all founders have accepted the proposal. To found a proposal means
//!   to adopt the node id that the proposal assigns to the directory. Raft's own bootstrap follows, and needs a
//!   majority of the founders.
//!
//! Each step is written to disk before another node learns of it, so a crash only causes a step to be repeated. A wiped
//! directory gets a new random id. It therefore counts as a different participant, which has not accepted any of the
//! earlier proposals.
//!
//! A proposal must be replaced by a new one if a founder is wiped or changes its address, or if a node was missing from
//! some member list. However, one of the founders may already have seen that all founders accepted the old proposal,
//! and may have founded that cluster. Three rules prevent two clusters from forming (a split brain):
//!
//! 1. A directory accepts proposals in ascending order, and accepts no proposal after it has founded one.
//! 2. It accepts a proposal only if that proposal includes a majority of the founders of every proposal that it
//!    accepted earlier.
//! 3. It normally founds only its latest proposal. It may found an earlier proposal P only if there is a *witness*:
//!    another directory that has founded P as its own latest proposal, and is included in every later proposal that
//!    this directory has accepted.
//!
//! To see why this is safe, note that a proposal is founded only after all its founders have accepted it. Let P and Q
//! be two proposals that share a directory, where Q is the later one. Suppose that each has been accepted by all its
//! founders.
//!
//! By rule 2, Q includes a majority of P's founders. Each directory in that majority has accepted Q, so by rule 3 it
//! can found P only if there is a witness among Q's founders. No such witness exists. All of Q's founders have accepted
//! Q, but a witness has not: P was its latest proposal when it founded P, and by rule 1 it accepts nothing afterwards.
//!
//! So P is never founded by a majority of its founders, and its cluster never elects a leader. Such a proposal is
//! called *void*. A node that has founded P therefore holds no write. When it meets a node that has founded Q, it sets
//! its directory aside and joins Q's cluster.
//!
//! These rules cannot prevent two clusters whose proposals share no directory. To rule that out, the expected number of
//! nodes (`--expect`) must be more than half of the nodes that start empty at the same time. With a fixed member list,
//! it defaults to all listed nodes.
//!
//! The rules also cannot tell a first start from the loss of all of a cluster's directories at once, even if the disks
//! are merely not mounted.
//!
//! Crashes alone cannot block the bootstrap forever. A later proposal still includes every founder that is merely
//! unreachable. So the first directory that founds a proposal is part of all later proposals, and serves as the witness
//! for all other founders. An unreachable founder is left out only if it is also no longer in the member list, and the
//! latest proposal has been pending for too long (`is_proposal_overdue`).
//!
//! # Joining
//!
//! Once a directory has seen an existing cluster at a listed address, it never accepts a proposal again. It adopts only
//! a node id that a leader has committed for this particular directory, and starts as a learner. So two directories
//! never share a node id, and an empty directory never votes or acknowledges entries in the name of an earlier one.
//!
//! A node requests and adopts a node id only while its address is in its own member list. It need not be in the lists
//! of the existing members, so a cluster can grow by starting a node with a longer list. The exception is a node that
//! an operator has removed, which must also be in some member's list. Both conditions can only delay a step, so the
//! safety arguments above do not depend on them.
//!
//! # Setting a directory aside
//!
//! A directory that may hold writes is set aside in only two cases, and in both no majority depends on it. In the first
//! case, the node's removal is committed, and every group has a majority without the node. In the second, Raft has
//! detected that the directory was rolled back and has lost data that it had acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::NodeMistake;

use super::report::{DirectoryId, DurableState, NodeIdentity, Proposal, Replies, Report, peer_of};

/// The next step of an empty directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Accept(Proposal),
    /// Ask to join this cluster, and never bootstrap from now on.
    Join(u64),
    /// Create a store with this cluster id and node id, as a founder or as a learner.
    Adopt(NodeIdentity),
    Wait(Obstacle),
}

/// What an empty directory waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The DNS name or the file with the member list cannot be read, or does not include this node.
    NotListed,
    /// An operator has removed this node, and no member lists it.
    Removed,
    /// These addresses do not answer.
    Silent(Vec<String>),
    /// Only this many distinct nodes were found, which is not enough to bootstrap.
    TooFew(usize),
    /// The other founders have not all accepted the proposal yet.
    Agreement,
    /// A new proposal would not include a majority of the founders of an earlier proposal. The missing founders may
    /// have bootstrapped a cluster.
    FoundersGone,
    /// The node may not bootstrap, and no cluster answers.
    NoCluster,
    /// The node at this address knows a cluster, which is not in this node's list.
    KnowsCluster(String),
    /// The listed nodes belong to several clusters. Maps each cluster id to the address of one of its nodes.
    Clusters(BTreeMap<u64, String>),
    /// No leader of this cluster answers.
    NoLeader(u64),
    /// The cluster is at this feature level, which the node does not support.
    Level(u32),
    /// The leader has not committed a node id for this directory yet.
    NodeId,
}

impl Obstacle {
    /// A word for the label of a metric.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::NotListed | Self::Removed => "not_listed",
            Self::Silent(_) => "silent_nodes",
            Self::TooFew(_) => "too_few_nodes",
            Self::Agreement => "no_agreement",
            Self::FoundersGone => "founders_gone",
            Self::NoCluster | Self::KnowsCluster(_) => "no_cluster",
            Self::Clusters(_) => "several_clusters",
            Self::NoLeader(_) => "no_leader",
            Self::Level(_) => "level",
            Self::NodeId => "no_number",
        }
    }
}

/// The inputs to an empty node's decision, other than the reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) may_bootstrap: bool,
    /// Whether the latest proposal is old enough to stop waiting for a founder that is no longer listed and does not
    /// reply.
    pub(super) is_proposal_overdue: bool,
}

/// Returns the next step of an empty node. `own` is its report, and `replies` are the reports that it received
/// afterwards.
pub(super) fn next_step(own: &Report, replies: &Replies, circumstances: Circumstances) -> Step {
    let me = &own.state;
    if let Some(identity) = identity_as_founder(me, replies) {
        return Step::Adopt(identity);
    }

    let listed = match list_with_self(own, replies) {
        Ok(listed) => listed,
        Err(obstacle) => return Step::Wait(obstacle),
    };
    if let Some(identity) = identity_as_learner(me, replies) {
        return Step::Adopt(identity);
    }

    let at_listed = || replies.iter().filter(|(address, _)| listed.contains(*address));
    let cluster_at = |(address, report): (&String, &Report)| {
        Some((report.state.identity?.cluster, address.clone()))
    };
    let clusters: BTreeMap<u64, String> = at_listed().filter_map(cluster_at).collect();
    match (clusters.keys().next().copied(), me.joining) {
        _ if clusters.len() > 1 => Step::Wait(Obstacle::Clusters(clusters)),
        (Some(cluster), wanted) if wanted != Some(cluster) => Step::Join(cluster),
        (_, Some(cluster)) => Step::Wait(obstacle_to_joining(own, cluster, replies)),
        _ if !circumstances.may_bootstrap => Step::Wait(Obstacle::NoCluster),
        _ => {
            next_proposal(own, listed, replies, circumstances).map_or_else(Step::Wait, Step::Accept)
        }
    }
}

/// Whether the node with the report `own` must stay out of the cluster, because it does not count as being in the
/// member list (see `list_with_self`). No leader may add such a node.
pub(super) fn stays_out(own: &Report, replies: &Replies) -> bool {
    list_with_self(own, replies).is_err()
}

/// Returns the member list from the report `own`, provided that the list contains that node's own address. If an
/// operator has removed the node, some member's list must contain its address too.
fn list_with_self<'a>(
    own: &'a Report,
    replies: &Replies,
) -> Result<&'a BTreeSet<String>, Obstacle> {
    let me = &own.state;
    let is_mine = |address: &String| {
        replies.get(address).is_some_and(|report| report.state.directory == me.directory)
    };
    let listed = own.listed.as_ref().filter(|listed| listed.iter().any(is_mine));
    let listed = listed.ok_or(Obstacle::NotListed)?;

    let is_member = |report: &&Report| {
        report.state.identity.is_some() && report.state.directory != me.directory
    };
    let lists_of_members = replies.values().filter(is_member).filter_map(|it| it.listed.as_ref());
    let needs_members_list = me.was_removed_by_hand && !NodeMistake::RejoinsAfterRemoval.is_made();
    if needs_members_list && !lists_of_members.flatten().any(is_mine) {
        return Err(Obstacle::Removed);
    }
    Ok(listed)
}

/// Returns the cluster id and node id that `me` may adopt as a founder, if any. That requires a proposal that all its
/// founders have accepted, and that rule 3 in the module documentation allows `me` to found.
fn identity_as_founder(me: &DurableState, replies: &Replies) -> Option<NodeIdentity> {
    let others = || replies.values().map(|report| &report.state);
    let latest = me.accepted.last()?;
    let has_accepted = |&(_, id): &(String, DirectoryId)| {
        others().any(|other| other.directory == id && other.accepted.last() == Some(latest))
    };
    let is_proposed = |cluster| me.accepted.iter().any(|proposal| proposal.cluster() == cluster);
    let knows_no_other = others().filter_map(DurableState::cluster).all(is_proposed);
    let is_first = knows_no_other && latest.founders.iter().all(has_accepted);
    if is_first || others().any(|it| it.founded() == Some(latest)) {
        return latest.identity_of(me.directory);
    }

    others().find_map(|witness| {
        let proposal =
            witness.founded().filter(|&proposal| witness.accepted.last() == Some(proposal))?;
        let mut later = me.accepted.iter().filter(|&other| other > proposal);
        later
            .all(|other| other.has(witness.directory))
            .then(|| proposal.identity_of(me.directory))?
    })
}

fn identity_as_learner(me: &DurableState, replies: &Replies) -> Option<NodeIdentity> {
    replies.values().find_map(|leader| {
        let cluster = leader.state.identity?.cluster;
        let node = *leader.decisions.as_ref()?.assigned_ids.get(&me.directory)?;
        (me.joining == Some(cluster)).then_some(NodeIdentity { cluster, node })
    })
}

fn obstacle_to_joining(own: &Report, cluster: u64, replies: &Replies) -> Obstacle {
    let mut members = replies.values().filter(|it| it.state.cluster() == Some(cluster));
    match members.find_map(|member| member.decisions.as_ref()) {
        None => Obstacle::NoLeader(cluster),
        Some(decisions) if decisions.level > own.level => Obstacle::Level(decisions.level),
        Some(_) => Obstacle::NodeId,
    }
}

/// Returns the next proposal that the node should accept, or the reason why it must wait.
fn next_proposal(
    own: &Report,
    listed: &BTreeSet<String>,
    replies: &Replies,
    circumstances: Circumstances,
) -> Result<Proposal, Obstacle> {
    if let Some((address, _)) = replies.iter().find(|(_, it)| it.state.cluster().is_some()) {
        return Err(Obstacle::KnowsCluster(address.clone()));
    }

    // A node may answer at several addresses, and counts once.
    let founder = |report: &Report| (report.address.clone(), report.state.directory);
    let founders: BTreeSet<_> = replies.values().map(founder).collect();
    let mut proposal = Proposal { ballot: 0, founders: founders.into_iter().collect() };

    let accepted = &own.state.accepted;
    let earlier = accepted.last().into_iter().flat_map(|latest| &latest.founders);
    let awaited =
        earlier.filter(|(_, id)| !proposal.has(*id) && !circumstances.is_proposal_overdue);
    let needed = listed.iter().map(String::as_str).chain(awaited.map(|(at, _)| peer_of(at)));
    let silent: BTreeSet<_> = needed.filter(|address| !replies.contains_key(*address)).collect();
    if !silent.is_empty() {
        return Err(Obstacle::Silent(silent.into_iter().map(str::to_owned).collect()));
    }

    let directories: BTreeSet<_> = proposal.founders.iter().map(|(_, id)| id).collect();
    let addresses: BTreeSet<_> = proposal.founders.iter().map(|(at, _)| peer_of(at)).collect();
    let count = directories.len().min(addresses.len());
    if count < own.expect || count < proposal.founders.len() {
        return Err(Obstacle::TooFew(count));
    }

    let is_mostly_kept = |earlier: &Proposal| {
        let kept = earlier.founders.iter().filter(|(_, id)| proposal.has(*id));
        2 * kept.count() > earlier.founders.len()
    };
    if !accepted.iter().all(is_mostly_kept) {
        return Err(Obstacle::FoundersGone);
    }

    // Choose the ballot number. If another node has already accepted a proposal with the same founders, adopt its
    // ballot, unless that proposal is older than this node's latest. Only otherwise raise the ballot, so that the nodes
    // do not keep outbidding each other.
    let latest = replies.values().filter_map(|report| report.state.accepted.last());
    let same = latest.clone().filter(|other| other.founders == proposal.founders).max();
    match same.filter(|&same| Some(same) >= accepted.last()) {
        Some(same) if Some(same) == accepted.last() => return Err(Obstacle::Agreement),
        Some(same) => proposal.ballot = same.ballot,
        None => proposal.ballot = latest.chain(accepted).map(|it| it.ballot).max().unwrap_or(0) + 1,
    }
    Ok(proposal)
}

/// Why a node cannot continue with its current cluster id and node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node was removed. It sets its directory aside.
    Released,
    /// The node has founded a void proposal. It sets its directory aside.
    Void,
    /// The node must stop, because most listed nodes belong to other clusters and its own cluster does not appear to
    /// work. The latter means that the node reaches no other node of its cluster, or too few to form a majority of the
    /// expected nodes. The fields identify one of the other clusters.
    Foreign { cluster: u64, address: String },
}

/// Decides whether a node must give up its identity or stop. `own` is its report, and `replies` are the reports that it
/// received afterwards.
pub(super) fn verdict_on(own: &Report, replies: &Replies) -> Option<Verdict> {
    let me = &own.state;
    let identity = me.identity?;
    let cluster_of = |report: &Report| report.state.identity.map(|identity| identity.cluster);
    let others = || replies.values().filter(|other| other.state.directory != me.directory);

    let same_cluster = || others().filter(|other| cluster_of(other) == Some(identity.cluster));
    if same_cluster()
        .filter_map(|it| it.decisions.as_ref())
        .any(|it| it.released.contains(&identity.node))
    {
        return Some(Verdict::Released);
    }

    let supersedes = |other: &DurableState, proposal: &Proposal| {
        other.accepted.contains(proposal) && other.founded().is_some_and(|later| later > proposal)
    };
    if me.founded().is_some_and(|proposal| others().any(|other| supersedes(&other.state, proposal)))
    {
        return Some(Verdict::Void);
    }

    // A wrong list must not stop a cluster that works.
    let same_cluster: BTreeSet<_> = same_cluster().map(|other| other.state.directory).collect();
    if !same_cluster.is_empty() && 2 * (same_cluster.len() + 1) > own.expect {
        return None;
    }

    // Do not count a node as belonging to another cluster if it has founded a proposal that this node's proposal
    // superseded. That node's cluster can never elect a leader, and the node will set its own directory aside.
    let is_void =
        |other: &DurableState| other.founded().is_some_and(|proposal| supersedes(me, proposal));
    // A node that is already serving ignores nodes of other clusters that are still starting. If it stopped because of
    // them, they would no longer see a conflicting cluster, and would begin to serve in its place.
    let counts = |other: &&Report| own.is_starting || !other.is_starting;
    let listed = own.listed.as_ref()?;
    let foreign = |address: &String| {
        let other = replies.get(address).filter(counts).filter(|other| !is_void(&other.state))?;
        let cluster = cluster_of(other).filter(|&cluster| cluster != identity.cluster)?;
        Some(Verdict::Foreign { cluster, address: address.clone() })
    };
    let is_majority = 2 * listed.iter().filter_map(foreign).count() > listed.len().max(own.expect);
    listed.iter().find_map(foreign).filter(|_| is_majority)
}

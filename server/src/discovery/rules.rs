//! Decides whether a data directory bootstraps a cluster with others, joins an existing cluster, or is set aside.
//!
//! These rules read no clock and do no I/O. `leader.rs` contains the leader's side.
//!
//! # Bootstrap
//!
//! Bootstrap is an agreement by ballots. A proposal (`Plan`) has a ballot number, and lists the initial members, or
//! *founders*, by the random ids of their data directories. Each directory takes two steps:
//!
//! - It *agrees* to a plan. It does so only if every listed address replies, at least the expected number of
//!   directories reply, and none of them knows of an existing cluster.
//! - Once it has seen that all founders have agreed, it *founds* the cluster: it takes the node id that the plan
//!   assigns to it. Raft's own bootstrap follows, and needs a majority of the founders.
//!
//! Each step is on disk before another node learns of it, so a crash only causes a step to be repeated. A wiped
//! directory gets a new id, so an agreement from before the wipe does not count for it.
//!
//! A plan must be replaced if a founder is wiped, changes its address, or was missing from a list. However, another
//! founder may already have seen all agreements to the old plan, and have founded it. Three rules prevent a split
//! brain:
//!
//! 1. A directory agrees to plans in ascending order, and agrees to no plan after it has founded one.
//! 2. It agrees to a plan only if that plan includes a majority of the founders of every plan that it agreed to
//!    earlier.
//! 3. It normally founds only its latest plan. It may found an earlier plan P only if there is a *witness*: another
//!    directory that has founded P as its own latest plan, and is included in every later plan that this directory has
//!    agreed to.
//!
//! To see why this is safe, note that a plan is founded only after all its founders have agreed to it. Now let P < Q be
//! two plans that share a directory, and suppose that each has the agreement of all its founders. By rule 2, Q includes
//! a majority of P's founders. Each directory in that majority has agreed to Q, so by rule 3 it can found P only with a
//! witness that is in Q. No such witness exists, because all of Q's founders have agreed to Q, whereas a witness has
//! not: its latest plan was P when it founded P, and by rule 1 it agrees to nothing afterwards. So P is never founded
//! by a majority, and never elects a leader: P is *void*. A founder of P therefore holds no write. When it meets a
//! founder of Q, it sets its directory aside and joins Q's cluster.
//!
//! These rules do not constrain plans that share no directory. The expected number of nodes must therefore be more than
//! half of the nodes that start empty at the same time; with a fixed list, it is all of them. If all directories of a
//! cluster are missing at once, even if their disks are only unmounted, these rules cannot tell that from a first
//! start.
//!
//! Crashes alone cannot block the bootstrap forever. A later plan keeps every founder that is merely unreachable, so
//! the first directory that founds a plan is a witness for all the others. A founder counts as gone only if it is also
//! no longer listed, and the latest plan is overdue (`is_plan_overdue`).
//!
//! # Joining
//!
//! Once a directory has seen an existing cluster at a listed address, it never agrees to a plan again. It accepts only
//! a node id that a leader has committed for this particular directory, and starts as a learner. So two directories
//! never share a node id, and an empty directory never votes or acknowledges entries in the name of an earlier one.
//!
//! A node requests and accepts a node id only while it appears in its own list. Its own list is sufficient, so that a
//! node whose fixed list is longer than the members' can join. A node that an operator has removed must also appear in
//! a member's list. Both conditions can only delay a step, so the safety arguments above do not depend on them.
//!
//! # Setting a directory aside
//!
//! A directory that may hold writes is set aside in only two cases, and in neither does a majority depend on it. Either
//! the node's removal is committed and every group has a majority without it, or Raft has detected that the directory
//! was rolled back.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::NodeMistake;

use super::report::{Answers, DirectoryId, Place, Plan, Report, Standing, peer_of};

/// The next step of an empty directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Agree(Plan),
    /// Ask to join this cluster, and never bootstrap from now on.
    Want(u64),
    /// Create a store with this cluster id and node id, as a founder or as a learner.
    Take(Place),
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
    /// The other founders have not all agreed yet.
    Agreement,
    /// A new plan would not include a majority of the founders of an earlier plan. The missing founders may have
    /// bootstrapped a cluster.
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
    Number,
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
            Self::Number => "no_number",
        }
    }
}

/// The inputs to an empty node's decision, other than the reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) may_bootstrap: bool,
    /// Whether the latest plan is old enough to stop waiting for a founder that is no longer listed and does not reply.
    pub(super) is_plan_overdue: bool,
}

/// Returns the next step of an empty node. `own` is its report, and `answers` are the reports that it received
/// afterwards.
pub(super) fn step_of_empty(own: &Report, answers: &Answers, circumstances: Circumstances) -> Step {
    let me = &own.standing;
    if let Some(place) = place_as_founder(me, answers) {
        return Step::Take(place);
    }

    let listed = match list_with_self(own, answers) {
        Ok(listed) => listed,
        Err(obstacle) => return Step::Wait(obstacle),
    };
    if let Some(place) = place_as_learner(me, answers) {
        return Step::Take(place);
    }

    let at_listed = || answers.iter().filter(|(address, _)| listed.contains(*address));
    let cluster_at = |(address, report): (&String, &Report)| {
        Some((report.standing.place?.cluster, address.clone()))
    };
    let clusters: BTreeMap<u64, String> = at_listed().filter_map(cluster_at).collect();
    match (clusters.keys().next().copied(), me.wants) {
        _ if clusters.len() > 1 => Step::Wait(Obstacle::Clusters(clusters)),
        (Some(cluster), wanted) if wanted != Some(cluster) => Step::Want(cluster),
        (_, Some(cluster)) => Step::Wait(obstacle_to_joining(own, cluster, answers)),
        _ if !circumstances.may_bootstrap => Step::Wait(Obstacle::NoCluster),
        _ => agreement(own, listed, answers, circumstances).map_or_else(Step::Wait, Step::Agree),
    }
}

/// Whether the node with the report `own` does not count as listed, in which case no leader may add it.
pub(super) fn stays_out(own: &Report, answers: &Answers) -> bool {
    list_with_self(own, answers).is_err()
}

/// Returns the member list from the report `own`, if that node counts as listed.
fn list_with_self<'a>(
    own: &'a Report,
    answers: &Answers,
) -> Result<&'a BTreeSet<String>, Obstacle> {
    let me = &own.standing;
    let is_mine = |address: &String| {
        answers.get(address).is_some_and(|report| report.standing.directory == me.directory)
    };
    let listed = own.listed.as_ref().filter(|listed| listed.iter().any(is_mine));
    let listed = listed.ok_or(Obstacle::NotListed)?;

    let is_member = |report: &&Report| {
        report.standing.place.is_some() && report.standing.directory != me.directory
    };
    let lists_of_members = answers.values().filter(is_member).filter_map(|it| it.listed.as_ref());
    let needs_members_list = me.was_removed_by_hand && !NodeMistake::RejoinsAfterRemoval.is_made();
    if needs_members_list && !lists_of_members.flatten().any(is_mine) {
        return Err(Obstacle::Removed);
    }
    Ok(listed)
}

/// Returns the cluster id and node id of `me` in a plan that all founders have agreed to, if rule 3 allows `me` to
/// found that plan.
fn place_as_founder(me: &Standing, answers: &Answers) -> Option<Place> {
    let others = || answers.values().map(|report| &report.standing);
    let latest = me.agreed.last()?;
    let has_agreed = |&(_, id): &(String, DirectoryId)| {
        others().any(|other| other.directory == id && other.agreed.last() == Some(latest))
    };
    let is_planned = |cluster| me.agreed.iter().any(|plan| plan.cluster() == cluster);
    let knows_no_other = others().filter_map(Standing::cluster).all(is_planned);
    let is_first = knows_no_other && latest.founders.iter().all(has_agreed);
    if is_first || others().any(|it| it.founded() == Some(latest)) {
        return latest.place_of(me.directory);
    }

    others().find_map(|witness| {
        let plan = witness.founded().filter(|&plan| witness.agreed.last() == Some(plan))?;
        let mut later = me.agreed.iter().filter(|&other| other > plan);
        later.all(|other| other.has(witness.directory)).then(|| plan.place_of(me.directory))?
    })
}

fn place_as_learner(me: &Standing, answers: &Answers) -> Option<Place> {
    answers.values().find_map(|leader| {
        let cluster = leader.standing.place?.cluster;
        let node = *leader.rulings.as_ref()?.numbers.get(&me.directory)?;
        (me.wants == Some(cluster)).then_some(Place { cluster, node })
    })
}

fn obstacle_to_joining(own: &Report, cluster: u64, answers: &Answers) -> Obstacle {
    let mut members = answers.values().filter(|it| it.standing.cluster() == Some(cluster));
    match members.find_map(|member| member.rulings.as_ref()) {
        None => Obstacle::NoLeader(cluster),
        Some(rulings) if rulings.level > own.level => Obstacle::Level(rulings.level),
        Some(_) => Obstacle::Number,
    }
}

/// Returns the next plan that the node should agree to, or the reason why it must wait.
fn agreement(
    own: &Report,
    listed: &BTreeSet<String>,
    answers: &Answers,
    circumstances: Circumstances,
) -> Result<Plan, Obstacle> {
    if let Some((address, _)) = answers.iter().find(|(_, it)| it.standing.cluster().is_some()) {
        return Err(Obstacle::KnowsCluster(address.clone()));
    }

    // A node may answer at several addresses, and counts once.
    let founder = |report: &Report| (report.address.clone(), report.standing.directory);
    let founders: BTreeSet<_> = answers.values().map(founder).collect();
    let mut plan = Plan { ballot: 0, founders: founders.into_iter().collect() };

    let agreed = &own.standing.agreed;
    let earlier = agreed.last().into_iter().flat_map(|latest| &latest.founders);
    let awaited = earlier.filter(|(_, id)| !plan.has(*id) && !circumstances.is_plan_overdue);
    let needed = listed.iter().map(String::as_str).chain(awaited.map(|(at, _)| peer_of(at)));
    let silent: BTreeSet<_> = needed.filter(|address| !answers.contains_key(*address)).collect();
    if !silent.is_empty() {
        return Err(Obstacle::Silent(silent.into_iter().map(str::to_owned).collect()));
    }

    let directories: BTreeSet<_> = plan.founders.iter().map(|(_, id)| id).collect();
    let addresses: BTreeSet<_> = plan.founders.iter().map(|(at, _)| peer_of(at)).collect();
    let count = directories.len().min(addresses.len());
    if count < own.expect || count < plan.founders.len() {
        return Err(Obstacle::TooFew(count));
    }

    let is_mostly_kept = |earlier: &Plan| {
        let kept = earlier.founders.iter().filter(|(_, id)| plan.has(*id));
        2 * kept.count() > earlier.founders.len()
    };
    if !agreed.iter().all(is_mostly_kept) {
        return Err(Obstacle::FoundersGone);
    }

    // Only a node whose own plan is outdated raises the ballot. The others then adopt its plan.
    let latest = answers.values().filter_map(|report| report.standing.agreed.last());
    let same = latest.clone().filter(|other| other.founders == plan.founders).max();
    match same.filter(|&same| Some(same) >= agreed.last()) {
        Some(same) if Some(same) == agreed.last() => return Err(Obstacle::Agreement),
        Some(same) => plan.ballot = same.ballot,
        None => plan.ballot = latest.chain(agreed).map(|it| it.ballot).max().unwrap_or(0) + 1,
    }
    Ok(plan)
}

/// Why a node cannot continue with its current cluster id and node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node was removed. It sets its directory aside.
    Released,
    /// The node has founded a void plan. It sets its directory aside.
    Void,
    /// Most listed nodes belong to other clusters, and the node either reaches no other node of its own cluster, or too
    /// few to form a majority of the expected nodes. The node stops. The fields identify one of the other clusters.
    Foreign { cluster: u64, address: String },
}

/// Decides whether a node must give up its identity or stop. `own` is its report, and `answers` are the reports that it
/// received afterwards.
pub(super) fn verdict_on(own: &Report, answers: &Answers) -> Option<Verdict> {
    let me = &own.standing;
    let place = me.place?;
    let cluster_of = |report: &Report| report.standing.place.map(|place| place.cluster);
    let others = || answers.values().filter(|other| other.standing.directory != me.directory);

    let fellows = || others().filter(|other| cluster_of(other) == Some(place.cluster));
    if fellows().filter_map(|it| it.rulings.as_ref()).any(|it| it.released.contains(&place.node)) {
        return Some(Verdict::Released);
    }

    let supersedes = |other: &Standing, plan: &Plan| {
        other.agreed.contains(plan) && other.founded().is_some_and(|later| later > plan)
    };
    if me.founded().is_some_and(|plan| others().any(|other| supersedes(&other.standing, plan))) {
        return Some(Verdict::Void);
    }

    // A wrong list must not stop a cluster that works.
    let fellows: BTreeSet<_> = fellows().map(|fellow| fellow.standing.directory).collect();
    if !fellows.is_empty() && 2 * (fellows.len() + 1) > own.expect {
        return None;
    }

    // A founder of a void plan does not count as another cluster, because it will set its own directory aside.
    let is_void = |other: &Standing| other.founded().is_some_and(|plan| supersedes(me, plan));
    // A serving node ignores nodes that are still starting. If it stopped because of them, they would no longer see a
    // conflicting cluster, and would begin to serve in its place.
    let counts = |other: &&Report| own.is_starting || !other.is_starting;
    let listed = own.listed.as_ref()?;
    let foreign = |address: &String| {
        let other =
            answers.get(address).filter(counts).filter(|other| !is_void(&other.standing))?;
        let cluster = cluster_of(other).filter(|&cluster| cluster != place.cluster)?;
        Some(Verdict::Foreign { cluster, address: address.clone() })
    };
    let is_majority = 2 * listed.iter().filter_map(foreign).count() > listed.len().max(own.expect);
    listed.iter().find_map(foreign).filter(|_| is_majority)
}

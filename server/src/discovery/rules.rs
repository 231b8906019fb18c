//! Decides what becomes of a directory: it bootstraps a cluster with others, joins one, or is set
//! aside. These rules have no clock and no I/O. `leader.rs` has the leader's side.
//!
//! # The bootstrap
//!
//! An empty directory *agrees* to a plan, which names all founders by their directories' random ids.
//! It does so only if every listed address answers, at least the expected number of directories
//! answer, and none of them knows a cluster. It *founds* the planned cluster, by taking its number in
//! it, once it has seen that all founders have agreed. Raft's own bootstrap follows, and needs a
//! majority of the founders. Each step is on disk before another node learns of it, so a crash only
//! repeats a step. A wiped directory has a new id, and its earlier agreement does not count for it.
//!
//! A plan must be replaced if a founder is wiped, moves, or was missing from a list. But some founder
//! may have seen all agreements already. Three rules keep that from making two clusters:
//!
//! 1. A directory agrees to plans in ascending order, and to none after it has founded.
//! 2. It agrees only to a plan that has a majority of each plan that it has agreed to before.
//! 3. It founds its latest plan. It founds an earlier plan P only behind a *witness*: a directory that
//!    has founded P as its own latest plan, and that is in each later plan of the follower.
//!
//! Let P < Q be plans that share a directory, each with the agreement of all its founders. By rule 2,
//! Q has a majority of P. Each directory of that majority has agreed to Q, so by rule 3 it founds P
//! only behind a witness in Q. There is none, because a witness has never agreed to Q. So P has no
//! majority of its founders, and never elects a leader: P is *void*. A founder of P that meets a
//! founder of Q sets its directory aside, which holds no write, and joins.
//!
//! Plans that share no directory know nothing of each other. So the expected number must exceed half
//! of the nodes that start empty at once; with a fixed list it is all of them. If all directories of a
//! cluster are missing at once, no rule can tell that from a first start.
//!
//! Crashes alone leave no node stuck: a later plan keeps every founder that is merely silent, so the
//! first directory that founds is a witness for all others.
//!
//! # Joining
//!
//! A directory that has seen a cluster in its list never agrees to a plan again. It takes only a
//! number that a leader has committed for this very directory, and starts as a learner. So no number
//! serves two directories, and no empty directory votes or acknowledges in the name of an earlier one.
//!
//! A node asks for a number, and takes one, only while its own list has it. That list is enough, so
//! that a node with a longer fixed list can join. But a node that an operator has removed must also be
//! in the list of a member. Both conditions only delay a step, so the arguments above need neither.
//!
//! # Setting aside
//!
//! A directory that may hold writes is set aside in two cases, and in both no majority counts on it:
//! its removal is committed and each group has a majority without it, or Raft has found that it was
//! rolled back.

use std::collections::{BTreeMap, BTreeSet};

use oarlock_kvserver::NodeMistake;

use super::report::{Answers, DirectoryId, Place, Plan, Report, Standing, peer_of};

/// The next step of an empty directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Agree(Plan),
    /// Ask to join this cluster, and never bootstrap.
    Want(u64),
    /// Make a store for this place, as a founder or as a learner.
    Take(Place),
    Wait(Obstacle),
}

/// What an empty directory waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The name or the file cannot be read, or lacks this node.
    NotListed,
    /// An operator has removed this node, and no member lists it.
    Removed,
    /// These addresses do not answer.
    Silent(Vec<String>),
    /// Only so many nodes are listed.
    TooFew(usize),
    /// The other founders have not all agreed yet.
    Agreement,
    /// Most founders of an earlier plan are gone, and may have bootstrapped.
    FoundersGone,
    /// The node may not bootstrap, and no cluster answers.
    NoCluster,
    /// The node at this address knows a cluster, which is not in this node's list.
    KnowsCluster(String),
    /// The listed nodes are of these clusters, each with one of its addresses.
    Clusters(BTreeMap<u64, String>),
    /// No leader of this cluster answers.
    NoLeader(u64),
    /// The cluster is at this level, which the node does not offer.
    Level(u32),
    /// The leader has not committed a number yet.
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

/// What an empty node knows beside the reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub(super) may_bootstrap: bool,
    /// Whether the latest plan is so old that a founder which is neither listed nor answers is gone.
    pub(super) is_plan_overdue: bool,
}

/// The next step of the empty node that has reported `own`, and has then got `answers`.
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

/// Whether no leader may add the node that has reported `own`, and has then got `answers`.
pub(super) fn stays_out(own: &Report, answers: &Answers) -> bool {
    list_with_self(own, answers).is_err()
}

/// The list of the node that has reported `own`, if that node counts as listed.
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

/// The place of `me` in a plan that all founders have agreed to, if rule 3 lets `me` found it.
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

/// The plan that the node should newly agree to.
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

/// Why a node that has a place cannot keep it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The node was removed. It sets its directory aside.
    Released,
    /// The node has founded a void plan. It sets its directory aside.
    Void,
    /// Most listed nodes are of other clusters, such as this one, and the node's own cluster does not
    /// have most of the expected nodes. It stops.
    Foreign { cluster: u64, address: String },
}

/// Judges the node that has reported `own`, and has then got `answers`.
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

    // The founder of a void plan gives up by itself.
    let is_void = |other: &Standing| other.founded().is_some_and(|plan| supersedes(me, plan));
    // A node that serves must not give way to one that starts, which would then find no stranger and serve.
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

//! Compares the members of the cluster with the lists of the nodes that run with `--members`.

use std::collections::BTreeSet;

use oarlock_kvserver::MemberRole;

use crate::health::assessment::Group;
use crate::health::finding::{Finding, Kind};
use crate::health::view::{ClusterView, FIRST, Listing};

pub(super) fn findings(view: &ClusterView, groups: &[Group]) -> impl Iterator<Item = Finding> {
    foreign_nodes(view).into_iter().chain(too_few_voters(view, groups))
}

/// The advice for the dead `node`, if a new node that started with an empty directory responds at its address.
pub(super) fn advice_for_displaced(
    view: &ClusterView,
    node: u64,
    has_leaders: bool,
) -> Option<String> {
    let members = || view.statuses(FIRST).flat_map(|status| &status.members);
    let address = members().find(|member| member.id.0 == node)?.peer_addr.as_ref()?;
    let mut at_address = members().filter(|member| member.peer_addr.as_ref() == Some(address));
    let new = at_address.find(|member| view.report(member.id.0).is_some())?.id;

    let rest = if has_leaders {
        "which takes its place once every group has a leader."
    } else {
        "but a group still needs the old node. If its disk is merely not mounted, stop the node, mount the disk, and \
         start it."
    };
    Some(format!("Its machine has started with an empty directory, as node {new}, {rest}"))
}

/// The advice for the dead `node`, if no node lists it any more.
pub(super) fn advice_for_unlisted(
    view: &ClusterView,
    groups: &[Group],
    node: u64,
) -> Option<String> {
    let mut members = view.statuses(FIRST).flat_map(|status| &status.members);
    let address = members.find(|member| member.id.0 == node)?.peer_addr.as_ref()?;
    let lacks_it = |it: &Listing| it.addresses.as_ref().is_some_and(|all| !all.contains(address));
    let expected = expected(view).filter(|_| listings(view).all(lacks_it))?;

    Some(if voters(groups) > expected {
        "It is no longer listed, so the leader removes it once it has been unreachable for --remove-after. To keep \
         it, list it again and start it."
            .to_owned()
    } else {
        format!(
            "It is no longer listed, but stays a member, because {expected} nodes are expected. List \
             and start a new node, which takes its place; or list this one again and start it."
        )
    })
}

fn foreign_nodes(view: &ClusterView) -> Option<Finding> {
    let strangers = listings(view).flat_map(|listing| &listing.strangers);
    let strangers: BTreeSet<&str> = strangers.map(String::as_str).collect();
    let addresses = Vec::from_iter(strangers).join(" and at ");
    let sentence = format!(
        "A listed node belongs to another cluster, at {addresses}. Its clients see other data."
    );
    let fix = "Remove it from the member list; or stop it, and start it with an empty directory, so that it joins \
         this cluster. Restore a backup on one machine only.";
    (!addresses.is_empty()).then(|| Finding::new(Kind::ForeignNode, sentence, fix))
}

fn too_few_voters(view: &ClusterView, groups: &[Group]) -> Option<Finding> {
    let expected = expected(view)?;
    let voters = voters(groups);
    let sentence = format!("The cluster has only {voters} of the {expected} expected voters.");
    let fix = "Start the other listed nodes with empty directories. They join automatically, or their logs say what \
         they wait for.";
    (1..expected).contains(&voters).then(|| Finding::new(Kind::TooFewVoters, sentence, fix))
}

fn listings(view: &ClusterView) -> impl Iterator<Item = &Listing> {
    view.reports().filter_map(|(_, report)| report.listing.as_ref())
}

/// The most nodes that any node expects. `None` if no node has a list.
fn expected(view: &ClusterView) -> Option<usize> {
    listings(view).map(|listing| listing.expect).max()
}

/// The number of the first group's voters; 0 if this node knows no member yet.
fn voters(groups: &[Group]) -> usize {
    let members = groups.iter().filter(|group| group.id == FIRST).flat_map(|group| &group.members);
    members.filter(|member| member.role != MemberRole::Learner).count()
}

//! Checks that the cluster repairs its Raft groups and finishes its changes without an operator's help. The checks run
//! at three points: before a fault destroys data, while a node is kept down, and after the faults have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use oarlock_processes::Polling;
use oarlock_shards::node::{FIRST, Overview, Report, group_dirs};
use serde_json::Value;

use super::REPLICAS_MIN;
use super::operator::Operator;
use crate::cluster::{Cluster, RECOVERS_WITHIN};

const POLLING: Polling = Polling::within(RECOVERS_WITHIN).every(Duration::from_millis(200));

/// Repeats `check` until it passes. After [`RECOVERS_WITHIN`] it returns the last error.
pub(super) fn eventually<T>(check: impl Fn() -> Result<T, String>) -> Result<T, String> {
    POLLING.retry(|| check().map_err(anyhow::Error::msg)).map_err(|why| format!("{why:#}"))
}

fn require(holds: bool, complaint: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(complaint()) }
}

fn operator_at(cluster: &Cluster, id: usize) -> Operator<'_> {
    Operator { program: &cluster.nodes.program, node: cluster.client_addr(id) }
}

fn any_operator(cluster: &Cluster) -> Operator<'_> {
    operator_at(cluster, cluster.ids().next().expect("a cluster has members"))
}

fn state_at(operator: Operator<'_>) -> Result<(Report, Overview), String> {
    operator.state().ok_or_else(|| format!("{} does not list the groups", operator.node))
}

/// Waits until every node reports that each group has at least three voters, all of them healthy.
/// The cluster can then tolerate the loss of any one node's data.
pub(crate) fn await_healthy_groups(cluster: &Cluster) -> Result<(), String> {
    let are_healthy = |id| {
        let health = operator_at(cluster, id).health();
        let groups = health["groups"].as_array().ok_or(format!("node {id} does not answer"))?;
        groups.iter().try_for_each(|group| {
            let is_healthy = healthy_voters(group).is_some_and(|it| it.len() >= REPLICAS_MIN);
            require(is_healthy, || format!("node {id} sees {group}"))
        })
    };
    eventually(|| cluster.ids().try_for_each(are_healthy))
        .map_err(|why| format!("UNHEALTHY: a group was not repaired: {why}"))
}

/// Returns the nodes that vote in `group`, or `None` if one of those voters is unhealthy. `group` is an element of the
/// `groups` array in the output of `oarlock health --json`.
fn healthy_voters(group: &Value) -> Option<BTreeSet<u64>> {
    let members = group["members"].as_array()?;
    let voters = members.iter().filter(|member| member["role"] != "Learner");
    voters.map(|voter| voter["node"].as_u64().filter(|_| voter["state"] == "sound")).collect()
}

/// Waits until the replicas of the dead node `gone` have been rebuilt on other nodes. Group 1 is exempt, because it has
/// a replica on every node. If there is no spare node to rebuild them on, the check passes immediately. The caller must
/// already have removed `gone` from the members of `cluster`.
pub(crate) fn await_replacement(cluster: &Cluster, gone: usize) -> Result<(), String> {
    eventually(|| {
        let (_, overview) = state_at(any_operator(cluster))?;
        let has_spare = overview.replicas.is_some_and(|it| usize::from(it) <= cluster.ids().len());
        let health = any_operator(cluster).health();
        let groups = health["groups"].as_array().ok_or("`oarlock health` gets no answer")?;
        let mut further = groups.iter().filter(|group| has_spare && group["id"] != FIRST.0);
        further.try_for_each(|group| {
            let is_whole = healthy_voters(group).is_some_and(|it| !it.contains(&(gone as u64)));
            require(is_whole, || {
                format!("STUCK: the replicas of node {gone} were not rebuilt: {group} {overview:?}")
            })
        })
    })
}

/// Checks that all pending group changes finish, and that the cluster can still make new ones. Afterwards each Raft
/// group must have `replicas` replicas. If `replicas` is `None`, each group must have a replica on every node.
pub(crate) fn check_healed(cluster: &Cluster, replicas: Option<u8>) -> Result<(), String> {
    let operator = any_operator(cluster);
    let stuck = |why| format!("STUCK: after the faults ended: {why}");
    eventually(|| at_rest(operator)).map_err(stuck)?;
    if let Some(count) = replicas {
        operator.group(&format!("replicas {count}")).map_err(stuck)?;
    }

    let (report, _) = eventually(|| at_rest(operator)).map_err(stuck)?;
    let last = report.groups.last().expect("the first group always exists").group;
    operator.group(&format!("move 0 {}", last.0)).map_err(stuck)?;

    let is_placed = || {
        let (_, overview) = at_rest(operator)?;
        check_voters(cluster, &overview, replicas)?;
        check_spread(cluster, &overview)?;
        cluster.ids().try_for_each(|id| check_folders(cluster, id, &overview))
    };
    eventually(is_placed).map_err(|why| format!("MISPLACED: {why}"))
}

fn at_rest(operator: Operator<'_>) -> Result<(Report, Overview), String> {
    let (report, overview) = state_at(operator)?;
    let rests = report.moving.is_none() && overview.is_at_rest && overview.waits.is_empty();
    require(rests, || format!("a change did not finish: {report:?} {overview:?}"))?;
    Ok((report, overview))
}

/// Checks that each group has the right number of voters, that those voters are healthy, and that they are on the nodes
/// that the cluster has chosen for the group (its desired placement).
fn check_voters(
    cluster: &Cluster,
    overview: &Overview,
    replicas: Option<u8>,
) -> Result<(), String> {
    let nodes = cluster.ids().len();
    let count = replicas.map_or(nodes, |replicas| nodes.min(replicas.into()));
    let health = any_operator(cluster).health();
    let groups = health["groups"].as_array().ok_or("`oarlock health` gets no answer")?;

    for (id, wanted) in &overview.nodes_of {
        let group = groups.iter().find(|group| group["id"] == id.0).unwrap_or(&Value::Null);
        let wanted: BTreeSet<u64> = wanted.iter().map(|node| node.0).collect();
        let is_whole = wanted.len() == count && healthy_voters(group).as_ref() == Some(&wanted);
        require(is_whole, || {
            format!("{id} needs {count} replicas, wants {wanted:?}, has {group}")
        })?;
    }
    let further = groups.iter().filter(|group| group["id"] != FIRST.0).count();
    require(further == overview.nodes_of.len(), || format!("{further} groups, but {overview:?}"))
}

/// Checks that each group spans as many zones as possible. Without zones, the nodes' replica counts
/// may differ by at most one.
fn check_spread(cluster: &Cluster, overview: &Overview) -> Result<(), String> {
    let zones: BTreeSet<_> = cluster.ids().filter_map(|id| cluster.zone_of(id)).collect();
    for (group, nodes) in &overview.nodes_of {
        let used: BTreeSet<_> =
            nodes.iter().filter_map(|it| cluster.zone_of(it.0 as usize)).collect();
        let is_spread = used.len() == zones.len().min(nodes.len());
        require(is_spread, || format!("{group} is in too few zones: {overview:?}"))?;
    }

    let replicas = || overview.nodes_of.values().flatten();
    let loads = cluster.ids().map(|id| replicas().filter(|node| node.0 == id as u64).count());
    let least = loads.clone().min().unwrap_or(0);
    let is_even = !zones.is_empty() || loads.max().unwrap_or(0) <= least + 1;
    require(is_even, || format!("the replicas are uneven: {overview:?}"))
}

/// Checks that node `id` has a directory for each of its replicas, and for no other group.
fn check_folders(cluster: &Cluster, id: usize, overview: &Overview) -> Result<(), String> {
    let found: Vec<_> = group_dirs(&cluster.dir_of(id)).into_keys().collect();
    let held = overview.nodes_of.iter().filter(|(_, on)| on.iter().any(|it| it.0 == id as u64));
    let wanted: Vec<_> = held.map(|(group, _)| *group).collect();
    require(found == wanted, || format!("node {id} has the folders {found:?}, not {wanted:?}"))
}

//! Nodes with `may_found = false` bootstrap a cluster only after `permit_bootstrap`, and only once.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use oarlock::{Node, PeerId, ReplicatedOptions, SiteOptions, permit_bootstrap};
use oarlock_processes::wait_for;

use crate::{Account, Change, LONG};

/// Several times as long as a majority needs to bootstrap a cluster while another member is down.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(5);

fn three_sites() -> (tempfile::TempDir, [SiteOptions; 3]) {
    let dir = tempfile::tempdir().unwrap();
    let ports = (1..).zip(oarlock_processes::free_ports(3));
    let members: BTreeMap<_, _> =
        ports.map(|(id, port)| (PeerId(id), format!("127.0.0.1:{port}"))).collect();
    let site =
        |id: u64| SiteOptions::new(PeerId(id), members.clone(), dir.path().join(id.to_string()));
    let sites = [1, 2, 3].map(site);
    (dir, sites)
}

fn start(site: &SiteOptions, may_found: bool) -> Node<Account> {
    let mut options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
    options.raft.may_found = may_found;
    Node::start(site, Account::default(), options).unwrap()
}

fn start_strict(site: &SiteOptions) -> Node<Account> {
    start(site, false)
}

fn start_permitted(site: &SiteOptions) -> Node<Account> {
    permit_bootstrap(&site.dir).unwrap();
    start_strict(site)
}

/// Bootstraps a cluster with a balance of 5, stops it, and deletes the directories of nodes 2 and 3.
fn bootstrap_and_lose_two_directories(sites: &[SiteOptions; 3]) {
    let nodes = sites.each_ref().map(start_permitted);
    assert_eq!(nodes[0].submit(&Change::Put(5)), Ok(Ok(5)));
    assert_eq!(nodes[0].read(|account| account.0), Ok(5));
    drop(nodes);
    for site in &sites[1..] {
        fs::remove_dir_all(&site.dir).unwrap();
    }
}

fn assert_no_bootstrap(nodes: &[Node<Account>]) {
    let result = nodes[0].submit_until(&Change::Put(1), Instant::now() + BOOTSTRAP_TIME);
    assert!(result.is_err(), "a cluster has replied {result:?}");
    assert!(nodes.iter().all(|node| node.status().last_index == 0));
}

#[virtual_time::test]
fn two_empty_strict_nodes_wait_while_the_node_with_the_data_is_down() {
    let (_dir, sites) = three_sites();
    bootstrap_and_lose_two_directories(&sites);

    let empty = [&sites[1], &sites[2]].map(start_strict);
    assert_no_bootstrap(&empty);
    let status = empty[0].status();
    let advice = status.trouble.unwrap().explain(status.id, &status.configuration);
    assert!(advice.contains("permit_bootstrap"), "{advice}");
}

#[virtual_time::test]
fn permitted_nodes_do_not_bootstrap_while_a_reachable_node_has_a_cluster() {
    let (_dir, sites) = three_sites();
    bootstrap_and_lose_two_directories(&sites);

    let _with_data = start_permitted(&sites[0]);
    let empty = [&sites[1], &sites[2]].map(start_permitted);
    assert_no_bootstrap(&empty);
}

#[virtual_time::test]
fn one_start_uses_up_the_permission_to_bootstrap() {
    let (_dir, sites) = three_sites();
    for site in &sites {
        drop(start_permitted(site));
    }
    assert_no_bootstrap(&sites.each_ref().map(start_strict));
}

#[virtual_time::test]
fn by_default_a_majority_of_empty_nodes_bootstraps_without_a_permission() {
    let (_dir, sites) = three_sites();
    let nodes = [&sites[1], &sites[2]].map(|site| start(site, true));
    wait_for("a leader", || nodes[0].replicated().leader().1);
    assert_eq!(nodes[0].submit(&Change::Put(1)), Ok(Ok(1)));
}

//! A node has run as a cluster of its own. Then its member list is edited to include two new nodes.
//! In whichever order the three start, they must not form two clusters (split brain) without
//! reporting it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oarlock::{HealthIssue, Node, PeerId, ReplicatedOptions, Site, SiteOptions};
use oarlock_processes::wait_for;

use crate::{Account, Change, LONG};

const OLD: PeerId = PeerId(1);
const NEW: [PeerId; 2] = [PeerId(2), PeerId(3)];

/// Twice the time that a majority of the listed nodes needs to bootstrap a cluster while another
/// listed node is down.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(2);

/// The edited list of three members, and the data directory from the time when the old node ran
/// alone.
struct Edited {
    members: BTreeMap<PeerId, String>,
    dir: tempfile::TempDir,
}

impl Edited {
    fn new() -> Self {
        let ports = (1..).zip(oarlock_processes::free_ports(3));
        let members = ports.map(|(id, port)| (PeerId(id), format!("127.0.0.1:{port}"))).collect();
        let edited = Self { members, dir: tempfile::tempdir().unwrap() };

        let mut alone = edited.site(OLD);
        alone.members.retain(|id, _| *id == OLD);
        assert_eq!(start(&alone).submit(&Change::Put(5)), Ok(Ok(5)));
        edited
    }

    fn site(&self, id: PeerId) -> SiteOptions {
        SiteOptions::new(id, self.members.clone(), self.dir.path().join(id.to_string()))
    }

    fn start(&self, id: PeerId) -> Node<Account> {
        start(&self.site(id))
    }
}

fn start(site: &SiteOptions) -> Node<Account> {
    let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
    Node::start(site, Account::default(), options).unwrap()
}

fn wait_for_trouble(node: &Node<Account>, expected: Option<HealthIssue>) {
    wait_for(&format!("{expected:?}"), || (node.status().trouble == expected).then_some(()));
}

fn assert_no_bootstrap(new: &[Node<Account>]) {
    let answer = new[0].submit_until(&Change::Put(1), Instant::now() + BOOTSTRAP_TIME);
    assert!(answer.is_err(), "a second cluster has answered {answer:?}");
    assert!(new.iter().all(|node| node.status().last_index == 0));
}

fn assert_refused(new: &[Node<Account>]) {
    for node in new {
        wait_for_trouble(node, Some(HealthIssue::Refused { by: vec![OLD] }));
    }
    assert_no_bootstrap(new);
}

#[virtual_time::test]
fn refused_nodes_bootstrap_no_cluster_even_after_a_restart_and_can_then_join() {
    let edited = Edited::new();
    let old = edited.start(OLD);
    let new = NEW.map(|id| edited.start(id));
    assert_refused(&new);
    wait_for_trouble(&old, Some(HealthIssue::OtherCluster { nodes: NEW.into() }));

    drop((old, new));
    let new = NEW.map(|id| edited.start(id));
    assert_no_bootstrap(&new);
    wait_for_trouble(&new[0], Some(HealthIssue::WaitsForFounders));

    drop(new);
    let old = edited.start(OLD);
    let mut site = edited.site(NEW[0]);
    std::fs::remove_dir_all(&site.dir).unwrap();
    site.joins = true;
    site.cluster_id = old.cluster_id();
    let joined = start(&site);
    let change = oarlock::Change::default().adding(site.id, &site.members[&site.id]);
    old.change_membership(&change, LONG).unwrap();
    assert_eq!(joined.read(|account| account.0), Ok(5));
    assert_eq!((old.status().trouble, joined.status().trouble), (None, None));
}

#[virtual_time::test]
fn new_nodes_with_a_secret_do_not_bootstrap_while_a_listed_node_lacks_the_secret() {
    let edited = Edited::new();
    let _old = edited.start(OLD);
    let secret = Some("7".repeat(64).parse().unwrap());
    assert_refused(
        &NEW.map(|id| start(&SiteOptions { secret: secret.clone(), ..edited.site(id) })),
    );
}

#[virtual_time::test]
fn a_cluster_with_a_secret_reports_a_listed_node_that_lacks_it_and_never_joined() {
    let edited = Edited::new();
    let secret = Some("7".repeat(64).parse().unwrap());
    let new = NEW.map(|id| start(&SiteOptions { secret: secret.clone(), ..edited.site(id) }));
    assert_eq!(new[0].submit(&Change::Put(1)), Ok(Ok(1)));

    let _old = edited.start(OLD);
    wait_for_trouble(&new[0], Some(HealthIssue::OtherCluster { nodes: vec![OLD] }));
}

#[virtual_time::test]
fn new_nodes_wait_for_a_node_that_still_reads_its_directory() {
    let edited = Edited::new();
    let (cluster, persister, listener) = Site::prepare(&edited.site(OLD)).unwrap().split();
    let new = NEW.map(|id| edited.start(id));
    assert_no_bootstrap(&new);

    let options = ReplicatedOptions::default();
    let old = Node::start_on(OLD, cluster, Box::new(persister), Account::default(), options);
    let old = old.unwrap();
    let _server = listener.serve(old.service()).unwrap();
    assert_refused(&new);
}

#[virtual_time::test]
fn a_cluster_that_began_while_the_old_node_was_down_is_reported_on_both_sides() {
    let edited = Edited::new();
    let new = NEW.map(|id| edited.start(id));
    assert_eq!(new[0].submit(&Change::Put(1)), Ok(Ok(1)), "a majority may start alone");

    let old = edited.start(OLD);
    wait_for_trouble(&old, Some(HealthIssue::OtherCluster { nodes: NEW.into() }));
    for node in &new {
        wait_for_trouble(node, Some(HealthIssue::OtherCluster { nodes: vec![OLD] }));
    }

    drop(new);
    wait_for_trouble(&old, None);
    assert_eq!(old.read(|account| account.0), Ok(5));
}

//! The calls on a node besides commands and reads: membership changes, leadership, snapshots and
//! status.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use oarlock::storage::DiskPersister;
use oarlock::{
    Change, ChangeError, Leadership, Node, PeerId, Raft, Replicated, ReplicatedOptions, RoleName,
    Site, SiteOptions, SubmitError, TakeSnapshotError,
};

use super::{Account, Change as Command, Cluster, LONG};

#[virtual_time::test]
fn any_node_can_request_a_membership_change() {
    let mut cluster = Cluster::<Account>::start();
    let (leader, others) = cluster.settled();
    let known = DiskPersister::read_identity(&cluster.dir.path().join("1")).unwrap();
    let address = oarlock_processes::free_addr().to_string();
    let fourth = PeerId(4);
    let mut site = SiteOptions::new(
        fourth,
        BTreeMap::from([(fourth, address.clone())]),
        cluster.dir.path().join("4"),
    );
    (site.joins, site.cluster_id) = (true, known.map(|identity| identity.cluster_id));
    let options = ReplicatedOptions { timeout: LONG, ..ReplicatedOptions::default() };
    cluster.nodes.insert(fourth, Node::start(&site, Account::default(), options).unwrap());

    // A follower requests the change, and later its own removal and the leader's.
    let asked = &cluster.nodes[&others[0]];
    let adds = Change::default().adding(fourth, address);
    assert!(asked.change_membership(&adds, LONG).unwrap().is_voter(fourth));
    let none = asked.change_membership(&Change::default().adding(PeerId(5), ""), Duration::ZERO);
    assert_matches!(none, Err(ChangeError::TimedOut { .. } | ChangeError::NotLeader { .. }));
    let removes = Change::default().removing(leader);
    let configuration = asked.change_membership(&removes, LONG).unwrap();
    assert!(configuration.is_retired(leader) && configuration.voters().len() == 3);
    let removes = Change::default().removing(others[0]);
    assert!(asked.change_membership(&removes, LONG).unwrap().is_retired(others[0]));
    let back =
        cluster.nodes[&fourth].change_membership(&Change::default().adding(leader, ""), LONG);
    assert_eq!(back, Err(ChangeError::Retired { id: leader }));
    assert_eq!(cluster.nodes[&fourth].submit(&Command::Put(1)), Ok(Ok(1)));
}

#[virtual_time::test]
fn a_node_is_notified_when_it_gains_and_loses_leadership() {
    let cluster = Cluster::<Account>::start();
    let (leader, others) = cluster.settled();
    let (old, new) = (&cluster.nodes[&leader], &cluster.nodes[&others[1]]);
    let (mut old_leadership, mut new_leadership) =
        (old.replicated().leadership(), new.replicated().leadership());
    let (term, _) = old.replicated().leader();
    assert_eq!(old_leadership.next(), Some(Some(term)));
    assert_eq!(old.replicated().transfer_leadership_to(others[1], LONG), Ok(others[1]));
    assert_eq!(old_leadership.next(), Some(None));
    let later = new_leadership.next().flatten().expect("it leads");
    assert!(later > term);
    assert_eq!(
        new.replicated().transfer_leadership_to(others[1], LONG),
        Ok(others[1]),
        "it leads already"
    );
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| new_leadership.collect::<Vec<_>>());
        new.stop();
        assert_eq!(waits.join().unwrap(), [None], "it leads no longer, and that is all");
    });
}

#[virtual_time::test]
fn a_snapshot_is_taken_when_it_is_asked_for() {
    let mut cluster = Cluster::<Account>::start();
    for round in 0..2 {
        for id in [1, 2, 3].map(PeerId) {
            let node = &cluster.nodes[&id];
            let held = node.submit(&Command::Put(1)).unwrap().unwrap();
            assert_eq!(node.read(|account| account.0), Ok(held));
            let index = node.replicated().take_snapshot(LONG).unwrap();
            assert!(index > held && node.status().first_index == index + 1);
            let again = node.replicated().take_snapshot(LONG).unwrap();
            // A second snapshot normally has the same index. In the first round, the new cluster
            // may still append entries of its own between the two snapshots.
            assert!(again == index || round == 0 && again > index, "there is nothing new: {again}");
            drop(cluster.nodes.remove(&id));
            cluster.start_one(id);
            assert_eq!(cluster.nodes[&id].read(|account| account.0), Ok(held));
        }
    }
    let node = &cluster.nodes[&PeerId(1)];
    node.stop();
    assert_matches!(node.replicated().take_snapshot(LONG), Err(TakeSnapshotError::Stopped(_)));
}

#[virtual_time::test]
fn public_handles_implement_debug() {
    fn is_shown<T: Debug>() {}
    let _: [fn(); 5] = [
        is_shown::<Node<Account>>,
        is_shown::<Replicated<Account>>,
        is_shown::<Raft>,
        is_shown::<Site>,
        is_shown::<Leadership>,
    ];
    let cluster = Cluster::<Account>::start();
    let deadline = Instant::now() + LONG;
    loop {
        let shown = format!("{:?}", cluster.nodes);
        if shown.contains("id: PeerId(3)") && shown.contains("127.0.0.1:") {
            break;
        }
        assert!(Instant::now() < deadline, "{shown}");
    }
}

#[virtual_time::test]
fn extreme_options_do_no_harm() {
    let dir = tempfile::tempdir().unwrap();
    let members = BTreeMap::from([(PeerId(1), "127.0.0.1:0".to_owned())]);
    let mut options = ReplicatedOptions { timeout: Duration::MAX, ..Default::default() };
    options.snapshot_log_bytes = Some(0);
    options.raft.append_bytes_max = usize::MAX;
    options.raft.append_entries_max = usize::MAX;
    options.raft.snapshot_chunk_bytes = usize::MAX;
    for _ in 0..2 {
        let site = SiteOptions::new(PeerId(1), members.clone(), dir.path());
        let node = Node::start(&site, Account::default(), options.clone()).unwrap();
        assert_eq!(node.submit(&Command::Put(0)), Ok(Ok(0)));
        assert_eq!(node.read(|account| account.0), Ok(0));
        let change = Change::default().removing(PeerId(1));
        assert_eq!(node.change_membership(&change, Duration::MAX), Err(ChangeError::NoVoters));
        let late = node.submit_until(&Command::Put(0), Instant::now());
        assert!(late.is_ok() || matches!(late, Err(SubmitError::Unknown { .. })), "{late:?}");
    }
}

#[virtual_time::test]
fn an_established_leader_has_applied_the_commands_of_its_predecessors() {
    let dir = tempfile::tempdir().unwrap();
    let site = SiteOptions::new(PeerId(1), [(PeerId(1), "127.0.0.1:0".into())].into(), dir.path());
    let deadline = || Instant::now() + LONG;
    for balance in 0..5 {
        let node = Node::start(&site, Account::default(), ReplicatedOptions::default()).unwrap();
        let term = node.replicated().leadership().flatten().next().unwrap();
        assert_eq!(node.replicated().wait_until_established(term, deadline()), Ok(()));
        assert_eq!(node.read_stale(|account| account.0), Ok(balance));

        let earlier = node.replicated().wait_until_established(term - 1, deadline());
        let expected =
            oarlock::EstablishError::NotLeaderInTerm { term: term - 1, current_term: term };
        assert_eq!(earlier, Err(expected));
        node.submit(&Command::Put(1)).unwrap().unwrap();
    }
}

#[virtual_time::test]
fn the_leader_reports_a_stopped_follower_as_silent_and_a_stopped_leader_does_not_lead() {
    let cluster = Cluster::<Account>::start();
    let (leader, followers) = cluster.settled();
    let node = &cluster.nodes[&leader];
    cluster.nodes[&followers[0]].stop();
    std::thread::sleep(Duration::from_secs(3));
    let is_silent = |peer: &oarlock::PeerStatus| peer.last_contact > Duration::from_secs(2);
    let silent: Vec<_> =
        node.status().peers.into_iter().filter(is_silent).map(|it| it.id).collect();
    assert_eq!(silent, [followers[0]]);

    node.stop();
    let status = node.status();
    assert_eq!((status.role, status.leader, status.peers.len()), (RoleName::Follower, None, 0));
}

#[virtual_time::test]
fn the_leader_example_transfers_the_leadership_and_finds_the_stopped_node() {
    super::leader_example::main().unwrap();
}

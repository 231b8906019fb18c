//! Reads at the leader, and at a follower that was given a read index.

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crossbeam_channel::unbounded;
use oarlock_storage::MemoryPersister;

use crate::tests::{Add, Cluster, Counter};
use crate::{EntryId, Options, PeerId, Peers, ReadError, Replicated, ReplicatedOptions};

const LONG: Duration = Duration::from_secs(10);

#[virtual_time::test]
fn a_panic_in_a_read_goes_to_its_caller() {
    let disk = Box::new(MemoryPersister::new());
    let options = ReplicatedOptions::default();
    let peer = Replicated::open(PeerId(0), Peers::new(), disk, Counter(7), options).unwrap();
    peer.wait_for_leader((0, None), super::deadline_in(LONG));
    let read = || peer.read(|state| assert_eq!(state.0, 8, "a read"));
    assert!(catch_unwind(AssertUnwindSafe(read)).is_err());
    assert_eq!(peer.read(|state| state.0), Ok(7));
    peer.kill();
}

/// Three peers and their leader's id. The election timeouts are long, so that the leader stays
/// even on a busy machine.
fn steady_cluster() -> (Cluster, PeerId) {
    let options = |_| Options {
        election_timeout: Duration::from_secs(1)..=Duration::from_millis(1500),
        ..Options::default()
    };
    let cluster = Cluster::with_options(3, None, options);
    let leader = cluster.leader();
    (cluster, leader)
}

#[virtual_time::test]
fn a_follower_read_sees_earlier_acknowledged_writes() {
    let (cluster, leader) = steady_cluster();
    let (_, follower) = cluster.peers.iter().find(|(id, _)| **id != leader).unwrap();
    let read = || {
        let (tell, notified) = unbounded();
        cluster.peers[&leader].ask_read_index(move |index| tell.send(index).unwrap());
        let read_index = notified.recv_timeout(LONG).unwrap().expect("it leads");
        follower.read_from_until(read_index, |state| state.0, super::deadline_in(LONG)).unwrap()
    };
    for n in 1..=200 {
        assert_eq!(cluster.peers[&leader].submit(&Add(1)), Ok(n));
        assert_eq!(read(), n);
    }

    let panics = || {
        let now = EntryId::default();
        follower.read_from_until(now, |_| panic!("a read"), super::deadline_in(LONG))
    };
    assert!(catch_unwind(AssertUnwindSafe(|| drop::<Result<(), _>>(panics()))).is_err());
    assert_eq!(read(), 200, "a panic in a read is its caller's affair");
    let far = EntryId::new(1000, 1);
    let soon = super::deadline_in(Duration::from_millis(50));
    assert_eq!(follower.read_from_until(far, |state| state.0, soon), Err(ReadError::TimedOut));
    let (tell, notified) = unbounded();
    follower.ask_read_index(move |index| tell.send(index).unwrap());
    let refused = notified.recv_timeout(LONG).unwrap();
    assert_eq!(refused, Err(ReadError::NotLeader { leader: Some(leader) }));
}

#[virtual_time::test]
fn a_short_read_runs_on_the_calling_thread_and_is_never_served_by_a_partitioned_leader() {
    let (cluster, leader) = steady_cluster();
    let caller = std::thread::current().id();
    let read = || {
        let (tell, told) = unbounded();
        let look = move |state: &Counter| (state.0, std::thread::current().id() == caller);
        cluster.peers[&leader].read_shortly_with(
            |it| Some(look(it)),
            look,
            move |it| tell.send(it).unwrap(),
        );
        told.recv_timeout(LONG).unwrap()
    };
    for n in 1..=100 {
        assert_eq!(cluster.peers[&leader].submit(&Add(1)), Ok(n));
        assert_eq!(read().unwrap().0, n);
    }
    cluster.settle();
    assert!((0..10_000).any(|_| read() == Ok((100, true))), "the applier served every read");

    for follower in cluster.peers.keys().filter(|id| **id != leader) {
        cluster.deafen(*follower);
    }
    assert_matches!(read(), Err(ReadError::NotLeader { .. }));
}

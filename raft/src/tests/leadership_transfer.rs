//! Leadership transfers between whole peers with their threads.

use std::assert_matches;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::tests::{Add, Cluster};
use crate::{LeadershipTransferError, Options, PeerId};

/// Far longer than any of these tests takes: only the first peer campaigns by itself.
const NEVER: Duration = Duration::from_secs(600);

/// Three peers with S1 as their leader. The election timeouts of the other two never expire.
fn led_by_the_first() -> Cluster {
    let cluster = Cluster::with_options(3, None, |id| {
        let options = Options::default();
        let election_timeout =
            if id == PeerId(1) { options.election_timeout.clone() } else { NEVER..=NEVER * 2 };
        Options { election_timeout, ..options }
    });
    assert_eq!(cluster.leader(), PeerId(1));
    cluster
}

#[virtual_time::test]
fn the_successor_leads_without_an_election_timeout() {
    let cluster = led_by_the_first();
    for n in 1..=20 {
        assert_eq!(cluster.peers[&PeerId(1)].submit(&Add(1)), Ok(n));
    }
    let leader = cluster.peers[&PeerId(1)]
        .transfer_leadership(Duration::from_secs(20))
        .expect("both others are well");
    assert_ne!(leader, PeerId(1));
    assert_eq!(cluster.peers[&leader].submit(&Add(1)), Ok(21), "nothing is lost, nothing doubled");
}

#[virtual_time::test]
fn the_successor_is_the_voter_with_the_whole_log() {
    let cluster = led_by_the_first();
    let _deaf = cluster.deafen(PeerId(2));
    for n in 1..=5 {
        assert_eq!(cluster.peers[&PeerId(1)].submit(&Add(1)), Ok(n));
    }
    let leader = cluster.peers[&PeerId(1)].transfer_leadership(Duration::from_secs(20));
    assert_eq!(leader, Ok(PeerId(3)), "S2 is behind");
}

#[virtual_time::test]
fn a_leader_goes_on_leading_if_the_transfer_times_out() {
    let cluster = led_by_the_first();
    let first = &cluster.peers[&PeerId(1)];
    assert_eq!(first.submit(&Add(1)), Ok(1));
    // The successor replied a moment ago, but now receives nothing. Every `TimeoutNow` is lost
    // until the transfer times out.
    let services = [2, 3].map(|id| cluster.deafen(PeerId(id)));
    let outcome = first.transfer_leadership(Duration::from_millis(20));
    assert_matches!(outcome, Err(LeadershipTransferError::TimedOut { .. }));
    for (id, service) in [2, 3].into_iter().zip(services) {
        cluster.listen(PeerId(id), service);
    }
    assert_eq!(first.submit(&Add(1)), Ok(2));
}

#[virtual_time::test]
fn a_transfer_goes_on_if_the_successor_loses_its_election() {
    let cluster = led_by_the_first();
    let first = &cluster.peers[&PeerId(1)];
    assert_eq!(first.submit(&Add(1)), Ok(1));
    let (term, _) = first.raft().get_state();
    let wait_limit = Duration::from_secs(20);

    // S2 replies to the leader, but its own requests for votes are lost.
    cluster.cuts[&PeerId(2)].store(true, Ordering::SeqCst);
    std::thread::scope(|scope| {
        let transfer = scope.spawn(|| first.transfer_leadership_to(PeerId(2), wait_limit));
        let deadline = Instant::now() + wait_limit;
        while first.raft().get_state().0 < term + 2 {
            assert!(Instant::now() < deadline, "S1 has not campaigned again");
            std::thread::sleep(Duration::from_millis(1));
        }
        cluster.cuts[&PeerId(2)].store(false, Ordering::SeqCst);
        assert_eq!(transfer.join().unwrap(), Ok(PeerId(2)));
    });
}

#[virtual_time::test]
fn a_transfer_ends_early_if_the_successor_loses_every_election() {
    let cluster = led_by_the_first();
    let first = &cluster.peers[&PeerId(1)];
    assert_eq!(first.submit(&Add(1)), Ok(1));
    cluster.cuts[&PeerId(2)].store(true, Ordering::SeqCst);

    let wait_limit = Duration::from_secs(30);
    let began = Instant::now();
    let outcome = first.transfer_leadership_to(PeerId(2), wait_limit);
    assert_eq!(outcome, Err(LeadershipTransferError::TimedOut { successor: PeerId(2) }));
    assert!(began.elapsed() < wait_limit);
    assert_eq!(cluster.add(1), 2);
}

#[virtual_time::test]
fn a_follower_cannot_transfer_leadership() {
    let cluster = led_by_the_first();
    assert_eq!(cluster.peers[&PeerId(1)].submit(&Add(1)), Ok(1));
    let outcome = cluster.peers[&PeerId(2)].transfer_leadership(Duration::from_secs(1));
    assert_matches!(outcome, Err(LeadershipTransferError::NotLeader { .. }));
}

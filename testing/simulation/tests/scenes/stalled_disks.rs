//! Disks that stall: they lose nothing, but complete no write for a while. There is no other fault.
//!
//! Writes are submitted all the time, and the seed decides at which moment the stall begins.

use std::time::Duration;

use oarlock_raft::{PeerId, Term};
use oarlock_simulation::Scene;

use crate::common::{
    ELECTION_TIMEOUT, RECOVERS_WITHIN, distant_cluster, for_each_seed, local_cluster,
    reconnect_and_demand_progress,
};

const SEEDS: u64 = 20;
/// The background load submits a write within this time. So at most this long after its disk stalls, the leader has a
/// log write that cannot complete.
const NEXT_WRITE_WITHIN: Duration = Duration::from_millis(70);

/// A cluster that has had time to elect a leader.
fn running_cluster(seed: u64, size: u64) -> Scene {
    let mut scene = local_cluster(seed, size);
    let warm_up = scene.random_duration(Duration::from_millis(1_500)..Duration::from_millis(2_500));
    scene.run_for(warm_up);
    scene
}

fn three_or_five(seed: u64) -> u64 {
    if seed.is_multiple_of(2) { 3 } else { 5 }
}

#[track_caller]
fn leader_and_term(scene: &Scene) -> (PeerId, Term) {
    let leader = scene.leader().expect("the cluster has a leader");
    (leader, scene.peer(leader).current_term())
}

fn a_follower_of(scene: &Scene, leader: PeerId) -> PeerId {
    scene.ids().find(|&id| id != leader).unwrap()
}

#[test]
fn a_leader_whose_disk_stalls_for_two_election_timeouts_is_replaced() {
    for_each_seed(SEEDS, |seed| {
        let mut scene = running_cluster(seed, three_or_five(seed));
        let (old_leader, _) = leader_and_term(&scene);
        let stalled_at = scene.now();
        scene.stall_disk(old_leader, ELECTION_TIMEOUT * 4 + RECOVERS_WITHIN);

        scene.run_until(stalled_at + NEXT_WRITE_WITHIN + ELECTION_TIMEOUT * 2);
        assert!(!scene.peer(old_leader).is_leader(), "S{old_leader} has not stepped down");

        scene.run_until(stalled_at + ELECTION_TIMEOUT * 2 + RECOVERS_WITHIN);
        let (new_leader, _) = leader_and_term(&scene);
        assert_ne!(new_leader, old_leader);

        let committed_before = scene.commit_index();
        scene.run_for(ELECTION_TIMEOUT);
        assert!(scene.commit_index() > committed_before, "S{new_leader} commits nothing");
        reconnect_and_demand_progress(&mut scene);
    });
}

#[test]
fn a_leader_whose_disk_stalls_for_less_than_one_election_timeout_stays() {
    for_each_seed(SEEDS, |seed| {
        let mut scene = running_cluster(seed, three_or_five(seed));
        let (leader, term) = leader_and_term(&scene);
        for _ in 0..3 {
            let stall =
                scene.random_duration(Duration::from_millis(50)..Duration::from_millis(495));
            scene.stall_disk(leader, stall);
            scene.run_for(ELECTION_TIMEOUT * 3);
            assert_eq!(leader_and_term(&scene), (leader, term), "after a stall of {stall:?}");
        }
    });
}

#[test]
fn a_stalled_leader_stays_if_no_other_leader_could_commit() {
    for_each_seed(SEEDS, |seed| {
        let mut scene = running_cluster(seed, 3);
        let (leader, term) = leader_and_term(&scene);
        // Only one disk of three works.
        for id in [leader, a_follower_of(&scene, leader)] {
            scene.stall_disk(id, ELECTION_TIMEOUT * 4);
        }

        scene.run_for(ELECTION_TIMEOUT * 8);
        assert_eq!(leader_and_term(&scene), (leader, term));
        reconnect_and_demand_progress(&mut scene);
    });
}

#[test]
fn a_follower_whose_disk_stalls_is_sent_each_entry_once() {
    for_each_seed(SEEDS, |seed| {
        // The stall is shorter than this cluster's call timeout.
        let mut scene = distant_cluster(seed, 3);
        scene.run_for(Duration::from_secs(3));
        let (leader, _) = leader_and_term(&scene);
        let follower = a_follower_of(&scene, leader);
        let committed_before = scene.commit_index();
        let sent_before = scene.entries_sent_to(follower);

        scene.stall_disk(follower, ELECTION_TIMEOUT * 4);
        scene.run_for(ELECTION_TIMEOUT * 5);

        let committed = scene.commit_index() - committed_before;
        let sent = scene.entries_sent_to(follower) - sent_before;
        assert!(committed > 20, "only {committed} entries were committed");
        assert!(sent <= committed + 10, "{sent} entries were sent for {committed} committed ones");
    });
}

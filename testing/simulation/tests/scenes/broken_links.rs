//! All 64 ways to break the six directed links between three nodes, both in a cluster that has a
//! leader and in one that is just starting. There is no other fault.
//!
//! If two nodes can still talk to each other, they are a majority. Then a write must be committed
//! within five election timeouts, with at most two elections, whatever the third node hears or
//! sends. If no two can, nothing is committed and no leader remains. In either case the cluster
//! continues once the links are repaired.

use std::time::Duration;

use oarlock_raft::PeerId;
use oarlock_simulation::Counter;

use crate::common::{
    ELECTION_TIMEOUT, RECOVERS_WITHIN, for_each_seed, local_cluster, reconnect_and_demand_progress,
    with_context,
};

const SEEDS: u64 = 2;
const LINKS: [(u64, u64); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
/// A pattern has one bit for each link.
const PATTERNS: u64 = 1 << LINKS.len();
/// After this time, the messages and writes from before the cut have completed.
const IN_FLIGHT_FOR: Duration = Duration::from_millis(50);
const ELECTIONS_MAX: u64 = 2;

/// The links that `pattern` cuts.
fn cut_links(pattern: u64) -> Vec<(u64, u64)> {
    (0..LINKS.len()).filter(|bit| pattern & (1 << bit) != 0).map(|bit| LINKS[bit]).collect()
}

/// Whether two nodes can talk to each other in both directions.
fn has_majority(cut: &[(u64, u64)]) -> bool {
    LINKS.iter().any(|&(from, to)| !cut.contains(&(from, to)) && !cut.contains(&(to, from)))
}

/// Runs a cluster for `warm_up`, cuts the links `cut`, and later repairs them.
fn play(cut: &[(u64, u64)], seed: u64, warm_up: Duration) {
    let mut scene = local_cluster(seed, 3);
    if !warm_up.is_zero() {
        scene.run_for(warm_up);
        assert!(scene.commit_index() > 0, "the cluster does not work even before the cut");
    }

    for &(from, to) in cut {
        scene.cut(PeerId(from), PeerId(to));
    }
    let cut_at = scene.now();
    let elections_before = scene.count(Counter::Elections);
    scene.run_for(IN_FLIGHT_FOR);
    let committed_before = scene.commit_index();

    scene.run_until(cut_at + RECOVERS_WITHIN);
    let has_committed_in_time = scene.commit_index() > committed_before;
    // Run on, to check that the elected leader stays in office.
    scene.run_for(ELECTION_TIMEOUT * 3);

    if has_majority(cut) {
        assert!(has_committed_in_time, "nothing is committed: {}", scene.describe());
        let elections = scene.count(Counter::Elections) - elections_before;
        assert!(elections <= ELECTIONS_MAX, "{elections} leaders were elected");
    } else {
        assert_eq!(scene.commit_index(), committed_before, "a minority has committed");
        assert_eq!(scene.leader(), None, "a leader without followers has not stepped down");
    }
    reconnect_and_demand_progress(&mut scene);
}

fn play_all_patterns(warm_up: Duration) {
    for_each_seed(SEEDS, |seed| {
        for pattern in 0..PATTERNS {
            let cut = cut_links(pattern);
            let context = format!("the links {cut:?} cut");
            with_context(&context, || play(&cut, seed * PATTERNS + pattern, warm_up));
        }
    });
}

#[test]
fn a_running_cluster_survives_every_pattern_of_broken_links() {
    play_all_patterns(ELECTION_TIMEOUT * 3);
}

#[test]
fn a_cluster_starts_in_every_pattern_of_broken_links() {
    play_all_patterns(Duration::ZERO);
}

#[test]
fn a_majority_is_left_in_37_of_the_64_patterns() {
    assert_eq!((0..PATTERNS).filter(|&pattern| has_majority(&cut_links(pattern))).count(), 37);
}

//! A few seeds of each simulation, for the first tier of tests. `seeds.rs` runs enough of them to reach the rare events.

use oarlock_simulation::{Counter, RunOptions, Subject, run_seeds};

fn assert_seeds_pass(subject: Subject, count: u64) {
    let campaign = run_seeds(1..count + 1, RunOptions::new(subject), 1, |_, _| true);
    assert_eq!(campaign.failures, []);
    assert_eq!(campaign.counters.get(Counter::Seeds), count);
}

#[test]
fn the_first_seeds_of_a_cluster_pass() {
    assert_seeds_pass(Subject::Cluster, 10);
}

#[test]
fn the_first_seeds_of_an_upgrade_pass() {
    assert_seeds_pass(Subject::Upgrade, 3);
}

#[test]
fn the_first_seeds_of_placement_pass() {
    assert_seeds_pass(Subject::Placement, 3);
}

#[test]
fn the_first_seed_of_whole_nodes_passes() {
    assert_seeds_pass(Subject::Nodes, 1);
}

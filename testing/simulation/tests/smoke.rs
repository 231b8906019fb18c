//! A few seeds of each simulation, for the first tier of tests. `seeds.rs` runs enough of them to reach the rare events.

use oarlock_simulation::{Counter, RunOptions, Subject, run_seeds};

fn assert_seeds_pass(options: RunOptions, count: u64) {
    let campaign = run_seeds(1..count + 1, options, 1, |_, _| true);
    assert_eq!(campaign.failures, []);
    assert_eq!(campaign.counters.get(Counter::Seeds), count);
}

#[test]
fn the_first_seeds_of_a_cluster_pass() {
    assert_seeds_pass(RunOptions::new(Subject::Cluster), 10);
}

#[test]
fn the_first_seeds_of_an_upgrade_pass() {
    assert_seeds_pass(RunOptions::new(Subject::Upgrade), 3);
}

#[test]
fn the_first_seeds_of_placement_pass() {
    assert_seeds_pass(RunOptions::new(Subject::Placement), 3);
}

#[test]
fn the_first_seed_of_whole_nodes_passes() {
    let features = Some("jobs,messages,kill,gateways".parse().unwrap());
    assert_seeds_pass(RunOptions { features, ..RunOptions::new(Subject::Nodes) }, 1);
}

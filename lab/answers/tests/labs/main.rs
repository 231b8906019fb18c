//! Runs the suites on the answers, as in a student's crate, and checks that they find each known
//! mistake.

mod catalogue;
mod planted;

use std::env;

use oarlock_lab::run::Test;
use oarlock_lab::simulated::rafts;
use oarlock_lab::suites::raft_2d::snapshot_install_un_crash_2d;
use oarlock_lab_answers::kv::{Clerk, Server};
use oarlock_lab_answers::raft::Raft;

oarlock_lab::raft_tests!(Raft);
oarlock_lab::kv_tests!(Server, Clerk);

/// `OARLOCK_MISTAKE_SEEDS=100` tries that many seeds, and prints how many found each mistake.
#[test]
fn each_known_mistake_is_found_and_explained() {
    let seeds = env::var("OARLOCK_MISTAKE_SEEDS").map_or(1, |count| count.parse().unwrap());
    let mut missed = Vec::new();
    for mistake in catalogue::MISTAKES {
        planted::make(mistake.name);
        let records: Vec<_> = (1..=seeds).map(|seed| (mistake.test)(seed).failure).collect();
        let messages = || records.iter().flatten().map(|failure| &failure.message);
        let explained = messages().filter(|message| message.contains(mistake.says)).count();
        let first = messages().next().map_or("", String::as_str);
        println!(
            "{}: {} of {seeds} found, {explained} as expected: {first}",
            mistake.name,
            messages().count()
        );
        if explained == 0 {
            missed.push(mistake.name);
        }
    }
    assert!(missed.is_empty(), "the seeds from 1 to {seeds} miss {missed:?}");
}

#[test]
fn a_seed_is_the_same_run_event_for_event() {
    let test = Test { name: "", measures_time: false, body: snapshot_install_un_crash_2d };
    let [first, second, other] = [1, 1, 2].map(|seed| test.record(rafts::<Raft>, seed));
    assert_eq!(first.failure, None);
    assert!(first == second, "seed 1 went two ways");
    assert!(first.events != other.events, "seeds 1 and 2 went the same way");
}

//! Nodes that are 25 ms apart, with the default options and no faults.
//!
//! Writes arrive one by one, much faster than replies do. Each must be committed little more than
//! one round trip after it arrived, so none may wait for the reply to another. And the default
//! timeouts, which were chosen for a local network, must not cause an election.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_simulation::Counter;

use crate::common::{ONE_WAY, distant_cluster, with_context};

const WRITES: usize = 5_000;
/// Writes at this interval are batched.
const BATCHED: Duration = Duration::from_micros(100);
/// An interval between writes that is just long enough for the leader to send each write in a separate message, instead
/// of batching it with the next.
const SINGLE: Duration = Duration::from_micros(400);
/// One round trip, and 15 % more for batching and disks.
const COMMITTED_WITHIN: Duration = ONE_WAY.saturating_mul(2 * 115).checked_div(100).unwrap();

fn play(seed: u64, size: u64, interval: Duration) {
    let mut scene = distant_cluster(seed, size);
    scene.run_for(Duration::from_secs(3));
    assert_eq!(scene.count(Counter::Elections), 1, "the first leader did not stay");
    let leader = scene.leader().unwrap();

    let mut submitted_at = BTreeMap::new();
    let mut latencies = Vec::new();
    for _ in 0..WRITES {
        let index = scene.write(leader).expect("the leader accepts the write");
        submitted_at.insert(index, scene.now());
        scene.run_for(interval);

        let uncommitted = submitted_at.split_off(&(scene.peer(leader).commit_index() + 1));
        let committed = std::mem::replace(&mut submitted_at, uncommitted);
        latencies.extend(committed.into_values().map(|submitted| scene.now() - submitted));
    }

    assert_eq!(scene.count(Counter::Elections), 1, "the load has caused an election");
    assert!(latencies.len() > WRITES / 2, "only {} writes were committed", latencies.len());
    latencies.sort_unstable();
    let median = latencies[latencies.len() / 2];
    let longest = latencies[latencies.len() - 1];
    assert!(longest <= COMMITTED_WITHIN, "median {median:?}, longest {longest:?}");
}

#[test]
fn at_high_latency_no_write_waits_for_the_reply_to_another() {
    for (seed, size, interval) in [(1, 3, SINGLE), (2, 5, BATCHED), (3, 5, SINGLE), (4, 3, BATCHED)]
    {
        with_context(&format!("seed {seed}"), || play(seed, size, interval));
    }
}

//! Ticks on whole nodes and the simulated network.

use super::*;
use crate::server::tests::{Cluster, steady};

#[test]
fn leader_ticks_until_the_last_key_has_expired() {
    let cluster = Cluster::new(3, steady());
    let mut clerk = cluster.clerk("clerk");
    let deadline = Instant::now() + Duration::from_secs(30);

    let hour = Duration::from_secs(3600);
    clerk.put_expiring_until(b"k", b"v", hour, deadline).unwrap();
    let left = clerk.time_to_live_until(b"k", deadline).unwrap().unwrap();
    assert!((hour / 2..=hour).contains(&left), "{left:?}");

    let short = Duration::from_millis(50);
    let began = Instant::now();
    assert!(clerk.expire_until(b"k", short, deadline).unwrap());
    // Reads append no entries, so only a tick can make the key expire.
    while clerk.get_until(b"k", deadline).unwrap().is_some() {}
    assert!(began.elapsed() >= short);

    let leader = &cluster.servers[cluster.leader()];
    assert_eq!(leader.client().key_counts().expired, 1);

    // The leader does not change, so this waits for longer than the interval between two ticks.
    let last = leader.status().last_index;
    let replicated = leader.replicated();
    replicated.wait_for_leader(replicated.leader(), Instant::now() + Duration::from_millis(700));
    assert_eq!(leader.status().last_index, last, "an idle cluster appends nothing");
}

//! The clusters, limits and steps that several scenes share.

use std::panic::{self, AssertUnwindSafe};
use std::time::Duration;

use oarlock_raft::Options;
use oarlock_simulation::{Scene, SceneConfig};

/// The longest election timeout of the default options.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
/// A cluster with a working majority elects a leader and commits within this time.
pub(crate) const RECOVERS_WITHIN: Duration = ELECTION_TIMEOUT.saturating_mul(5);
/// How long a message travels in a [`distant_cluster`].
pub(crate) const ONE_WAY: Duration = Duration::from_millis(25);

/// A cluster on a local network. The seed also chooses the call timeout, and whether a new leader
/// appends an entry of its own.
pub(crate) fn local_cluster(seed: u64, size: u64) -> Scene {
    let mut config = SceneConfig::local(size);
    config.raft.no_op_on_election = !seed.is_multiple_of(3);
    if (seed / 7).is_multiple_of(3) {
        config.call_timeout = Duration::from_millis(400);
    }
    Scene::new(seed, config)
}

/// A cluster with the default options and fast disks, whose nodes are far from each other.
/// Messages stay in order, and many can be in flight.
pub(crate) fn distant_cluster(seed: u64, size: u64) -> Scene {
    let config = SceneConfig {
        raft: Options::default(),
        message_delay: ONE_WAY..ONE_WAY,
        write_max: Duration::from_micros(400),
        snapshot_log_bytes: 64 << 10,
        ..SceneConfig::local(size)
    };
    Scene::new(seed, config)
}

/// Runs `scene` with `default_count` seeds, or as many as `OARLOCK_SIM_SEEDS` specifies.
pub(crate) fn for_each_seed(default_count: u64, mut scene: impl FnMut(u64)) {
    let count = std::env::var("OARLOCK_SIM_SEEDS")
        .map_or(default_count, |count| count.parse().expect("OARLOCK_SIM_SEEDS is a number"));
    for seed in 1..=count {
        with_context(&format!("seed {seed}"), || scene(seed));
    }
}

/// Runs `work`, and prints `context` if it panics.
pub(crate) fn with_context(context: &str, work: impl FnOnce()) {
    if let Err(panic) = panic::catch_unwind(AssertUnwindSafe(work)) {
        eprintln!("failed with {context}");
        panic::resume_unwind(panic);
    }
}

/// Repairs all links. Every node must then apply a new entry in time.
pub(crate) fn reconnect_and_demand_progress(scene: &mut Scene) {
    scene.reconnect_all();
    let committed_before = scene.commit_index();
    scene.run_for(RECOVERS_WITHIN);
    for id in scene.ids() {
        let applied = scene.peer(id).applied();
        assert!(
            applied > committed_before,
            "S{id} has applied only {applied} of {committed_before}"
        );
    }
}

//! The bootstrap of a cluster, interrupted at every step by cut links and lost data.
//!
//! Messages arrive in the order in which they were sent, and disks are fast. `storage_identity.rs`
//! in Raft's rules describes the protocol.

use std::time::Duration;

use oarlock_raft::{HealthIssue, Index, Options, PeerId};
use oarlock_simulation::{Counter, Scene, SceneConfig};

use crate::common::with_context;

/// How long the remaining nodes may take to commit a write after they have lost their leader. This allows for two
/// elections, and for two timeouts during which a new leader waits for the missing voter.
const CONTINUES_WITHIN: Duration = Duration::from_secs(4);
/// How long a node that was cut off may take to catch up.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(3);
const COMMITS_WITHIN: Duration = Duration::from_secs(1);
const MESSAGE_DELAY: Duration = Duration::from_micros(100);

/// Starts `size` nodes with empty disks, without any load.
fn start(seed: u64, size: u64) -> Scene {
    let config = SceneConfig {
        raft: Options::default(),
        message_delay: MESSAGE_DELAY..MESSAGE_DELAY,
        write_max: MESSAGE_DELAY,
        snapshot_log_bytes: u64::MAX,
        write_interval: None,
        ..SceneConfig::local(size)
    };
    Scene::new(seed, config)
}

/// Runs event by event until `find` returns something, which must happen within `limit`.
#[track_caller]
fn wait_for<T>(scene: &mut Scene, limit: Duration, find: impl Fn(&Scene) -> Option<T>) -> T {
    let deadline = scene.now() + limit;
    loop {
        if let Some(found) = find(scene) {
            return found;
        }
        assert!(scene.step(deadline), "not within {limit:?}: {}", scene.describe());
        assert_named_leaders_accept_writes(scene);
    }
}

fn run_for(scene: &mut Scene, duration: Duration) {
    let end = scene.now() + duration;
    while scene.step(end) {
        assert_named_leaders_accept_writes(scene);
    }
}

/// Asserts that a leader is announced only once it accepts writes. No peer in the latest term may report a leader that
/// is still bootstrapping the cluster.
fn assert_named_leaders_accept_writes(scene: &Scene) {
    let term = scene.ids().map(|id| scene.peer(id).current_term()).max().unwrap();
    for id in scene.ids().filter(|&id| scene.peer(id).current_term() == term) {
        let Some(named) = scene.peer(id).leader() else { continue };
        let leader = scene.peer(named);
        if leader.is_leader() && leader.current_term() == term {
            assert!(leader.accepts_commands(), "S{id} names S{named}, which refuses writes");
        }
    }
}

fn all_but(scene: &Scene, absent: Option<PeerId>) -> impl Iterator<Item = PeerId> {
    scene.ids().filter(move |&id| Some(id) != absent)
}

/// Returns the leader if all nodes except `absent` report the same one, and are in that leader's term.
fn agreed_leader(scene: &Scene, absent: Option<PeerId>) -> Option<PeerId> {
    let leader = scene.peer(all_but(scene, absent).next()?).leader()?;
    let term = scene.peer(leader).current_term();
    let agrees =
        |id| scene.peer(id).leader() == Some(leader) && scene.peer(id).current_term() == term;
    (scene.peer(leader).is_leader() && all_but(scene, absent).all(agrees)).then_some(leader)
}

/// Waits until all nodes but `absent` agree on a leader, and then until they have committed a
/// write. Returns the leader and the write's index.
#[track_caller]
fn elect_and_write(scene: &mut Scene, limit: Duration, absent: Option<PeerId>) -> (PeerId, Index) {
    let leader = wait_for(scene, limit, |scene| agreed_leader(scene, absent));
    let index = scene.write(leader).expect("the leader accepts the write");
    wait_for(scene, COMMITS_WITHIN, |scene| {
        all_but(scene, absent).all(|id| scene.peer(id).commit_index() >= index).then_some(())
    });
    (leader, index)
}

/// Waits until a leader has appended the cluster's first entry, and returns that leader.
fn wait_for_first_entry(scene: &mut Scene) -> PeerId {
    wait_for(scene, CONTINUES_WITHIN, |scene| {
        scene.ids().find(|&id| scene.peer(id).last().index > 0)
    })
}

fn isolate_only(scene: &mut Scene, id: PeerId) {
    scene.reconnect_all();
    scene.isolate(id);
}

/// Restarts a node with an empty log. The node keeps its current term and its storage id, which identifies its data
/// directory, so the restart does not look like a lost disk.
fn restart_with_empty_log(scene: &mut Scene, id: PeerId) {
    scene.restart_with_log(id, scene.peer(id).current_term(), 0);
}

/// Isolates `first_leader`, which has not finished the bootstrap, and later lets it return.
fn interrupt_bootstrap(scene: &mut Scene, first_leader: PeerId) {
    scene.isolate(first_leader);
    elect_and_write(scene, CONTINUES_WITHIN, Some(first_leader));

    scene.reconnect_all();
    let (leader, _) = elect_and_write(scene, CATCHES_UP_WITHIN, None);
    for id in scene.ids() {
        assert_eq!(scene.peer(id).last(), scene.peer(leader).last(), "S{id}");
        assert_eq!(scene.peer(id).health_issue(), None, "S{id}");
    }
}

#[test]
fn the_bootstrap_continues_whenever_its_leader_is_cut_off() {
    for (seed, size) in [(1, 3), (2, 3), (3, 3), (4, 5)] {
        let mut interruptions = 0;
        for events in 0.. {
            let mut scene = start(seed, size);
            wait_for(&mut scene, CONTINUES_WITHIN, |scene| {
                (scene.count(Counter::Events) >= events).then_some(())
            });
            if agreed_leader(&scene, None).is_some() {
                break;
            }
            if let Some(leader) = scene.leader() {
                interruptions += 1;
                let context = format!("seed {seed}, cut after {events} events");
                with_context(&context, || interrupt_bootstrap(&mut scene, leader));
            }
        }
        assert!(interruptions > 10, "seed {seed}: only {interruptions} steps were interrupted");
    }
}

#[test]
fn a_majority_bootstraps_a_cluster_without_the_others() {
    let mut scene = start(1, 3);
    let late = PeerId(2);
    scene.isolate(late);
    elect_and_write(&mut scene, CONTINUES_WITHIN, Some(late));

    scene.reconnect_all();
    let (leader, _) = elect_and_write(&mut scene, CATCHES_UP_WITHIN, None);

    // By now the cluster has recorded the storage id of the node that joined late, so that node counts as a full voter.
    // Any two nodes must therefore be able to continue without the third.
    scene.isolate(leader);
    elect_and_write(&mut scene, CONTINUES_WITHIN, Some(leader));
}

#[test]
fn a_node_that_joins_a_running_cluster_reports_no_health_issue() {
    let mut scene = start(1, 3);
    let (leader, _) = elect_and_write(&mut scene, CONTINUES_WITHIN, None);

    scene.forbid_bootstrap();
    let new = scene.add_member(leader);
    wait_for(&mut scene, CATCHES_UP_WITHIN, |scene| {
        assert_eq!(scene.peer(new).health_issue(), None);
        scene.peer(new).configuration().is_voter(new).then_some(())
    });
}

#[test]
fn a_voter_with_an_empty_disk_that_must_not_bootstrap_reports_a_health_issue() {
    let mut scene = start(1, 3);
    let (leader, _) = elect_and_write(&mut scene, CONTINUES_WITHIN, None);
    let voter = all_but(&scene, Some(leader)).next().unwrap();

    scene.forbid_bootstrap();
    scene.restart_with_empty_disk(voter);
    // The node must report a health issue from its start, and must still report it after it has heard from the leader.
    wait_for(&mut scene, CATCHES_UP_WITHIN, |scene| {
        assert!(scene.peer(voter).health_issue().is_some());
        (scene.peer(voter).current_term() > 0).then_some(())
    });
}

#[test]
fn a_voter_that_missed_the_first_entry_does_not_bootstrap_with_one_that_lost_its_data() {
    for (seed, restarts) in [(1, false), (2, false), (3, true), (4, true)] {
        let mut scene = start(seed, 3);
        let leader = wait_for_first_entry(&mut scene);
        let empty = PeerId(leader.0 % 3 + 1);
        let lost = PeerId(empty.0 % 3 + 1);
        scene.isolate(empty);
        let (_, first_write) = elect_and_write(&mut scene, CONTINUES_WITHIN, Some(empty));

        isolate_only(&mut scene, leader);
        scene.restart_with_empty_disk(lost);
        if restarts {
            restart_with_empty_log(&mut scene, empty);
        }
        run_for(&mut scene, CONTINUES_WITHIN);
        for peer in [scene.peer(empty), scene.peer(lost)] {
            assert_eq!(peer.last().index, 0, "seed {seed}: there is a second cluster");
            assert_eq!(peer.health_issue(), Some(HealthIssue::WaitsForFounders), "seed {seed}");
        }

        scene.reconnect_all();
        let (_, second_write) = elect_and_write(&mut scene, CATCHES_UP_WITHIN, None);
        assert!(second_write > first_write);
        assert_eq!(scene.peer(empty).health_issue(), None);
        assert_eq!(scene.peer(lost).health_issue(), Some(HealthIssue::LostMemory));
    }
}

#[test]
fn voters_that_all_restart_with_a_term_and_an_empty_log_bootstrap_together() {
    let mut scene = start(1, 3);
    for id in scene.ids() {
        scene.restart_with_log(id, id.0, 0);
    }
    elect_and_write(&mut scene, CONTINUES_WITHIN, None);
}

#[test]
fn a_leader_that_is_rolled_back_learns_so_from_its_followers() {
    for (missing_entries, expected) in [(0, None), (1, Some(HealthIssue::LostMemory))] {
        let mut scene = start(1, 3);
        let (leader, last_index) = elect_and_write(&mut scene, CONTINUES_WITHIN, None);

        let term = scene.peer(leader).current_term();
        scene.restart_with_log(leader, term, last_index - missing_entries);
        run_for(&mut scene, CONTINUES_WITHIN);
        assert_eq!(scene.peer(leader).health_issue(), expected);
    }
}

#[test]
fn the_bootstrap_continues_if_only_a_voter_unlisted_in_the_first_entry_has_that_entry() {
    let mut scene = start(1, 3);
    let late = PeerId(3);
    scene.isolate(late);
    let leader = wait_for_first_entry(&mut scene);

    let second = if leader == PeerId(1) { PeerId(2) } else { PeerId(1) };
    isolate_only(&mut scene, second);
    wait_for(&mut scene, CONTINUES_WITHIN, |scene| {
        (scene.peer(late).last().index > 0).then_some(())
    });

    // The leader crashes as if the entry had not reached its own disk yet.
    restart_with_empty_log(&mut scene, leader);
    scene.reconnect_all();
    elect_and_write(&mut scene, CONTINUES_WITHIN, None);
}

//! Tests of the limits that a leader derives from the answers of its members.

use std::sync::mpsc;
use std::thread::sleep;

use oarlock_keyspace::Answer;
use oarlock_storage::MemoryRoom;

use super::*;
use crate::server::tests::{Cluster, append, steady};

const GIB: u64 = 1 << 30;

const USED: Recorded = Recorded {
    member_memory: Some(4 * GIB),
    wants_disk_limit: true,
    disk_limit: None,
    state_bytes: 10 * GIB,
    is_unused: false,
};

fn three() -> Configuration {
    Configuration::of_voters([1, 2, 3].map(PeerId))
}

/// The replies of the first members, each with the given GiB of memory and of disk capacity.
fn answers(sizes: &[u64]) -> BTreeMap<PeerId, Capacity> {
    (1..).zip(sizes).map(|(id, size)| (PeerId(id), Capacity::new(size * GIB, size * GIB))).collect()
}

#[test]
fn the_recorded_memory_falls_on_any_members_reply_and_rises_only_if_all_have_replied() {
    let entry = |sizes, recorded| new_memory(&answers(sizes), &three(), recorded);
    assert_eq!(entry(&[8, 2], USED), Some(Maintenance::MemberMemory(2 * GIB)));
    assert_eq!(entry(&[8, 8], USED), None);
    assert_eq!(entry(&[8, 8, 6], USED), Some(Maintenance::MemberMemory(6 * GIB)));
    assert_eq!(entry(&[8, 8, 4, 1], USED), None, "the fourth node is no member");

    let upgraded = Recorded { member_memory: Some(0), ..USED };
    assert_eq!(entry(&[8, 8], upgraded), None);
    let new = Recorded { is_unused: true, ..upgraded };
    assert_eq!(entry(&[8, 8], new), Some(Maintenance::MemberMemory(8 * GIB)));
}

#[test]
fn the_disk_limit_is_that_of_a_majority_and_exists_only_near_the_state() {
    let entry = |sizes, recorded| new_disk_limit(&answers(sizes), &three(), recorded);
    assert_eq!(entry(&[1, 50, 50], USED), None);
    assert_eq!(entry(&[1], USED), None);
    assert_eq!(entry(&[1, 11, 50], USED), Some(Maintenance::DiskLimit(Some(11 * GIB))));

    let limited = Recorded { disk_limit: Some(11 * GIB + 1), ..USED };
    assert_eq!(entry(&[11, 11, 11], limited), None);
    assert_eq!(entry(&[9, 9, 9], limited), Some(Maintenance::DiskLimit(Some(9 * GIB))));
    assert_eq!(entry(&[1, 50, 50], limited), Some(Maintenance::DiskLimit(None)));
    let unwanted = Recorded { wants_disk_limit: false, ..limited };
    assert_eq!(entry(&[9, 9, 9], unwanted), Some(Maintenance::DiskLimit(None)));
}

fn large() -> Capacity {
    Capacity::new(4 * GIB, 100 * GIB)
}

/// Blocks the leader's applier until the returned sender is dropped. Meanwhile, the disks of a majority become full, so
/// the leader appends a disk limit that it cannot apply yet.
fn lower_the_limit_behind_a_slow_command(cluster: &Cluster) -> mpsc::Sender<()> {
    let full = Capacity::new(4 * GIB, 0);
    let leader = &cluster.servers[cluster.leader()];
    cluster.servers.iter().for_each(|server| server.set_capacity(large()));
    cluster.servers[cluster.a_follower()].set_capacity(full);
    leader.client().execute(append("k", "v")).unwrap();
    sleep(2 * IDLE_ROUND_INTERVAL);

    let (release, released) = mpsc::channel::<()>();
    leader.replicated().read_with(move |_| _ = released.recv());
    let last_index = leader.status().last_index;
    leader.set_capacity(full);
    sleep(ROUND_INTERVAL);
    assert!(leader.status().last_index > last_index, "no limit was appended");
    release
}

#[virtual_time::test]
fn a_disk_limit_that_waits_behind_a_slow_command_is_corrected_before_later_writes() {
    let cluster = Cluster::new(3, steady());
    let leader = &cluster.servers[cluster.leader()];
    let release = lower_the_limit_behind_a_slow_command(&cluster);
    leader.set_capacity(large());
    sleep(ROUND_INTERVAL);

    drop(release);
    assert_eq!(leader.client().execute(append("k", "w")).unwrap()[0], Answer::Integer(2));
}

#[virtual_time::test]
fn a_correction_of_the_disk_limit_is_repeated_if_the_log_had_no_space_for_it() {
    let cluster = Cluster::new(3, steady());
    let leader = &cluster.servers[cluster.leader()];
    let release = lower_the_limit_behind_a_slow_command(&cluster);

    // The followers notice their full disks at the next entry. From then on, the leader refuses to append.
    cluster.set_room_of_followers(MemoryRoom::Reserve);
    let executor = &cluster.node(cluster.leader()).queue.executor;
    executor.append_maintenance(&Maintenance::DropPieces, || ());
    sleep(ROUND_INTERVAL);
    let last_index = leader.status().last_index;
    leader.set_capacity(large());
    sleep(ROUND_INTERVAL);
    assert_eq!(leader.status().last_index, last_index, "the log has accepted the correction");
    cluster.set_room_of_followers(MemoryRoom::Enough);
    sleep(2 * ROUND_INTERVAL);

    drop(release);
    assert_eq!(leader.client().execute(append("k", "w")).unwrap()[0], Answer::Integer(2));
}

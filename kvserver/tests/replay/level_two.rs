//! Checks that a log with all features of level 2 replays exactly as in release 0.2.0, byte for byte.
//!
//! The log begins at feature level 1, and is then raised to level 2. The digest covers each encoded request, each
//! encoded reply, and the snapshots. The store restarts from each of these snapshots.

use oarlock_kvserver::{KvMachine, Level, Request};

use crate::groups::one_of_several;
use crate::twin::{Twin, digest_of};
use crate::workload::clients::Clients;
use crate::workload::commands::LEVEL_TWO_VOCABULARY;
use crate::workload::marks::Mark;
use crate::workload::store::Store;

/// The number of generator steps before the level is raised. The store must refuse the level 2 commands among them.
const STEPS_AT_LEVEL_ONE: usize = 300;

/// Applies the log of `seed` to `machine`.
fn replay(machine: KvMachine, seed: u64, steps: usize) -> Store {
    replay_at(Store::new(machine, None), seed, steps)
}

fn replay_at(mut store: Store, seed: u64, steps: usize) -> Store {
    let mut clients = Clients::new(seed, LEVEL_TWO_VOCABULARY);
    for step in 0..steps {
        if step == STEPS_AT_LEVEL_ONE {
            store.apply(&Request::raise_level(Level::TWO)).unwrap();
        }
        clients.step(&mut store);
    }
    store
}

#[test]
fn all_kinds_of_entries_of_one_group_replay_as_released() {
    let store = replay(KvMachine::default(), 7, 12_000);

    store.marks.assert_all_reached_except(&[Mark::CrossSlot]);
    store.marks.assert_all_commands_succeeded(LEVEL_TWO_VOCABULARY);
    assert_eq!(store.digest(), 0x463c_0835, "seed 7");
}

#[test]
fn all_kinds_of_entries_of_one_of_several_groups_replay_as_released() {
    let store = replay(one_of_several(), 8, 6000);

    // In a sharded store, these commands bypass the session table, so none is recognised as a duplicate.
    store.marks.assert_all_reached_except(&[Mark::Duplicate, Mark::Forgotten]);
    assert_eq!(store.digest(), 0x1281_40f9, "seed 8");
}

/// Replicas that run different builds compare the digests of their states, so this test also checks those digests
/// against fixed values.
#[test]
fn a_replica_that_restarts_has_the_digests_of_one_that_reuses_snapshot_files() {
    let last_digest = |machine: fn() -> KvMachine, seed| {
        println!("seed {seed}");
        let store = replay_at(Store::new(machine(), Some(Twin::new(machine()))), seed, 3000);
        let mut twin = store.twin.unwrap();
        assert!(twin.most_files > 3, "{} files", twin.most_files);
        digest_of(&mut twin.machine).to_string()
    };
    assert_eq!(last_digest(KvMachine::default, 7), "e97b157de9a8b87c84e060d704909166");
    assert_eq!(last_digest(one_of_several, 8), "a8b25fef1ca7edbdc117a8821ee7a833");
}

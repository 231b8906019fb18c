//! Runs the suites on the answers with one mistake, to see what a student would see:
//!
//! ```sh
//! OARLOCK_MISTAKE=ComparesLogsByLength cargo test -p oarlock-lab-answers --test mistakes rejoin_2b
//! ```

#[path = "answers/catalogue.rs"]
#[expect(dead_code, reason = "only the names are used here")]
mod catalogue;
#[path = "answers/planted.rs"]
mod planted;

use oarlock_lab::harness::{Rafts, Rsms, Stores, Versioned, VersionedGroup};
use oarlock_lab::run::Test;
use oarlock_lab::scenes::kv_scenes::KvTheatre;
use oarlock_lab::scenes::{ShardTheatre, Theatre};
use oarlock_lab::simulated::{
    Shards, StoredShards, rafts, rsms, stores, versioned, versioned_group,
};

use self::planted::kv::{Clerk, Server};
use self::planted::raft::Raft;
use self::planted::{rsm, rsmkv, versioned};

oarlock_lab::versioned_suite!(run_on_versioned);
oarlock_lab::raft_suites!(run_on_raft);
oarlock_lab::scene_suite!(run_scene);
oarlock_lab::kv_suites!(run_on_store);
oarlock_lab::rsm_suite!(run_on_rsm, 6);
oarlock_lab::kvraft_suites!(run_on_group, 6);
oarlock_lab::shard_suites!(run_on_shards);
oarlock_lab::stored_shard_suites!(run_on_stored_shards);
oarlock_lab::suite! { run_kv_scene, kv_scenes in scenes:
    replaced_entry_3a, stalls_at_random_3a, repeated_entry_3a, repeat_after_restart_3b,
    repeat_after_install_3b,
}
oarlock_lab::suite! { run_scene_4, shard_scenes in scenes:
    uncommitted_shard_4b, idle_new_leader_4b, deposed_leader_4a, deposed_leader_4b, stale_clerk_4b,
    refused_append_4b, stalled_mover_4b, repeated_entry_4b, repeat_after_restart_4b,
}
oarlock_lab::suite! { run_scene_5, stored_shard_scenes in scenes:
    uncommitted_shard_5a, deposed_leader_5a, stale_clerk_5a,
}

fn run_scene_4(test: Test<ShardTheatre<Shards>>) {
    make_the_chosen_mistake();
    test.run_in_virtual_time(catalogue::theatre_4);
}

fn run_scene_5(test: Test<ShardTheatre<StoredShards>>) {
    make_the_chosen_mistake();
    test.run_in_virtual_time(catalogue::theatre_5);
}

fn run_kv_scene(test: Test<KvTheatre>) {
    make_the_chosen_mistake();
    test.run_in_virtual_time(KvTheatre::of::<Server, Clerk>);
}

fn run_on_versioned(test: Test<Versioned>) {
    make_the_chosen_mistake();
    test.run(versioned::<versioned::Server, versioned::Clerk, versioned::Lock>);
}

fn run_on_raft(test: Test<Rafts>) {
    make_the_chosen_mistake();
    test.run(rafts::<Raft>);
}

fn run_scene(test: Test<Theatre>) {
    make_the_chosen_mistake();
    test.run_in_virtual_time(Theatre::of::<Raft>);
}

fn run_on_store(test: Test<Stores>) {
    make_the_chosen_mistake();
    test.run(stores::<Server, Clerk>);
}

fn run_on_rsm(test: Test<Rsms>) {
    make_the_chosen_mistake();
    test.run(rsms::<rsm::Replica<_>>);
}

fn run_on_group(test: Test<VersionedGroup>) {
    make_the_chosen_mistake();
    test.run(versioned_group::<rsmkv::Server, rsmkv::Clerk>);
}

fn run_on_shards(test: Test<Shards>) {
    make_the_chosen_mistake();
    test.run(catalogue::lab_4);
}

fn run_on_stored_shards(test: Test<StoredShards>) {
    make_the_chosen_mistake();
    test.run(catalogue::lab_5);
}

fn make_the_chosen_mistake() {
    let Ok(chosen) = std::env::var("OARLOCK_MISTAKE") else { return };
    let names: Vec<_> =
        catalogue::MISTAKES.iter().map(|mistake| mistake.name).chain(catalogue::HABITS).collect();
    let name = names.iter().find(|name| **name == chosen);
    planted::make(name.unwrap_or_else(|| panic!("OARLOCK_MISTAKE={chosen}: there are {names:?}")));
}

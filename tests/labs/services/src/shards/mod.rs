//! The sharding lab in both forms: with a replicated controller (4A and 4B of 2022), and with a
//! controller that is a library (5A to 5C of 2025).
//!
//! The suites are the library's. The scenes here test what only Oarlock does or promises: above all,
//! its old group serves a shard while the shard is being copied.
//!
//! - [`service`] runs the servers, and has what both forms of the lab share.
//! - [`replicated`] has the clients of the replicated controller of 2022.
//! - [`stored`] has the controllers and the clerks of 2025.
//! - [`interceptor`] captures, repeats and holds back requests.

mod interceptor;
mod replicated;
mod service;
mod stored;

use std::thread;
use std::time::Duration;

use oarlock_lab::harness::{ChangeResult, Shards, StoredShards};
use oarlock_lab::run::Test;
use oarlock_lab::suites::lab_2022::{A, ALL, B, C, Data};
use oarlock_lab::suites::lab_2025::FIRST;
use oarlock_lab::suites::{lab_2022, lab_2025};
use oarlock_lab_harness::{run_scene, run_test};
use oarlock_shards::{Change, Config, GroupId};

use self::replicated::shards;
use self::service::ShardService;
use self::stored::stored_shards;

oarlock_lab::shard_suites!(run_on_shards);
oarlock_lab::stored_shard_suites!(run_on_stored_shards);

fn run_on_shards(test: Test<Shards>) {
    run_test(test, || shards(&ShardService::new()));
}

fn run_on_stored_shards(test: Test<StoredShards>) {
    run_test(test, || stored_shards(&ShardService::new()));
}

/// Like `rejection_4b`, but group A owned the keys that it must refuse, until they migrated to
/// group B.
#[test]
fn rejection_after_a_move_4b() {
    run_scene(|| {
        let name = "(4B, scene): rejection by the old group";
        let lab = &lab_2022::Lab::new(shards(&ShardService::new()), name, true, None);
        let mut admin = lab.admin();
        admin.join(&[A]);
        let data = Data::put(lab, 10, 20);

        let config = admin.join(&[B]).await_moves().query(None);
        let owned = config.owners.iter().filter(|&&owner| owner == A).count();
        assert_eq!(2 * owned, config.owners.len(), "group {A} must keep half of the shards");
        data.check_rejection(&config);
        lab.end();
    });
}

/// Like `challenge2_partial_4b`, adapted to Oarlock, in which the source group C keeps serving its
/// keys during the migration. A successful read therefore does not show that group B has the keys,
/// so the test crashes group C first.
#[test]
fn partial_move_without_the_old_group_4b() {
    const VALUE_BYTES: usize = 1000;
    run_scene(|| {
        let service = ShardService::new();
        let name = "(4B, scene): partial migration without the old group";
        let lab = &lab_2022::Lab::new(shards(&service), name, false, Some(100));
        let mut admin = lab.admin();
        let config = admin.join(&ALL).await_moves().query(None);
        let mut data = Data::put(lab, 10, VALUE_BYTES);

        lab.crash_group(A);
        admin.leave(&[A, C]);
        service.wait_for("the shards to leave", || {
            service.state_size(C).filter(|&it| it < VALUE_BYTES)
        });
        lab.crash_group(C);
        data.use_keys_of(&config, C);
        lab.end();
    });
}

/// The course's `TestBasic` for configurations, in the form of 2025. Each configuration must list
/// the groups that have joined, with their servers, and must divide all shards evenly among them.
#[test]
fn balanced_configs_5a() {
    const SHARDS: u16 = 12;
    let servers = |group: u64| [format!("{group}a"), format!("{group}b")];
    let join = |group| Change::join(GroupId(group), servers(group));
    let leave = |group| Change::Leave(vec![GroupId(group)]);

    let mut config = Config::new(SHARDS).unwrap();
    let changes = [(join(1), &[1][..]), (join(2), &[1, 2]), (leave(1), &[2]), (leave(2), &[])];
    for (num, (change, groups)) in (1..).zip(changes) {
        config = config.changed(&change).unwrap();
        assert_eq!(config.num(), num);
        let named = groups.iter().map(|&group| (GroupId(group), servers(group).to_vec()));
        assert_eq!(*config.groups(), named.collect());

        for &group in groups {
            let owned = (0..SHARDS).filter(|&shard| config.owner(shard) == Some(GroupId(group)));
            assert_eq!(owned.count() * groups.len(), usize::from(SHARDS), "{config:?}");
        }
    }
}

/// The old group restarts from a snapshot in the middle of a move, after clients have changed keys
/// that were already copied.
#[test]
fn restart_in_a_copy_5b() {
    /// So large that the keys of a shard need several pages.
    const VALUE_BYTES: usize = 10_000;
    run_scene(|| {
        let service = ShardService::new();
        let name = "(5B, scene): a restart in the middle of a copy";
        let lab =
            lab_2025::Lab::with(stored_shards(&service), name, true, Some(10_000), VALUE_BYTES);
        let group = lab.new_group();

        // Hold back the copying of the shard. The only requests of this size are the pages (batches
        // of keys) that the controller sends to the new group.
        service.interceptor.hold_from(Some(VALUE_BYTES));
        thread::scope(|scope| {
            scope.spawn(|| lab.toggle(group));
            service.wait_for("the first page", || service.interceptor.is_holding().then_some(()));
            lab.put_all();
            lab.crash_group(FIRST);
            lab.start_group(FIRST);
            service.interceptor.hold_from(None);
        });
        lab.check_all();
        lab.end();
    });
}

/// Crashes a group at a random step of a configuration change, and then lets another controller
/// take over. Lost messages make the change long enough for that. In the suites of `oarlock-lab`,
/// by contrast, the group is already down when the change begins.
#[test]
fn crash_at_any_step_5c() {
    const ROUNDS: usize = 4;
    run_scene(|| {
        let name = "(5C, scene): a crash at any step of a change";
        let lab = lab_2025::Lab::new(stored_shards(&ShardService::new()), name, false);
        let group = lab.new_group();

        for _ in 0..ROUNDS {
            let next = lab.toggled(&lab.query(), group);
            let mut old = lab.controller();
            let set_cut_off = old.switch();
            thread::scope(|scope| {
                let change = scope.spawn(|| old.change_to(next.clone()));
                lab.controller().await_change(next.num);
                thread::sleep(Duration::from_millis(lab.root.random.range(0..=399)));
                lab.crash_group(FIRST);
                set_cut_off(true);

                lab.start_group(FIRST);
                lab.controller().recover();
                lab.check_current(&next, "a new controller has recovered");

                set_cut_off(false);
                assert_ne!(change.join().unwrap(), ChangeResult::Superseded);
            });
            lab.check_current(&next, "the old controller came back");
            lab.check_all();
        }
        lab.end();
    });
}

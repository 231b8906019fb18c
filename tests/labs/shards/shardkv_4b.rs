//! Lab 4B of 2022, with both challenges: groups serve the shards that the controller gives them.
//!
//! Every test ends with a check that its whole history is linearizable.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_shards::{Config, Directory, Error, GroupId, Placement};

use super::checks::{SILENCE, served_without};
use super::lab_2022::{A, ALL, Admin, B, C, Data, check_logs, cluster, each_group};
use crate::harness::own_process;
use crate::harness::shards::{Client, ShardCluster};
use crate::{StopOnDrop, sleep};

fn sleep_ms(millis: u64) {
    sleep(Duration::from_millis(millis));
}

/// Joins group A, and creates `keys` keys whose values have `len` bytes.
fn begin(cluster: &ShardCluster, keys: usize, len: usize) -> (Admin<'_>, Data<'_>) {
    let mut admin = Admin::new(cluster);
    admin.join(&[A]);
    (admin, Data::put(cluster, keys, len))
}

/// Waits until all moves are done, checks all keys once more, and ends the test.
fn end(cluster: &ShardCluster, mut admin: Admin<'_>, mut data: Data<'_>) {
    cluster.set_reliable(true);
    admin.settle();
    data.check_all();
    cluster.end();
}

/// `TestStaticShards`: with one of two groups down, exactly half of the shards are served.
#[test]
fn static_shards_4b() {
    own_process!();
    let cluster = &cluster("(4B): static shards", true, None);
    Admin::new(cluster).join(&[A]).join(&[B]).settle();
    let mut data = Data::put(cluster, 10, 20);
    data.check_all();
    check_logs(cluster);

    let values = &data.values;
    let served = served_without(cluster, B, 10, |client, key| {
        assert_eq!(client.get(&key.to_string()), values[key]);
    });
    assert_eq!(served.len(), 5, "{served:?}");
    data.check_all();
    cluster.end();
}

/// `TestRejection5A` (2024): a group rejects the keys of another group, even if a clerk with an
/// outdated configuration asks for them.
#[test]
fn rejection_4b() {
    struct Outdated(Config);

    impl Directory for Outdated {
        fn placement(&mut self, _: Instant) -> Result<Placement, Error> {
            Ok(Placement { settled: self.0.clone(), next: None })
        }
    }

    own_process!();
    let cluster = &cluster("(4B): rejection by the wrong group", true, None);
    let (mut admin, data) = begin(cluster, 10, 20);
    admin.join(&[B]).settle();
    let only_a = &admin.query(Some(1));
    let values = &data.values;

    let is_served = |key: usize| {
        let mut client = Client::new(cluster).with_directory(Outdated(only_a.clone()));
        let found = client.get_until(&key.to_string(), Instant::now() + SILENCE);
        found.map(|found| assert_eq!(found, values[key])).is_ok()
    };
    thread::scope(|scope| {
        let gets: Vec<_> = (0..10).map(|key| scope.spawn(move || is_served(key))).collect();
        let served = gets.into_iter().map(|get| get.join().unwrap()).filter(|&is_served| is_served);
        assert_eq!(served.count(), 5);
    });
    cluster.end();
}

/// `TestJoinLeave`: a group that has left is not needed any more.
#[test]
fn join_leave_4b() {
    own_process!();
    let cluster = &cluster("(4B): join then leave", true, None);
    let (mut admin, mut data) = begin(cluster, 10, 5);
    data.check_all();

    admin.join(&[B]);
    data.check_and_append();

    admin.leave(&[A]);
    data.check_and_append();

    admin.settle();
    check_logs(cluster);

    cluster.crash_group(A);
    data.check_all();
    cluster.end();
}

/// `TestSnapshot`: shards that have moved survive the crash of all groups, in snapshots.
#[test]
fn snapshot_4b() {
    own_process!();
    let cluster = &cluster("(4B): snapshots, join, and leave", true, Some(1000));
    let (mut admin, mut data) = begin(cluster, 30, 20);
    data.check_all();

    admin.join(&[B]).join(&[C]).leave(&[A]);
    data.check_and_append();

    admin.leave(&[B]).join(&[A]);
    data.check_and_append();
    sleep_ms(1000);
    data.check_all();
    sleep_ms(1000);
    check_logs(cluster);

    each_group(|group| cluster.crash_group(group));
    each_group(|group| cluster.start_group(group));
    end(cluster, admin, data);
}

/// `TestMissChange`: servers that were down during moves catch up.
#[test]
fn miss_change_4b() {
    own_process!();
    let cluster = &cluster("(4B): servers miss configuration changes", true, Some(1000));
    let (mut admin, mut data) = begin(cluster, 10, 20);
    data.check_all();

    admin.join(&[B]);
    each_group(|group| cluster.group(group).crash1(0));
    admin.join(&[C]).leave(&[B]).leave(&[A]);
    data.check_and_append();

    admin.join(&[B]);
    data.check_and_append();

    admin.settle();
    each_group(|group| cluster.start_server(group, 0));
    data.check_and_append();

    sleep_ms(2000);
    each_group(|group| cluster.group(group).crash1(1));
    admin.join(&[A]).leave(&[C]);
    data.check_and_append();

    admin.settle();
    each_group(|group| cluster.start_server(group, 1));
    end(cluster, admin, data);
}

/// `TestConcurrent1`: each append takes effect once, while groups join, leave and crash.
#[test]
fn concurrent1_4b() {
    own_process!();
    let cluster = &cluster("(4B): concurrent puts and configuration changes", true, Some(100));
    let (mut admin, mut data) = begin(cluster, 10, 5);
    data.append_during(Duration::from_millis(10), || {
        sleep_ms(150);
        admin.join(&[B]);
        sleep_ms(500);
        admin.join(&[C]);
        sleep_ms(500);
        admin.leave(&[A]);

        cluster.crash_group(A);
        sleep_ms(100);
        cluster.crash_group(B);
        sleep_ms(100);
        cluster.crash_group(C);
        admin.leave(&[C]);
        sleep_ms(100);

        each_group(|group| cluster.start_group(group));
        sleep_ms(100);
        admin.join(&[A]).leave(&[B]);
        sleep_ms(500);
        admin.join(&[B]);
        sleep_ms(1000);
    });
    end(cluster, admin, data);
}

/// `TestConcurrent2`: like `concurrent1_4b`, but without snapshots, so that a restart applies all
/// moves again.
#[test]
fn concurrent2_4b() {
    own_process!();
    let cluster = &cluster("(4B): more concurrent puts and configuration changes", true, None);
    let mut admin = Admin::new(cluster);
    admin.join(&[B]).join(&[A]).join(&[C]);
    let mut data = Data::put(cluster, 10, 1);
    data.append_during(Duration::from_millis(50), || {
        admin.leave(&[A]).leave(&[C]);
        sleep_ms(3000);
        admin.join(&[A]).join(&[C]).leave(&[B]);
        sleep_ms(3000);
        admin.join(&[B]).leave(&[A]).leave(&[C]);
        sleep_ms(3000);
        cluster.crash_group(B);
        cluster.crash_group(C);
        sleep_ms(1000);
        cluster.start_group(B);
        cluster.start_group(C);
        sleep_ms(2000);
    });
    end(cluster, admin, data);
}

/// `TestConcurrent3`: all groups crash again and again, at any point of a move.
#[test]
fn concurrent3_4b() {
    own_process!();
    let cluster = &cluster("(4B): concurrent configuration change and restart", true, Some(300));
    let (mut admin, mut data) = begin(cluster, 10, 1);
    data.append_during(Duration::ZERO, || {
        let pause = || sleep_ms(cluster.random.range(0..=899));
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(12) {
            admin.join(&[C]).join(&[B]);
            pause();
            each_group(|group| cluster.crash_group(group));
            each_group(|group| cluster.start_group(group));
            pause();
            admin.leave(&[B]).leave(&[C]);
            pause();
        }
        sleep_ms(2000);
    });
    end(cluster, admin, data);
}

/// `TestUnreliable1`: moves on a network that loses messages.
#[test]
fn unreliable1_4b() {
    own_process!();
    let cluster = &cluster("(4B): unreliable 1", false, Some(100));
    let (mut admin, mut data) = begin(cluster, 10, 5);
    admin.join(&[B]).join(&[C]).leave(&[A]);
    (0..2).for_each(|_| data.check_and_append());
    admin.join(&[A]).leave(&[B]);
    (0..2).for_each(|_| data.check_all());
    end(cluster, admin, data);
}

/// Lets groups join and leave for some seconds, and waits for the last moves.
fn join_and_leave(admin: &mut Admin<'_>) {
    sleep_ms(150);
    for group in [B, C] {
        admin.join(&[group]);
        sleep_ms(500);
    }
    for group in [A, B] {
        admin.leave(&[group]);
        sleep_ms(500);
    }
    admin.join(&[B]).join(&[A]);
    sleep_ms(2000);
    admin.settle();
}

/// `TestUnreliable2`: an append that is retried at the shard's new group takes effect once.
#[test]
fn unreliable2_4b() {
    own_process!();
    let cluster = &cluster("(4B): unreliable 2", false, Some(100));
    let (mut admin, mut data) = begin(cluster, 10, 5);
    data.append_during(Duration::ZERO, || join_and_leave(&mut admin));
    cluster.end();
}

/// `TestUnreliable3`: like `unreliable2_4b`, but the clients share their keys.
#[test]
fn unreliable3_4b() {
    own_process!();
    let cluster = &cluster("(4B): unreliable 3", false, Some(100));
    let (mut admin, _) = begin(cluster, 10, 5);
    let random = &cluster.random;
    let done = &AtomicBool::new(false);
    let run_client = || {
        let mut client = Client::new(cluster);
        while !done.load(Ordering::SeqCst) {
            let key = &random.below(10).to_string();
            match random.below(100) {
                0..50 => client.append(key, &random.text(5)),
                50..55 => client.put(key, &random.text(5)),
                _ => drop(client.get(key)),
            }
        }
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(done);
        for _ in 0..10 {
            scope.spawn(run_client);
        }
        join_and_leave(&mut admin);
    });
    cluster.end();
}

/// `TestChallenge1Delete`: a group deletes the shards that have moved to another group.
#[test]
fn challenge1_delete_4b() {
    const BYTES_MAX: u64 = 117_000;
    own_process!();
    let cluster = &cluster("(4B): shard deletion (challenge 1)", true, Some(1));
    let (mut admin, mut data) = begin(cluster, 30, 1000);
    let mut check_after = |millis| {
        sleep_ms(millis);
        (0..3).for_each(|key| data.check(key));
    };

    check_after(0);
    for _ in 0..2 {
        admin.join(&[B]).leave(&[A]).join(&[C]);
        check_after(3000);
        admin.leave(&[B]).join(&[A]).leave(&[C]);
        check_after(3000);
    }
    admin.join(&[B]).join(&[C]);
    (0..3).for_each(|_| check_after(1000));

    let bytes: u64 = ALL.iter().map(|&group| cluster.group(group).total_size()).sum();
    assert!(bytes <= BYTES_MAX, "the groups keep {bytes} bytes, more than {BYTES_MAX}");
    end(cluster, admin, data);
}

/// Reads, overwrites and reads again each of the keys 0 to 9 that `group` owns in `config`.
fn use_keys_of(cluster: &ShardCluster, data: &mut Data<'_>, config: &Config, group: u64) {
    let is_owned =
        |key: &usize| config.owner(cluster.shard_of(&key.to_string())) == Some(GroupId(group));
    for key in (0..10).filter(is_owned) {
        data.check(key);
        data.put_again(key);
        data.check(key);
    }
}

/// `TestChallenge2Unaffected`: shards that stay are served while others cannot move.
#[test]
fn challenge2_unaffected_4b() {
    own_process!();
    let cluster = &cluster("(4B): unaffected shard access (challenge 2)", false, Some(100));
    let (mut admin, mut data) = begin(cluster, 10, 3);
    let config = admin.join(&[B]).settle();
    use_keys_of(cluster, &mut data, &config, B);
    cluster.crash_group(A);
    admin.leave(&[A]);
    sleep_ms(1000);
    use_keys_of(cluster, &mut data, &config, B);
    cluster.end();
}

/// `TestChallenge2Partial`: shards that have arrived are served while others cannot move.
#[test]
fn challenge2_partial_4b() {
    own_process!();
    let cluster = &cluster("(4B): partial migration shard access (challenge 2)", false, Some(100));
    let mut admin = Admin::new(cluster);
    let config = admin.join(&ALL).settle();
    let mut data = Data::put(cluster, 10, 1000);
    cluster.crash_group(A);
    admin.leave(&[A, C]);

    // C serves its keys until they have moved, so only its crash shows that B has got them.
    cluster.wait_for("the shards to leave", || (cluster.state_size(C) < 1000).then_some(()));
    cluster.crash_group(C);
    use_keys_of(cluster, &mut data, &config, C);
    cluster.end();
}

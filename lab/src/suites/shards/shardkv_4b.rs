//! Lab 4B, including the course's two optional challenge exercises. Replica groups serve the shards
//! that the controller assigns to them.
//!
//! Every test ends with a check that its whole history is linearizable.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use super::blocked::served_without;
use super::lab_2022::{A, ALL, Admin, B, C, Data, Lab, keys_of};
use crate::harness::{Overheard, Shards};
use crate::record::FIRST_CLERK;
use crate::rt::{self, Instant, sleep};
use crate::shards::SHARDS;
use crate::suites::common::{StopOnDrop, by_time};

fn sleep_ms(millis: u64) {
    sleep(Duration::from_millis(millis));
}

/// Joins group A, and creates `keys` keys whose values have `len` bytes.
fn begin(lab: &Lab, keys: usize, len: usize) -> (Admin<'_>, Data<'_>) {
    let mut admin = lab.admin();
    admin.join(&[A]);
    (admin, Data::put(lab, keys, len))
}

/// The pause after each call of a client. In real time it is the course's value, and in virtual
/// time it is longer, to limit the number of calls.
fn pause_ms(in_virtual_time: u64, in_real_time: u64) -> Duration {
    Duration::from_millis(by_time(in_virtual_time, in_real_time))
}

/// Waits for the last moves on a reliable network, checks all keys once more, and ends the test.
#[track_caller]
fn end(mut admin: Admin<'_>, mut data: Data<'_>) {
    admin.lab.root.set_reliable(true);
    admin.await_moves();
    data.check_all();
    admin.lab.end();
}

/// `TestStaticShards`: with one of two groups down, exactly the shards of the other are served.
pub fn static_shards_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): static shards", true, None);
    let config = lab.admin().join(&[A]).join(&[B]).await_moves().query(None);
    let mut data = Data::put(lab, 10, 20);
    data.check_all();
    lab.check_logs();

    let values = &data.values;
    let served =
        served_without(lab, B, 10, 0, |key| lab.client().check(&key.to_string(), &values[key]));
    let owned = keys_of(&config, A);
    assert!(
        served == owned && owned.len() == SHARDS / 2,
        "the keys {served:?} were served while group {B} was down, but group {A} owns {owned:?}, \
         which must be half of the keys"
    );
    data.check_all();
    lab.end();
}

/// `TestRejection5A` (2024): a group refuses the keys of another group.
pub fn rejection_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): rejection by the wrong group", true, None);
    let config = lab.admin().join(&[A]).join(&[B]).await_moves().query(None);
    let mut data = Data::put(lab, 10, 20);
    data.check_all();
    data.check_rejection(&config);
    lab.end();
}

/// `TestJoinLeave`: a group that has left is not needed any more.
pub fn join_leave_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): join then leave", true, None);
    let (mut admin, mut data) = begin(lab, 10, 5);
    data.check_all();

    admin.join(&[B]);
    data.check_and_append();

    admin.leave(&[A]);
    data.check_and_append();

    sleep_ms(1000);
    admin.await_moves();
    lab.check_logs();
    lab.crash_group(A);
    lab.set_hint("the group that left a second ago is down. Had its shards arrived by then?");
    data.check_all();
    lab.end();
}

/// `TestSnapshot`: snapshots include the shards that have migrated, so those shards survive the
/// crash of all groups.
pub fn snapshot_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): snapshots, join, and leave", true, Some(1000));
    let (mut admin, mut data) = begin(lab, 30, 20);
    data.check_all();

    admin.join(&[B]).join(&[C]).leave(&[A]);
    data.check_and_append();

    admin.leave(&[B]).join(&[A]);
    data.check_and_append();
    sleep_ms(1000);
    data.check_all();
    sleep_ms(1000);
    lab.check_logs();

    restart_all(lab);
    end(admin, data);
}

fn restart_all(lab: &Lab) {
    for group in ALL {
        lab.crash_group(group);
    }
    for group in ALL {
        lab.start_group(group);
    }
}

/// `TestMissChange`: servers that were down during moves catch up.
pub fn miss_change_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): servers miss configuration changes", true, Some(1000));
    let crash_in_each = |i| ALL.into_iter().for_each(|group| lab.group(group).crash1(i));
    let start_in_each = |i| ALL.into_iter().for_each(|group| lab.start_server(group, i));
    let (mut admin, mut data) = begin(lab, 10, 20);
    data.check_all();

    admin.join(&[B]);
    crash_in_each(0);
    admin.join(&[C]).leave(&[B]).leave(&[A]);
    data.check_and_append();

    admin.join(&[B]);
    data.check_and_append();

    admin.await_moves();
    start_in_each(0);
    data.check_and_append();

    sleep_ms(2000);
    crash_in_each(1);
    admin.join(&[A]).leave(&[C]);
    data.check_and_append();

    admin.await_moves();
    start_in_each(1);
    end(admin, data);
}

/// `TestConcurrent1`: each append takes effect once, while groups join, leave and crash.
pub fn concurrent1_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): concurrent puts and configuration changes", true, Some(100));
    let (mut admin, mut data) = begin(lab, 10, 5);
    data.append_during(pause_ms(25, 10), || {
        sleep_ms(150);
        admin.join(&[B]);
        sleep_ms(500);
        admin.join(&[C]);
        sleep_ms(500);
        admin.leave(&[A]);

        lab.crash_group(A);
        sleep_ms(100);
        lab.crash_group(B);
        sleep_ms(100);
        lab.crash_group(C);
        admin.leave(&[C]);
        sleep_ms(100);

        for group in ALL {
            lab.start_group(group);
        }
        sleep_ms(100);
        admin.join(&[A]).leave(&[B]);
        sleep_ms(500);
        admin.join(&[B]);
        sleep_ms(1000);
    });
    end(admin, data);
}

/// `TestConcurrent2`: like `concurrent1_4b`, but without snapshots, so that a restart applies all
/// moves again.
pub fn concurrent2_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): more concurrent puts and configuration changes", true, None);
    let mut admin = lab.admin();
    admin.join(&[B]).join(&[A]).join(&[C]);
    let mut data = Data::put(lab, 10, 1);
    data.append_during(pause_ms(200, 50), || {
        admin.leave(&[A]).leave(&[C]);
        sleep_ms(3000);
        admin.join(&[A]).join(&[C]).leave(&[B]);
        sleep_ms(3000);
        admin.join(&[B]).leave(&[A]).leave(&[C]);
        sleep_ms(3000);
        lab.crash_group(B);
        lab.crash_group(C);
        sleep_ms(1000);
        lab.start_group(B);
        lab.start_group(C);
        sleep_ms(2000);
    });
    end(admin, data);
}

/// `TestConcurrent3`: all groups crash again and again, at any point of a move.
pub fn concurrent3_4b(shards: Shards) {
    let name = "(4B): concurrent configuration change and restart";
    let lab = &Lab::new(shards, name, true, Some(300));
    let (mut admin, mut data) = begin(lab, 10, 1);
    data.append_during(pause_ms(80, 0), || {
        let pause = || sleep_ms(lab.root.random.range(0..=899));
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(12) {
            admin.join(&[C]).join(&[B]);
            pause();
            restart_all(lab);
            pause();
            admin.leave(&[B]).leave(&[C]);
            pause();
        }
        sleep_ms(2000);
    });
    end(admin, data);
}

/// `TestUnreliable1`: moves on a network that loses messages.
pub fn unreliable1_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): unreliable 1", false, Some(100));
    let (mut admin, mut data) = begin(lab, 10, 5);
    admin.join(&[B]).join(&[C]).leave(&[A]);
    (0..2).for_each(|_| data.check_and_append());
    admin.join(&[A]).leave(&[B]);
    (0..2).for_each(|_| data.check_all());
    end(admin, data);
}

/// Lets groups join and leave for some seconds, and then makes the network reliable.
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
    admin.await_moves();
    admin.lab.root.set_reliable(true);
}

/// `TestUnreliable2`: an append that is repeated at the shard's new group takes effect once.
pub fn unreliable2_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): unreliable 2", false, Some(100));
    let (mut admin, mut data) = begin(lab, 10, 5);
    data.append_during(pause_ms(1, 0), || join_and_leave(&mut admin));
    lab.end();
}

/// `TestUnreliable3`: like `unreliable2_4b`, but the clients share their keys.
pub fn unreliable3_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): unreliable 3", false, Some(100));
    let (mut admin, _) = begin(lab, 10, 5);
    let random = &lab.root.random;
    let done = &AtomicBool::new(false);
    let run_client = || {
        let mut client = lab.client();
        while !done.load(SeqCst) {
            let key = &random.below(10).to_string();
            match random.below(100) {
                0..50 => client.append(key, &random.text(5)),
                50..55 => client.put(key, &random.text(5)),
                _ => drop(client.get(key)),
            }
            sleep(pause_ms(1, 0));
        }
    };
    rt::scope(|scope| {
        let _stop = StopOnDrop(done);
        for _ in 0..10 {
            scope.spawn(run_client);
        }
        join_and_leave(&mut admin);
    });
    lab.end();
}

/// A scene that the course does not have: a whole group is down while it joins and leaves again.
pub fn missed_configs_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B, scene): a group misses configurations", true, None);
    let (mut admin, mut data) = begin(lab, 10, 5);
    lab.crash_group(B);
    admin.join(&[B]);
    sleep_ms(1000);
    admin.leave(&[B]);
    lab.start_group(B);
    lab.set_hint("a group that was down must apply the configurations that it missed one by one");
    admin.await_moves();
    data.check_all();
    lab.end();
}

/// A scene that the course does not have: clerks repeat their appends at the shards' new group, as
/// if the replies of the old group had been lost.
pub fn repeat_after_move_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B, scene): appends are repeated after a move", true, None);
    let (mut admin, mut data) = begin(lab, 10, 5);
    let mut appends = lab.overhear(|| {
        for (key, value) in data.values.iter_mut().enumerate() {
            lab.client().append(&key.to_string(), "once");
            *value += "once";
        }
    });
    appends
        .retain(|request| request.from >= FIRST_CLERK && lab.servers_of(A).contains(&request.to));
    admin.join(&[B]).leave(&[A]);
    sleep_ms(1000);
    admin.await_moves();
    data.check_all();

    let to_each = |request: &Overheard| {
        lab.servers_of(B).map(|to| Overheard { to, ..request.clone() }).collect()
    };
    lab.repeat(&appends.iter().flat_map::<Vec<_>, _>(to_each).collect::<Vec<_>>());
    sleep_ms(500);
    lab.set_hint("the record of the clerks' requests must move with its shard");
    data.check_all();
    lab.end();
}

/// An additional test that the course does not have. It captures the messages of one shard
/// migration, and delivers them again at three points: after that migration, after the shards have
/// moved back, and while the same shards are about to migrate a second time.
pub fn late_handover_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B, scene): late messages of a move", true, None);
    let (mut admin, mut data) = begin(lab, 10, 5);
    let mut handover = lab.overhear(|| {
        admin.join(&[B]);
        sleep_ms(1000);
        admin.await_moves();
        data.check_and_append();
    });
    // Keep only the messages of the migration. A group receives those from outside: from the other
    // group, or from the controller.
    let comes_from_outside = |request: &Overheard, group| {
        let servers = lab.servers_of(group);
        servers.contains(&request.to) && !servers.contains(&request.from)
    };
    handover.retain(|request| request.from < FIRST_CLERK);
    handover.retain(|request| comes_from_outside(request, A) || comes_from_outside(request, B));
    let repeat = || {
        lab.repeat(&handover);
        sleep_ms(500);
    };

    repeat();
    lab.set_hint("the messages of a finished move arrived again, and must change nothing");
    data.check_and_append();

    admin.leave(&[B]);
    sleep_ms(1000);
    admin.await_moves();
    data.check_and_append();
    repeat();
    lab.set_hint(
        "the messages of an earlier move arrived again: compare their configuration's number",
    );
    data.check_and_append();

    lab.crash_group(A);
    admin.join(&[B]);
    sleep_ms(1000);
    repeat();
    lab.start_group(A);
    end(admin, data);
}

/// `TestChallenge1Delete`: a group deletes the shards that have moved to another group.
pub fn challenge1_delete_4b(shards: Shards) {
    const BYTES_MAX: u64 = 117_000;
    let lab = &Lab::new(shards, "(4B): shard deletion (challenge 1)", true, Some(1));
    let (mut admin, mut data) = begin(lab, 30, 1000);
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

    let bytes: u64 = ALL.iter().map(|&group| lab.group(group).total_size()).sum();
    assert!(
        bytes <= BYTES_MAX,
        "the groups keep {bytes} bytes, more than {BYTES_MAX}: delete a shard once its new group has it"
    );
    end(admin, data);
}

/// `TestChallenge2Unaffected`: shards that stay are served while others cannot move.
pub fn challenge2_unaffected_4b(shards: Shards) {
    let lab = &Lab::new(shards, "(4B): unaffected shard access (challenge 2)", false, Some(100));
    let (mut admin, mut data) = begin(lab, 10, 3);
    let config = admin.join(&[B]).await_moves().query(None);
    sleep_ms(1000);
    data.use_keys_of(&config, B);

    lab.crash_group(A);
    admin.leave(&[A]);
    sleep_ms(1000);
    lab.set_hint("a shard that stays must be served while its group waits for other shards");
    data.use_keys_of(&config, B);
    lab.end();
}

/// `TestChallenge2Partial`: shards that have arrived are served while others cannot move.
pub fn challenge2_partial_4b(shards: Shards) {
    let name = "(4B): partial migration shard access (challenge 2)";
    let lab = &Lab::new(shards, name, false, Some(100));
    let mut admin = lab.admin();
    let config = admin.join(&ALL).await_moves().query(None);
    sleep_ms(1000);
    let mut data = Data::put(lab, 10, 3);

    lab.crash_group(A);
    admin.leave(&[A, C]);
    sleep_ms(1000);
    lab.set_hint(
        "a shard must be served when it arrives, even if its group waits for other shards",
    );
    data.use_keys_of(&config, C);
    lab.end();
}

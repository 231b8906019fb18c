//! Keys and locks expire on time while leaders are killed.
//!
//! The tests "with wrong clocks" set every node's wall clock wrong by up to an hour, anew at each start.
//! `OARLOCK_FAILOVERS=100` kills that many leaders, and `OARLOCK_SEED` chooses other clocks.

use std::thread;
use std::time::{Duration, Instant, SystemTime};

use oarlock::kvserver::{Answer, Clerk, Op};
use redis::Commands as _;

use crate::support::commands::{clerk, query, run_at};
use crate::support::processes::{Nodes, PATIENCE, Start, is_simulated, wait_for};

const LATE_MAX: Duration = Duration::from_secs(1);

/// If the test's write and read together take longer than this, the test assumes that the cluster
/// was unavailable. Such an outage does not count towards the lateness of an expiry.
const OUTAGE_MIN: Duration = Duration::from_millis(100);

fn number_from(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Draws how many seconds a node's wall clock is ahead.
type Clock = fn(&mut fastrand::Rng) -> i32;

fn right_clock(_: &mut fastrand::Rng) -> i32 {
    0
}

fn wrong_clock(random: &mut fastrand::Rng) -> i32 {
    // Often a majority agrees on a wrong time.
    [-3600, 3600, random.i32(-3600..3600)][random.usize(..3)]
}

/// A key that must expire between two known moments.
struct Expiring {
    key: String,
    earliest: Instant,
    latest: Instant,
    outages: Duration,
    is_gone: bool,
}

/// Sets keys with a time to live, and checks when they expire.
fn watch_keys(mut clerk: Clerk, mut random: fastrand::Rng, is_over: impl Fn() -> bool) {
    let (mut keys, mut count, mut latest) = (Vec::<Expiring>::new(), 0, Duration::ZERO);
    while !is_over() || keys.iter().any(|key| !key.is_gone) {
        let began = Instant::now();
        if !is_over() && random.u32(..8) == 0 {
            count += 1;
            let (key, time) = (count.to_string(), Duration::from_millis(random.u64(1..3000)));
            clerk.put_expiring_until(key.as_bytes(), b"v", time, began + PATIENCE).unwrap();
            let (earliest, latest) = (began + time, Instant::now() + time);
            keys.push(Expiring { key, earliest, latest, outages: Duration::ZERO, is_gone: false });
        }
        let gets = keys.iter().map(|key| Op::Get { key: key.key.as_str().into() }).collect();
        let answers = clerk.execute_until(gets, began + PATIENCE).unwrap();
        let answered = Instant::now();
        if keys.iter().any(|key| !key.is_gone && began > key.latest + key.outages + LATE_MAX / 2) {
            // A key is overdue. The reason may be a stalled disk, which counts as an outage but
            // does not delay reads. So make a write to detect it.
            clerk.put("probe", "");
        }
        let took = began.elapsed();
        for (key, answer) in keys.iter_mut().zip(&*answers) {
            if *answer == Answer::Nil {
                assert!(
                    answered >= key.earliest,
                    "{} is {:?} early",
                    key.key,
                    key.earliest - answered
                );
                key.is_gone = true;
            } else {
                assert!(!key.is_gone, "{} is back", key.key);
                let late = began.saturating_duration_since(key.latest);
                assert!(late <= LATE_MAX + key.outages, "{} is {late:?} late", key.key);
                latest = latest.max(late);
                key.outages += if took > OUTAGE_MIN { took } else { Duration::ZERO };
            }
        }
        keys.retain(|key| !key.is_gone || began < key.latest + 3 * LATE_MAX);
        thread::sleep(Duration::from_millis(5));
    }
    println!("{count} keys; the latest was seen {latest:?} after its time, outages included");
}

/// Repeatedly acquires a lock, and releases it or lets it expire. Returns the fencing number of
/// each acquisition, together with the interval in which the lock was held.
fn hold_lock(mut clerk: Clerk, is_over: impl Fn() -> bool) -> Vec<(u64, Instant, Instant)> {
    let mut held = Vec::new();
    while !is_over() {
        let deadline = Instant::now() + PATIENCE;
        let lock = clerk.try_lock(b"lock", Duration::from_millis(200), deadline).unwrap();
        let taken = Instant::now();
        thread::sleep(Duration::from_millis(10));
        let Some(lock) = lock else { continue };
        let (number, mut until) = (lock.fencing_number(), lock.valid_until());
        if number % 2 == 0 {
            until = until.min(Instant::now());
            clerk.unlock(lock, deadline).unwrap();
        }
        held.push((number, taken, until));
    }
    held
}

#[virtual_time::test]
fn keys_and_locks_expire_on_time_through_failovers() {
    check_expiry_through_failovers(right_clock);
}

#[virtual_time::test]
fn keys_and_locks_expire_on_time_through_failovers_with_wrong_clocks() {
    check_expiry_through_failovers(wrong_clock);
}

fn check_expiry_through_failovers(clock: Clock) {
    // In virtual time, use the simulation's seed. That one seed then reproduces both the clock
    // offsets and the order of the threads.
    let unless_requested =
        if is_simulated() { virtual_time::DEFAULT_SEED } else { fastrand::u64(..) };
    let seed = virtual_time::requested_seed().unwrap_or(unless_requested);
    println!("OARLOCK_SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let clocks_ahead = [(); 3].map(|()| clock(&mut random));
    let args = ["--snapshot-log-bytes", "65536"].map(str::to_owned).to_vec();
    let mut nodes = Nodes::start_in(
        tempfile::tempdir().unwrap(),
        Start { args, clocks_ahead, ..Start::default() },
    );
    let watcher = clerk(&nodes, 1..=3);
    let times = random.fork();
    let lockers = [clerk(&nodes, 1..=3), clerk(&nodes, 1..=3)];
    let mut held = thread::scope(|scope| {
        let killer = scope.spawn(|| {
            let mut leader = nodes.leadership();
            for _ in 0..number_from("OARLOCK_FAILOVERS").unwrap_or(4) {
                thread::sleep(Duration::from_millis(random.u64(100..700)));
                nodes.kill(leader.id);
                nodes.start_node_with_clock_ahead(leader.id, clock(&mut random));
                leader = nodes.leadership_after(leader);
            }
        });
        let is_over = || killer.is_finished();
        thread::scope(|scope| {
            let lockers = lockers.map(|clerk| scope.spawn(move || hold_lock(clerk, is_over)));
            watch_keys(watcher, times, is_over);
            lockers.map(|locker| locker.join().unwrap()).concat()
        })
    });
    held.sort_unstable();
    println!("the lock was held {} times", held.len());
    assert!(!held.is_empty());
    for ((earlier, _, until), (later, taken, _)) in held.iter().zip(&held[1..]) {
        assert!(earlier < later && until <= taken, "{earlier} and {later} held the lock at once");
    }
}

#[virtual_time::test]
fn a_lock_keeps_its_holder_through_failovers_until_it_expires() {
    const TIME_TO_LIVE: Duration = Duration::from_secs(10);

    let mut nodes = Nodes::start();
    let mut holder = clerk(&nodes, 1..=3);
    let mut rival = clerk(&nodes, 1..=3);
    let try_lock = |clerk: &mut Clerk| {
        clerk.try_lock(b"lock", TIME_TO_LIVE, Instant::now() + PATIENCE).unwrap()
    };
    let held = try_lock(&mut holder).expect("the lock is free");

    let mut leader = nodes.leadership();
    let mut failovers = 0;
    let taken = wait_for("the rival gets the lock", || {
        if failovers < 2 {
            nodes.kill(leader.id);
            nodes.start_node(leader.id);
            leader = nodes.leadership_after(leader);
            failovers += 1;
        }
        try_lock(&mut rival)
    });

    assert!(Instant::now() >= held.valid_until(), "the lock has two holders");
    assert!(taken.fencing_number() > held.fencing_number());
}

#[virtual_time::test]
fn restart_of_all_nodes_keeps_the_time_that_has_passed_while_idle() {
    check_restart_of_all_nodes(right_clock);
}

#[virtual_time::test]
fn restart_of_all_nodes_keeps_the_time_with_wrong_clocks() {
    check_restart_of_all_nodes(wrong_clock);
}

fn check_restart_of_all_nodes(clock: Clock) {
    let mut nodes = Nodes::start();
    let (mut connection, began) = (nodes.redis(nodes.leader()), Instant::now());
    wait_for("a write", || connection.set_ex::<_, _, ()>("k", "v", 1000).ok());
    let applied = || nodes.status(1)?["members"][0]["status"]["last_applied"].as_u64();
    let first = wait_for("a status", applied);
    wait_for("ticks", || applied().filter(|last| *last >= first + 5));
    (1..=3).for_each(|id| nodes.kill(id));
    let mut random = fastrand::Rng::with_seed(1);
    (1..=3).for_each(|id| nodes.start_node_with_clock_ahead(id, clock(&mut random)));
    let left =
        clerk(&nodes, 1..=3).time_to_live_until(b"k", Instant::now() + PATIENCE).unwrap().unwrap();
    assert!(left + began.elapsed() >= Duration::from_secs(1000), "early: {left:?}");
    assert!(left <= Duration::from_millis(999_500), "late: {left:?}");
}

#[virtual_time::test]
fn next_leader_expires_a_key_though_nothing_is_written() {
    let mut nodes = Nodes::start();
    let mut clerk = clerk(&nodes, 1..=3);
    let leader = nodes.leader();
    let began = Instant::now();
    clerk.put_expiring_until(b"k", b"v", Duration::from_secs(1), began + PATIENCE).unwrap();
    nodes.kill(leader);
    wait_for("it expires", || clerk.get("k").is_empty().then_some(()));
    assert!(began.elapsed() >= Duration::from_secs(1));
}

/// Three nodes, of which the last has a clock that is two hours ahead.
fn nodes_with_one_clock_ahead() -> Nodes {
    let start = Start { clocks_ahead: [0, 0, 2 * 3600], ..Start::default() };
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    nodes.wait_for_bootstrap();
    nodes
}

/// Sets each of the `keys` to expire at an absolute time one hour ahead of the correct clock.
/// Checks that each key's time to live is then about an hour.
#[track_caller]
fn assert_absolute_expiries_hold(
    redis: &mut redis::Connection,
    keys: impl Iterator<Item = String>,
) {
    for key in keys {
        let in_an_hour = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
        let set = format!("SET {key} v EXAT {in_an_hour}");
        wait_for("a write", || query::<()>(redis, &set).ok());
        let left: i64 = wait_for("a read", || redis.ttl(&key).ok());
        assert!((3500..3700).contains(&left), "{key} has {left} s to live");
    }
}

#[virtual_time::test]
fn group_whose_only_replica_has_a_wrong_clock_follows_the_clocks_of_the_cluster() {
    let nodes = nodes_with_one_clock_ahead();
    let mut redis = nodes.redis(nodes.leader());
    for command in ["group replicas 1", "group add", "group add"] {
        run_at(&nodes, 1, command);
    }

    let list = run_at(&nodes, 1, "group list");
    let is_led_by_3 = |row: &str| row.split_whitespace().nth(1) == Some("3");
    assert!(list.lines().skip(2).any(is_led_by_3), "no further group is on node 3: {list}");
    assert_absolute_expiries_hold(&mut redis, (0..20).map(|number| number.to_string()));
}

#[virtual_time::test]
fn two_nodes_that_restart_use_the_earlier_of_their_clocks() {
    let mut nodes = nodes_with_one_clock_ahead();
    (1..=3).for_each(|id| nodes.kill(id));
    (2..=3).for_each(|id| nodes.start_node(id));
    assert_absolute_expiries_hold(&mut nodes.redis(3), ["k".to_owned()].into_iter());
}

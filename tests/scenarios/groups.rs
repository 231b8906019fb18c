//! Clusters with several groups, whose slots move while clients work.
//!
//! With two groups, the key `a` and all keys with the tag `{a}` are in the second group, and the
//! key `b` is in the first.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Commands as _, Connection, FromRedisValue, Value};

use crate::links::Links;
use crate::support::commands::{assert_fails_at, execute, fencing_number, query, run_at};
use crate::support::machine;
use crate::support::processes::{Nodes, info_number, is_simulated, oarlock, run, run_ok, wait_for};

/// The number of keys that [`filled_cluster`] writes.
const KEYS: usize = 500;

#[track_caller]
fn assert_refused(redis: &mut Connection, line: &str, reason: &str) {
    let error = query::<String>(redis, line).unwrap_err().to_string();
    assert!(error.contains(reason), "{line}: {error}");
}

/// Waits until `oarlock group list` shows these numbers of keys for the groups, in their order.
#[track_caller]
pub(crate) fn wait_for_keys_per_group(nodes: &Nodes, expected: &[&str]) {
    wait_for("the keys are in their groups", || {
        let list = run_at(nodes, 1, "group list");
        let counts = list.lines().skip(1).filter_map(|row| row.split_whitespace().nth(2));
        counts.take(expected.len()).eq(expected.iter().copied()).then_some(())
    });
}

/// Three nodes with one group, in which `key N` has the value N.
pub(crate) fn filled_cluster() -> Nodes {
    filled(Nodes::start())
}

/// Gives `nodes` the keys of [`filled_cluster`].
pub(crate) fn filled(nodes: Nodes) -> Nodes {
    let pairs: Vec<_> = (0..KEYS).map(|number| (format!("key {number}"), number)).collect();
    let () = nodes.redis(nodes.leader()).mset(&pairs).unwrap();
    nodes
}

/// Waits until all groups serve, and checks that `GET`, `SCAN` and `KEYS` find each key of
/// [`filled_cluster`] exactly once.
#[track_caller]
pub(crate) fn check_keys(redis: &mut Connection) {
    let mut gets = redis::pipe();
    for number in 0..KEYS {
        gets.get(format!("key {number}"));
    }
    let values: Vec<Option<usize>> = wait_for("all groups serve", || gets.query(redis).ok());
    assert!(values.into_iter().eq((0..KEYS).map(Some)));

    let scans = ["MATCH key*", "MATCH key* TYPE string"].map(|options| scan_keys(redis, options));
    for keys in scans.into_iter().chain([query(redis, "KEYS key*").unwrap()]) {
        assert_eq!(keys.len(), KEYS);
        assert_eq!(BTreeSet::from_iter(keys).len(), KEYS, "a key was listed twice");
    }
}

fn scan_keys(redis: &mut Connection, options: &str) -> Vec<String> {
    let mut keys = Vec::new();
    let mut cursor = 0_u64;
    loop {
        let (next_cursor, page): (u64, Vec<String>) =
            query(redis, &format!("SCAN {cursor} {options} COUNT 70")).unwrap();
        keys.extend(page);
        if next_cursor == 0 {
            return keys;
        }
        cursor = next_cursor;
    }
}

/// Appends `entries` entries to the log of the group that owns `a`, and gives `a` a time to live of
/// 1000 s.
fn lengthen_log(redis: &mut Connection, entries: usize) {
    for _ in 0..entries {
        execute(redis, "SET a 1 EX 1000");
    }
}

/// Checks that `a` has kept the time to live that [`lengthen_log`] gave it.
#[track_caller]
fn check_time_to_live(redis: &mut Connection) {
    let seconds: i64 = query(redis, "TTL a").unwrap();
    assert!((800..=1000).contains(&seconds), "{seconds} s to live");
}

/// Stops the clients of a test, even if the test panics.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[virtual_time::test]
fn increments_take_effect_once_while_groups_are_added_and_removed() {
    const COUNTERS_PER_NODE: usize = 20;

    let _machine = machine::reserve();
    let nodes = &filled_cluster();
    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop_clients = SetOnDrop(done);

        // One client at each node increments its own counters, in one pipeline for each round.
        for id in 1..=3 {
            let mut redis = nodes.redis(id);
            let mut increments = redis::pipe();
            for counter in 0..COUNTERS_PER_NODE {
                increments.incr(format!("count {id} {counter}"), 1);
            }
            scope.spawn(move || {
                for round in (1..u64::MAX).take_while(|_| !done.load(Ordering::SeqCst)) {
                    let counts: Vec<u64> = increments.query(&mut redis).unwrap();
                    assert_eq!(counts, [round; COUNTERS_PER_NODE]);
                }
            });
        }

        for change in ["group add", "group add", "group move 0-999 3", "group remove 2"] {
            run_at(nodes, 2, change);
            check_keys(&mut nodes.redis(3));
            assert_eq!(query(&mut nodes.redis(1), "DBSIZE"), Ok(KEYS + 3 * COUNTERS_PER_NODE));
        }
    });

    let removed_dir = nodes.dir_of(1).join("group-2");
    wait_for("the group's directory is deleted", || (!removed_dir.exists()).then_some(()));
}

/// A job of the list `{a}jobs`. About forty fill a chunk.
fn job(number: usize) -> String {
    format!("{number:0100}")
}

fn push_jobs(redis: &mut Connection, numbers: Range<usize>) {
    let () = redis.rpush("{a}jobs", numbers.map(job).collect::<Vec<_>>()).unwrap();
}

#[track_caller]
fn check_jobs(redis: &mut Connection, numbers: Range<usize>) {
    let jobs: Vec<String> = wait_for("the list is served", || redis.lrange("{a}jobs", 0, -1).ok());
    assert!(jobs.into_iter().eq(numbers.map(job)), "the list has other jobs");
}

/// Waits until `INFO` has `line`.
pub(crate) fn wait_for_info(redis: &mut Connection, line: &str) {
    let has_line = |info: String| info.lines().any(|found| found == line).then_some(());
    wait_for(line, || has_line(query(redis, "INFO").ok()?));
}

#[virtual_time::test]
fn a_busy_list_migrates_and_returns_with_its_workers_and_leaks_no_chunk() {
    const JOBS: usize = 5000;

    let _machine = machine::reserve();
    let nodes = &Nodes::start();
    let redis = &mut nodes.redis(nodes.leader());
    push_jobs(redis, 0..JOBS);
    assert_fails_at(nodes, 1, "get {a}jobs", "does not hold a string");

    let mut blocked = nodes.redis(3);
    let done = &AtomicBool::new(false);
    let taken = thread::scope(|scope| {
        let stop_worker = SetOnDrop(done);
        let worker = scope.spawn(|| {
            let redis = &mut nodes.redis(2);
            let mut taken = 0;
            while !done.load(Ordering::SeqCst) {
                push_jobs(redis, JOBS + taken..JOBS + taken + 1);
                let (_, found): (String, String) = query(redis, "BLPOP {a}jobs 0").unwrap();
                assert_eq!(found, job(taken));
                taken += 1;
            }
            taken
        });

        for change in ["group add", "group remove 2"] {
            blocked.send_packed_command(b"BLPOP {a}idle 0\r\n").unwrap();
            wait_for_info(&mut nodes.redis(3), "blocked_clients:1");
            run_at(nodes, 1, change);
            execute(redis, "RPUSH {a}idle wake");
            let woken = Vec::<String>::from_redis_value(blocked.recv_response().unwrap());
            assert_eq!(woken.unwrap(), ["{a}idle", "wake"]);
        }
        drop(stop_worker);
        worker.join().unwrap()
    });

    check_jobs(redis, taken..JOBS + taken);
    execute(redis, "DEL {a}jobs");
    wait_for_info(redis, "used_memory:0");
}

#[virtual_time::test]
fn the_rules_of_redis_cluster_apply_only_while_there_are_several_groups() {
    let nodes = &filled_cluster();
    let redis = &mut nodes.redis(1);

    // No group can be added while another database holds keys.
    let in_database_3 = &mut nodes.redis(2);
    execute(in_database_3, "SELECT 3");
    execute(in_database_3, "SET a 1");
    assert_fails_at(nodes, 1, "group add", "database 3 holds keys");
    execute(in_database_3, "FLUSHDB");
    run_at(nodes, 1, "group add");

    assert_fails_at(nodes, 1, "group remove 1", "stays");
    assert_fails_at(nodes, 1, "group move 5 9", "group 9 is not in the cluster");

    // Only database 0 is available.
    assert_refused(in_database_3, "GET a", "database 0 only");
    assert_refused(redis, "MOVE a 1", "database 0 only");
    assert_refused(redis, "SELECT 1", "database 0 only");

    // A command, a script and a transaction must each stay within one slot.
    assert_refused(redis, "MSET a 1 b 2", "{tag}");
    assert_refused(redis, "EVAL return(redis.call('get','b')) 1 a", "declared keys");
    for line in ["MULTI", "SET a 1", "SET b 1"] {
        execute(redis, line);
    }
    assert_refused(redis, "EXEC", "CrossSlot");
    assert_eq!(redis::pipe().atomic().incr("a", 1).incr("{a}b", 2).query(redis), Ok((1, 2)));

    // `SCRIPT LOAD` and `FLUSHALL` reach all groups.
    let hash: String = query(redis, "SCRIPT LOAD return(redis.call('incr',KEYS[1]))").unwrap();
    assert_eq!(query(redis, &format!("EVALSHA {hash} 1 a")), Ok(2));
    assert_eq!(query(redis, &format!("EVALSHA {hash} 1 b")), Ok(1));
    execute(redis, "FLUSHALL");
    assert_eq!(query(redis, "DBSIZE"), Ok(0));

    // A script that `EVAL` has cached in one group can be called by its hash in another group.
    let seven = "bc70ae583496ef68242126e5f723b4224435af02";
    assert_refused(redis, &format!("EVALSHA {seven} 1 b"), "No matching script");
    execute(redis, "EVAL return(7) 1 a");
    let transaction = redis::pipe().atomic().cmd("EVALSHA").arg(seven).arg(1).arg("b").query(redis);
    assert_eq!(transaction, Ok((7,)));

    let index_before = info_number(redis, "raft_last_index").unwrap();
    run_at(nodes, 1, "group remove 2");
    wait_for("a command may span slots again", || query::<()>(redis, "MSET a 1 b 2").ok());

    // The node must take a snapshot after the removal. Otherwise a restart would replay older log
    // entries, whose placement of replicas still includes the removed group.
    wait_for("the group's removal", || (!nodes.dir_of(1).join("group-2").exists()).then_some(()));
    let index_of = |file: std::fs::DirEntry| {
        file.file_name().to_str()?.strip_suffix(".snap")?.split('-').nth(1)?.parse::<u64>().ok()
    };
    let newest = std::fs::read_dir(nodes.dir_of(1)).unwrap().flatten().filter_map(index_of).max();
    assert!(newest > Some(index_before), "the newest snapshot ends at {newest:?}");
}

#[virtual_time::test]
fn expiry_watches_and_fencing_numbers_stay_correct_across_a_move() {
    let nodes = &filled_cluster();
    let watcher = &mut nodes.redis(1);
    let other = &mut nodes.redis(2);

    // A lock's fencing number derives from the log index. The new group's log will be shorter than
    // this one, so the numbers would decrease after the migration if they depended only on that
    // index.
    lengthen_log(watcher, 200);
    execute(watcher, "SET {a}short 1 PX 3000");
    execute(watcher, "WATCH {a}w");
    let fencing_number_before = fencing_number(nodes, 3, "{a}lock");

    run_at(nodes, 1, "group add");

    assert!(fencing_number(nodes, 3, "{a}lock") > fencing_number_before);
    check_time_to_live(watcher);

    // The transaction that began its `WATCH` before the migration must abort. That must hold even
    // though another client has since watched the same key at the new group.
    for line in ["SET {a}w 1", "DEL {a}w", "WATCH {a}w"] {
        execute(other, line);
    }
    assert_eq!(redis::pipe().atomic().set("{a}w", 2).query(watcher), Ok(Value::Nil));

    wait_for("the key expires", || (query(watcher, "EXISTS {a}short") == Ok(0)).then_some(()));

    // Clerks, which know nothing of groups, find the key too.
    run_at(nodes, 2, "append a 2");
    assert_eq!(run_at(nodes, 3, "get a").trim(), "12");
}

#[virtual_time::test]
fn a_move_continues_after_all_nodes_were_killed_and_groups_follow_membership_changes() {
    let mut nodes = filled_cluster();

    // Kill all nodes in the middle of the migration: as soon as group 1 no longer owns all 16384
    // slots.
    let mut adding = oarlock(["group", "add", "--addr", &nodes.client_addr(1)]).spawn().unwrap();
    wait_for("some slots have moved", || {
        let list = run_at(&nodes, 1, "group list");
        (!list.contains("16384")).then_some(())
    });
    assert!(!is_simulated() || adding.try_wait().unwrap().is_none(), "the move is over already");
    (1..=3).for_each(|id| nodes.kill(id));
    adding.kill().unwrap();
    adding.wait().unwrap();

    let verified = run_ok(&["log", "verify", &nodes.dir_of(1).display().to_string()]);
    assert!(verified.contains("group-2"), "{verified}");

    // A further change waits until the interrupted one has finished.
    (1..=3).for_each(|id| nodes.start_node(id));
    run_at(&nodes, nodes.leader(), "group move 0 2");
    check_keys(&mut nodes.redis(2));

    // A new node replaces all three. It must get the keys of both groups.
    let new = nodes.start_joining();
    nodes.kill(3);
    run_at(&nodes, 1, &format!("member replace 3 {}", nodes.member(new)));
    run_at(&nodes, new, "member remove 1");
    run_at(&nodes, 2, "member remove 2");
    for id in [1, 2] {
        wait_for("a removed node exits", || nodes.ended(id));
    }
    check_keys(&mut nodes.redis(new));
}

#[virtual_time::test]
fn new_cluster_merges_the_groups_of_a_backup_or_of_one_node() {
    let mut nodes = filled_cluster();
    push_jobs(&mut nodes.redis(1), 0..200);
    run_at(&nodes, 1, "group add");

    // The second group gets the longer log, and so the higher fencing numbers.
    lengthen_log(&mut nodes.redis(1), 500);
    let fencing_number_before = fencing_number(&nodes, 1, "{a}lock");

    let leader = nodes.leader();
    let backup = nodes.new_place();
    let survivor = nodes.new_place();
    let output = run_at(&nodes, leader, &format!("backup {}", nodes.dir_of(backup).display()));
    assert!(output.contains("2 groups"), "{output}");

    (1..=3).for_each(|id| nodes.stop(id));
    std::fs::rename(nodes.dir_of(leader), nodes.dir_of(survivor)).unwrap();

    for new in [backup, survivor] {
        let dir = nodes.dir_of(new).display().to_string();
        let output = run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
        assert!(output.contains("2 groups are one now"), "{output}");
        assert!(!output.contains("given up"), "{output}");

        nodes.start_node(new);
        let redis = &mut nodes.redis(new);
        check_keys(redis);
        check_jobs(redis, 0..200);
        check_time_to_live(redis);
        assert!(fencing_number(&nodes, new, "{a}lock") > fencing_number_before);

        // The merged group can be sharded again.
        run_at(&nodes, new, "group add");
        check_keys(redis);
    }
}

#[virtual_time::test]
fn only_the_first_group_add_warns_of_what_changes_for_clients() {
    let nodes = Nodes::start();
    let addr = nodes.client_addr(nodes.leader());
    for is_first in [true, false] {
        let output = run(&["group", "add", "--addr", &addr]);
        assert!(
            output.status.success() && output.stdout.starts_with(b"group  leader"),
            "{output:?}"
        );

        let remarks = String::from_utf8(output.stderr).unwrap();
        for words in ["CROSSSLOT", "database other than 0", "group remove"] {
            assert_eq!(remarks.contains(words), is_first, "{remarks}");
        }
    }
}

/// The leaders of the first two groups, according to node `id`.
fn two_leaders(nodes: &Nodes, id: usize) -> Option<[usize; 2]> {
    let list = run_at(nodes, id, "group list");
    let mut leaders = list.lines().skip(1).map(|row| row.split_whitespace().nth(1)?.parse().ok());
    Some([leaders.next()??, leaders.next()??])
}

#[virtual_time::test]
fn slots_move_both_ways_while_the_link_between_the_two_leaders_is_cut() {
    let (nodes, links) = Links::start();
    execute(&mut nodes.redis(nodes.leader()), "MSET a 1 b 2");
    run_at(&nodes, 1, "group add");
    let leaders =
        wait_for("two leaders", || two_leaders(&nodes, 1).filter(|[one, other]| one != other));
    let third = (1..=3).find(|id| !leaders.contains(id)).expect("a third node");

    links.cut(leaders[0], leaders[1]);
    let mut redis = nodes.redis(third);
    for (key, group) in [("a", 1), ("b", 2)] {
        let slot: u16 = query(&mut redis, &format!("CLUSTER KEYSLOT {key}")).unwrap();
        run_at(&nodes, third, &format!("group move {slot} {group}"));
    }

    let values = ["a", "b"].map(|key| wait_for("a read", || redis.get::<_, String>(key).ok()));
    assert_eq!(values, ["1", "2"]);
}

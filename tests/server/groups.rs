//! Several groups, and slots that move between them while clients work.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redis::{Commands as _, Connection, FromRedisValue, RedisResult, Value};

use crate::processes::{Nodes, oarlock, run_err, run_ok, wait_for};

const KEYS: usize = 500;

fn ask<T: FromRedisValue>(redis: &mut Connection, line: &str) -> RedisResult<T> {
    redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).query(redis)
}

#[track_caller]
fn refused(redis: &mut Connection, line: &str, why: &str) {
    let error = ask::<String>(redis, line).unwrap_err().to_string();
    assert!(error.contains(why), "{line}: {error}");
}

/// Runs a command of the program at node `id`.
fn at(nodes: &Nodes, id: usize, run: fn(&[&str]) -> String, line: &str) -> String {
    run(&line.split(' ').chain(["--addr", &nodes.client_addr(id)]).collect::<Vec<_>>())
}

fn filled() -> Nodes {
    let nodes = Nodes::start();
    let pairs: Vec<_> = (0..KEYS).map(|i| (format!("key {i}"), i)).collect();
    let () = nodes.redis(nodes.leader()).mset(&pairs).unwrap();
    nodes
}

/// Checks the keys of [`filled`] by a pipeline, a scan and a list, once every group has a leader.
#[track_caller]
fn check_keys(redis: &mut Connection) {
    let mut gets = redis::pipe();
    (0..KEYS).for_each(|i| _ = gets.get(format!("key {i}")));
    let values: Vec<Option<usize>> = wait_for("all groups serve", || gets.query(redis).ok());
    assert!(values.into_iter().eq((0..KEYS).map(Some)));
    let (mut cursor, mut scanned) = (0_u64, Vec::new());
    loop {
        let (next, keys): (_, Vec<String>) =
            ask(redis, &format!("SCAN {cursor} MATCH key* COUNT 70")).unwrap();
        scanned.extend(keys);
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    for keys in [scanned, ask(redis, "KEYS key*").unwrap()] {
        assert_eq!((keys.len(), BTreeSet::from_iter(keys).len()), (KEYS, KEYS));
    }
}

/// Takes a lock that lies in the second of two groups.
fn fencing_number(nodes: &Nodes, id: usize) -> u64 {
    let (addr, echo) = (nodes.client_addr(id), "echo $OARLOCK_FENCING_NUMBER");
    run_ok(&["lock", "--addr", &addr, "{a}lock", "--", "sh", "-c", echo]).trim().parse().unwrap()
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
fn counts_stay_right_while_groups_come_and_go() {
    let (nodes, done) = (&filled(), &AtomicBool::new(false));
    thread::scope(|scope| {
        let _stop = SetOnDrop(done);
        for id in 1..=3 {
            let (mut redis, mut counts) = (nodes.redis(id), redis::pipe());
            (0..20).for_each(|i| _ = counts.incr(format!("count {id} {i}"), 1));
            scope.spawn(move || {
                for round in (1..u64::MAX).take_while(|_| !done.load(Ordering::SeqCst)) {
                    assert_eq!(counts.query::<Vec<u64>>(&mut redis).unwrap(), [round; 20]);
                }
            });
        }
        for change in ["add", "add", "move 0-999 3", "remove 2"] {
            at(nodes, 2, run_ok, &format!("group {change}"));
            check_keys(&mut nodes.redis(3));
            assert_eq!(ask(&mut nodes.redis(1), "DBSIZE"), Ok(KEYS + 60));
        }
    });
    wait_for("the directory is gone", || (!nodes.dir_of(1).join("group-2").exists()).then_some(()));
}

#[test]
fn several_groups_have_the_rules_of_redis_cluster_and_one_group_has_its_own_again() {
    let nodes = &filled();
    let (redis, other) = (&mut nodes.redis(1), &mut nodes.redis(2));
    let () = ask(other, "SELECT 3").and_then(|()| ask(other, "SET a 1")).unwrap();
    assert!(at(nodes, 1, run_err, "group add").contains("database 3 holds keys"));
    let () = ask(other, "FLUSHDB").unwrap();
    at(nodes, 1, run_ok, "group add");
    for (line, why) in [("group remove 1", "stays"), ("group move 5 9", "group 9 is not")] {
        assert!(at(nodes, 1, run_err, line).contains(why), "{line}");
    }

    refused(other, "GET a", "database 0 only");
    refused(redis, "MOVE a 1", "database 0 only");
    refused(redis, "MSET a 1 b 2", "{tag}");
    refused(redis, "EVAL return(redis.call('get','b')) 1 a", "declared keys");
    for line in ["MULTI", "SET a 1", "SET b 1"] {
        let () = ask(redis, line).unwrap();
    }
    refused(redis, "EXEC", "CrossSlot");
    assert_eq!(redis::pipe().atomic().incr("a", 1).incr("{a}b", 2).query(redis), Ok((1, 2)));
    let hash: String = ask(redis, "SCRIPT LOAD return(redis.call('incr',KEYS[1]))").unwrap();
    assert_eq!(
        ["a", "b"].map(|key| ask(redis, &format!("EVALSHA {hash} 1 {key}"))),
        [Ok(2), Ok(1)]
    );
    assert_eq!(ask(redis, "FLUSHALL").and_then(|()| ask(redis, "DBSIZE")), Ok(0));

    at(nodes, 1, run_ok, "group remove 2");
    wait_for("one group's rules", || ask::<()>(redis, "MSET a 1 b 2").ok());
}

#[test]
fn expiry_watches_and_fencing_numbers_stay_right_across_a_move() {
    let nodes = &filled();
    let (redis, other) = (&mut nodes.redis(1), &mut nodes.redis(2));
    // The first group's log is longer than the second's will be.
    (0..200).for_each(|_| ask::<()>(redis, "SET a 1 EX 1000").unwrap());
    let () = ask(redis, "SET {a}short 1 PX 3000").and_then(|()| ask(redis, "WATCH {a}w")).unwrap();
    let before = fencing_number(nodes, 3);
    at(nodes, 1, run_ok, "group add");
    assert!(fencing_number(nodes, 3) > before);
    assert!((800..=1000).contains(&ask::<i64>(redis, "TTL a").unwrap()));
    for line in ["SET {a}w 1", "DEL {a}w", "WATCH {a}w"] {
        let () = ask(other, line).unwrap();
    }
    assert_eq!(redis::pipe().atomic().set("{a}w", 2).query(redis), Ok(Value::Nil));
    wait_for("the key expires", || (ask(redis, "EXISTS {a}short") == Ok(0)).then_some(()));
    at(nodes, 2, run_ok, "append a 2");
    assert_eq!(at(nodes, 3, run_ok, "get a").trim(), "12");
}

#[test]
fn a_move_goes_on_after_all_nodes_were_killed_and_groups_follow_the_members() {
    let mut nodes = filled();
    let mut adding = oarlock(["group", "add", "--addr", &nodes.client_addr(1)]).spawn().unwrap();
    wait_for("some slots have moved", || {
        let list = at(&nodes, 1, run_ok, "group list");
        (!list.contains("16384")).then_some(())
    });
    (1..=3).for_each(|id| nodes.kill(id));
    adding.kill().and_then(|()| adding.wait()).unwrap();
    assert!(run_ok(&["log", "verify", &nodes.dir_of(1).display().to_string()]).contains("group-2"));
    (1..=3).for_each(|id| nodes.start_node(id));
    at(&nodes, nodes.leader(), run_ok, "group move 0 2");
    check_keys(&mut nodes.redis(2));

    let new = nodes.start_joining();
    nodes.kill(3);
    at(&nodes, 1, run_ok, &format!("member replace 3 {}", nodes.member(new)));
    at(&nodes, new, run_ok, "member remove 1");
    at(&nodes, 2, run_ok, "member remove 2");
    for id in [1, 2] {
        wait_for("a removed node ends", || nodes.ended(id));
    }
    check_keys(&mut nodes.redis(new));
}

#[test]
fn a_backup_or_one_node_of_several_groups_becomes_a_cluster_of_one_group() {
    let mut nodes = filled();
    at(&nodes, 1, run_ok, "group add");
    // The second group's log is longer than the first's.
    let redis = &mut nodes.redis(1);
    (0..500).for_each(|_| ask::<()>(redis, "SET a 1 EX 1000").unwrap());
    let (before, asked) = (fencing_number(&nodes, 1), nodes.leader());
    let [backup, survivor] = [nodes.new_place(), nodes.new_place()];
    let said = at(&nodes, asked, run_ok, &format!("backup {}", nodes.dir_of(backup).display()));
    assert!(said.contains("2 groups"), "{said}");
    (1..=3).for_each(|id| nodes.stop(id));
    std::fs::rename(nodes.dir_of(asked), nodes.dir_of(survivor)).unwrap();

    for new in [backup, survivor] {
        let dir = nodes.dir_of(new).display().to_string();
        let said = run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
        assert!(said.contains("2 groups are one now") && !said.contains("given up"), "{said}");
        nodes.start_node(new);
        let redis = &mut nodes.redis(new);
        check_keys(redis);
        assert!((800..=1000).contains(&ask::<i64>(redis, "TTL a").unwrap()));
        assert!(fencing_number(&nodes, new) > before);
        at(&nodes, new, run_ok, "group add");
        check_keys(redis);
    }
}

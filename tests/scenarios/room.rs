//! Tests the memory limit from the clients' side: how much data fits below `maxmemory`, and which
//! commands may still add data to a full store.

use redis::Commands as _;

use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, info_number, wait_for};

fn cluster_with(settings: &str) -> (Nodes, redis::Connection) {
    let nodes = Nodes::start();
    let mut redis = nodes.redis(nodes.leader() % 3 + 1);
    let line = format!("CONFIG SET reserve-keys notes:* {settings}");
    let line = line.trim_end();
    query::<()>(&mut redis, line).unwrap();
    (nodes, redis)
}

fn is_refused(redis: &mut redis::Connection, line: &str) -> bool {
    query::<()>(redis, line).is_err_and(|error| error.code() == Some("OOM"))
}

#[virtual_time::test]
fn a_connection_that_has_taken_a_job_may_add_to_a_full_store() {
    let (nodes, mut producer) = cluster_with("maxmemory 100kb");
    let gateway = Gateway::start(&addrs_of(&nodes), "");
    execute(&mut producer, "RPUSH small 1 2 3 4");
    let push = format!("APPEND notes {}", "j".repeat(1000));
    assert!((0..110).any(|_| is_refused(&mut producer, &push)));

    for take in ["BLPOP small 0", "EVAL return(redis.call('lpop','small')) 0"] {
        for mut worker in [nodes.redis(1), gateway.redis()] {
            assert!(is_refused(&mut worker, &push), "before {take}");
            execute(&mut worker, take);
            execute(&mut worker, &push);
        }
    }
    assert!(is_refused(&mut producer, &push));
    execute(&mut producer, "SET notes:1 done");
}

/// Sends `push` until the store refuses it, and returns how often it was accepted.
fn fill(producer: &mut redis::Connection, push: &str) -> usize {
    (0..200).position(|_| is_refused(producer, push)).expect("the store gets full")
}

#[virtual_time::test]
fn a_retry_on_another_connection_is_accepted_although_producers_keep_the_store_full() {
    let (nodes, mut admin) = cluster_with("maxmemory 1mb reserve-users nobody");
    let gateway = Gateway::start(&addrs_of(&nodes), "");
    let push = format!("LPUSH jobs {}", "j".repeat(10_000));

    let at_node = [(); 3].map(|()| nodes.redis(nodes.leader()));
    for [mut producer, mut worker, mut child] in [at_node, [(); 3].map(|()| gateway.redis())] {
        for round in 0..40 {
            fill(&mut producer, &push);
            execute(&mut worker, "BRPOP jobs 0");
            let accepted = fill(&mut producer, &push);
            assert!(accepted <= 2, "a refused producer has added {accepted} jobs in place of one");
            assert!(!is_refused(&mut child, &push), "round {round}");
            execute(&mut worker, "BRPOP jobs 0");
        }
        let used = info_number(&mut admin, "used_memory").unwrap();
        assert!(used < 1_100_000, "{used}");
    }
}

#[virtual_time::test]
fn producers_that_reconnect_leave_space_for_the_retries_at_a_workers_gateway() {
    let (nodes, _) = cluster_with("maxmemory 1mb reserve-users nobody");
    let gateway = Gateway::start(&addrs_of(&nodes), "");
    let mut worker = gateway.redis();
    let push = format!("LPUSH jobs {}", "j".repeat(10_000));

    for round in 0..20 {
        fill(&mut nodes.redis(1), &push);
        execute(&mut worker, "BRPOP jobs 0");
        fill(&mut nodes.redis(1), &push);
        assert!(!is_refused(&mut gateway.redis(), &push), "round {round}");
        execute(&mut worker, "BRPOP jobs 0");
    }
}

#[virtual_time::test]
fn a_user_in_reserve_users_can_write_after_producers_have_used_up_their_reserve() {
    let (nodes, mut producer) = cluster_with("maxmemory 1mb reserve-users nobody");
    execute(&mut producer, "ACL SETUSER worker on >secret ~* &* +@all");
    let file = nodes.path().join("worker.password");
    std::fs::write(&file, "secret\n").unwrap();
    let gateway = Gateway::to(&nodes, &format!("--user worker --password-file {}", file.display()));
    let mut at_node = nodes.redis(nodes.leader());
    execute(&mut at_node, "AUTH worker secret");
    let mut workers = [at_node, gateway.redis()];

    // The `SREM` makes the producer count as a consumer.
    execute(&mut producer, "SADD online a b");
    execute(&mut producer, "SREM online a");
    let push = format!("LPUSH jobs {}", "j".repeat(10_000));
    fill(&mut producer, &push);
    for worker in &mut workers {
        assert!(is_refused(worker, &push));
    }

    execute(&mut producer, "CONFIG SET reserve-users worker");
    for worker in &mut workers {
        wait_for("the node has applied the setting", || (!is_refused(worker, &push)).then_some(()));
    }
    assert!(is_refused(&mut producer, &push));
}

#[virtual_time::test]
fn a_change_of_groups_evicts_nothing_and_refuses_nothing() {
    let (nodes, mut redis) = cluster_with("maxmemory 4mb maxmemory-policy allkeys-lru");
    let pairs: Vec<_> = (0..1000).map(|nth| (format!("session:{nth}"), "s".repeat(1000))).collect();
    let () = redis.mset(&pairs).unwrap();
    let () = redis.rpush("jobs", vec!["j".repeat(400); 1000]).unwrap();

    for change in ["group add", "group add", "group remove 2"] {
        run_at(&nodes, 1, change);
        assert_eq!(query(&mut redis, "DBSIZE"), Ok(1001), "after {change}");
    }
    assert_eq!(info_number(&mut redis, "evicted_keys"), Some(0));
}

#[virtual_time::test]
fn no_touch_does_not_count_accesses_and_a_renamed_key_keeps_its_access_count() {
    let (nodes, mut redis) = cluster_with("maxmemory 4mb maxmemory-policy allkeys-lfu");
    let mut scanner = nodes.redis(1);
    execute(&mut scanner, "CLIENT NO-TOUCH ON");
    execute(&mut redis, "MSET hot 1 scanned 1");
    let frequency =
        |redis: &mut _, key| query::<u64>(redis, &format!("OBJECT FREQ {key}")).unwrap();
    let at_first = frequency(&mut redis, "scanned");

    for _ in 0..300 {
        execute(&mut redis, "GET hot");
        execute(&mut scanner, "GET scanned");
    }
    assert_eq!(frequency(&mut redis, "scanned"), at_first);
    let hot_frequency = frequency(&mut redis, "hot");
    assert!(hot_frequency > at_first + 1, "{hot_frequency}");

    execute(&mut redis, "RENAME hot renamed");
    assert_eq!(frequency(&mut redis, "renamed"), hot_frequency);
}

#[virtual_time::test]
fn scripts_and_functions_have_the_names_of_valkey_and_there_is_no_module() {
    let (_nodes, mut redis) = cluster_with("");
    assert_eq!(query(&mut redis, "EVAL return(server.call('incr','n')) 0"), Ok(1));
    let library = "#!lua name=a\nserver.register_function('f', function() return server.call('incr', 'n') end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut redis).unwrap();
    assert_eq!(query(&mut redis, "FCALL f 0"), Ok(2));
    assert_eq!(query(&mut redis, "MODULE LIST"), Ok(Vec::<String>::new()));
}

#[virtual_time::test]
fn a_key_whose_absolute_time_has_passed_in_an_outage_is_never_read_again() {
    let (mut nodes, mut redis) = cluster_with("");
    let (now, _): (u64, u64) = query(&mut redis, "TIME").unwrap();
    execute(&mut redis, &format!("SET code 1 EXAT {}", now + 4));
    execute(&mut redis, "SET lease 1 EX 1000");

    (1..=3).for_each(|id| nodes.kill(id));
    let since_epoch = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    wait_for("the time has passed", || (since_epoch() > now + 4).then_some(()));
    (1..=3).for_each(|id| nodes.start_node(id));

    let values = wait_for("a read", || nodes.redis(1).mget(&["code", "lease"]).ok());
    assert_eq!((None::<u64>, Some(1_u64)), values);
}

#[virtual_time::test]
fn the_step_budget_of_a_script_allows_55_000_writes_of_three_keys() {
    let (_nodes, mut redis) = cluster_with("");
    let pairs: Vec<String> = (0..3).map(|nth| format!("'k{nth}:'..i,'v'")).collect();
    let script = format!("for i=1,55000 do redis.call('mset',{}) end", pairs.join(","));
    redis::cmd("EVAL").arg(script).arg(0).exec(&mut redis).unwrap();
    assert_eq!(query(&mut redis, "DBSIZE"), Ok(165_000));
}

//! Eviction, while groups are added and nodes are killed.

use std::{mem, thread};

use redis::Commands as _;

use crate::support::commands::{query, run_at};
use crate::support::machine;
use crate::support::processes::{Nodes, info_number, run, run_err, wait_for};

const MAXMEMORY: u64 = 400_000;

#[test]
fn eviction_keeps_the_limit_and_the_keys_that_are_read_and_all_replicas_agree() {
    let mut nodes = Nodes::start();
    let follower = nodes.leader() % 3 + 1;
    let redis = &mut nodes.redis(follower);
    let policy = format!("CONFIG SET maxmemory {MAXMEMORY} maxmemory-policy allkeys-lru");
    query::<()>(redis, &policy).unwrap();
    let mut term = nodes.leadership().term;
    let () = redis.set("hot", "stays").unwrap();

    let mut fill = |rounds: std::ops::Range<u32>| {
        for round in rounds {
            let mut writes = redis::pipe();
            for nth in 0..20 {
                writes.set(format!("cold:{round}:{nth}"), &[0_u8; 1000]);
            }
            writes.exec(redis).unwrap();
            if let Some(value) = query::<Option<String>>(redis, "GET hot").unwrap() {
                assert_eq!(value, "stays");
            } else {
                // The key may be evicted only after a leader change. Its slot stays in group 1, but
                // a new leader of that group does not know that the key was recently read.
                let term_of_write = mem::replace(&mut term, nodes.leadership().term);
                assert!(term > term_of_write, "round {round} has evicted the key that is read");
                let () = redis.set("hot", "stays").unwrap();
            }
        }
        wait_for("the data is within its limit", || {
            info_number(redis, "used_memory").filter(|it| *it <= MAXMEMORY)
        });
    };
    fill(0..60);
    run_at(&nodes, follower, "group add");
    fill(60..120);
    assert!(info_number(redis, "evicted_keys") > Some(1500));
    assert!(query::<u64>(redis, "DBSIZE").unwrap() > 350);

    // A replay of the log has no information about reads.
    nodes.kill(follower);
    nodes.start_node(follower);
    wait_for("the node serves", || query::<()>(&mut nodes.redis(follower), "DBSIZE").ok());
    run_at(&nodes, follower, "verify");
}

#[test]
fn health_finds_a_pause_but_no_fault_in_a_full_cache_and_an_import_evicts_nothing() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let redis = &mut nodes.redis(leader);
    let policy = "CONFIG SET maxmemory 1000 maxmemory-policy allkeys-lru";
    query::<()>(redis, policy).unwrap();
    let () = redis.set("jobs", &[0_u8; 990]).unwrap();

    let addr = nodes.client_addr(leader);
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/migration/files/redis-6.2.rdb");
    let state_dir = nodes.path().join("import").display().to_string();
    let said = run_err(&["import", file, "--replace", "--state-dir", &state_dir, "--addr", &addr]);
    assert!(said.contains("maxmemory-policy noeviction"), "{said}");
    assert_eq!(redis.exists("jobs"), Ok(true));

    query::<()>(redis, "CLIENT PAUSE 600000 WRITE").unwrap();
    let health = wait_for("the finding", || {
        String::from_utf8(run(&["health", "--addr", &addr]).stdout)
            .ok()
            .filter(|it| it.contains("CLIENT PAUSE"))
    });
    assert!(!health.contains("maxmemory"), "{health}");
}

/// Fills the hash slot of `tag` with about `share_bytes` of small keys. Then writes large values to
/// that slot through `node`, so that the small keys must be evicted. Returns the peak size of the
/// data on any node.
fn peak_under_large_values(nodes: &Nodes, node: usize, tag: &str, share_bytes: u64) -> u64 {
    const WRITERS: usize = 4;
    const SMALL_BYTES: u64 = 20;

    let redis = &mut nodes.redis(node);
    for round in 0..share_bytes / SMALL_BYTES / 1000 {
        let pairs: Vec<_> =
            (0..1000).map(|nth| (format!("{{{tag}}}{round:04}{nth:03}"), "0123456789")).collect();
        let () = redis.mset(&pairs).unwrap();
    }

    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let mut redis = nodes.redis(node);
            scope.spawn(move || {
                let value = vec![0_u8; 500_000];
                for nth in 0..40 {
                    let key = format!("{{{tag}}}large:{writer}:{nth}");
                    let mut write = redis::pipe();
                    match writer {
                        0 => write.atomic().set(key, &value),
                        1 => write
                            .cmd("EVAL")
                            .arg("redis.call('set', KEYS[1], ARGV[1])")
                            .arg(1)
                            .arg(key)
                            .arg(&value),
                        _ => write.set(key, &value),
                    };
                    write.exec(&mut redis).unwrap();
                }
            });
        }
    });
    (1..=3).filter_map(|id| info_number(&mut nodes.redis(id), "used_memory_peak")).max().unwrap()
}

#[test]
fn writers_of_large_values_wait_for_the_eviction_of_small_keys() {
    let _machine = machine::reserve();
    let nodes = Nodes::start();
    let follower = nodes.leader() % 3 + 1;
    let policy = "CONFIG SET maxmemory 8m maxmemory-policy allkeys-lru";
    query::<()>(&mut nodes.redis(follower), policy).unwrap();

    let peak = peak_under_large_values(&nodes, follower, "a", 8_000_000);
    assert!((8_000_000..28_000_000).contains(&peak), "{peak}");
}

#[test]
fn writers_wait_for_eviction_at_a_node_without_a_replica() {
    let _machine = machine::reserve();
    let mut nodes = Nodes::start();
    let policy = "CONFIG SET maxmemory 16m maxmemory-policy allkeys-lru";
    query::<()>(&mut nodes.redis(1), policy).unwrap();
    run_at(&nodes, 1, "group replicas 3");
    run_at(&nodes, 1, "group add");
    let new = nodes.start_joining();
    run_at(&nodes, 1, &format!("member add {}", nodes.member(new)));
    let outsider = wait_for("a node lacks group 3", || {
        (1..=new).find(|id| !nodes.dir_of(*id).join("group-3").exists())
    });

    // By now, group 2 has taken over all slots from group 1, and group 3 has taken over the upper
    // half of them. The slot of the tag `a` is in group 3.
    let peak = peak_under_large_values(&nodes, outsider, "a", 8_000_000);
    assert!((8_000_000..28_000_000).contains(&peak), "{peak}");
}

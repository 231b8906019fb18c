//! `oarlock import --follow`, from a running Redis of version 7.0 or later.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use oarlock_processes::{PATIENCE, Process};
use parking_lot::Mutex;
use rustix::process::Signal;

use super::running::Redis;
use super::{import_at, outcome, query};
use crate::support::processes::{Nodes, free_ports, oarlock, run_ok, wait_for};

/// One step of a sample application. The test would detect any of these commands being applied twice or skipped.
const STEP: &str = "local n = redis.call('INCR', 'steps')
    redis.call('RPUSH', 'jobs', n, -n) redis.call('LPOP', 'jobs') redis.call('LMOVE', 'jobs', 'jobs', 'LEFT', 'RIGHT')
    redis.call('HINCRBY', 'session:' .. n % 50, 'hits', 1) redis.call('EXPIRE', 'session:' .. n % 50, 1000)
    redis.call('SET', 'new', n) redis.call('RENAME', 'new', 'old:' .. n % 7)
    redis.call('ZINCRBY', 'scores', 0.5, n % 900) redis.call('SADD', 'seen', n) redis.call('HSET', 'wide', n, n)
    redis.call('XADD', 'events', '*', 'n', n) redis.call('XREADGROUP', 'GROUP', 'workers', 'ann', 'STREAMS', 'events', '>')";

pub(super) fn follow(nodes: &Nodes, id: usize, port: u16, log: &str) -> Process {
    let mut command = import_at(nodes, id, format!("redis://127.0.0.1:{port}"));
    let process = Process::start(command.arg("--follow"), nodes.path().join(log)).unwrap();
    process.log().wait_for("ready:");
    process
}

#[track_caller]
pub(super) fn assert_ends(import: &mut Process, code: i32, words: &str) {
    let status = import.wait_within(PATIENCE).and_then(|status| status.code());
    let said = import.log().text();
    assert!(status == Some(code) && said.contains(words), "{status:?}: {said}");
}

fn contents(redis: &mut redis::Connection) -> BTreeMap<String, String> {
    let keys: Vec<String> = query(redis, "KEYS *");
    let mut value_of = |key: &str| {
        let read = match &*query::<String>(redis, &format!("TYPE {key}")) {
            "string" => "GET ?",
            "list" => "LRANGE ? 0 -1",
            "set" => "SORT ?",
            "zset" => "ZRANGE ? 0 -1 WITHSCORES",
            "stream" => "XRANGE ? - +",
            _ => {
                return format!(
                    "{:?}",
                    query::<BTreeMap<String, String>>(redis, &format!("HGETALL {key}"))
                );
            }
        };
        format!("{:?}", query::<redis::Value>(redis, &read.replace('?', key)))
    };
    keys.into_iter().map(|key| (key.clone(), value_of(&key))).collect()
}

#[test]
#[ignore = "needs redis-server"]
fn both_sides_end_equal_although_the_source_the_import_and_the_leader_are_killed() {
    let mut nodes = Nodes::start();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let port = free_ports(1)[0];
    let (source, mut theirs) = Redis::load_at(port, nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "XGROUP CREATE events workers $ MKSTREAM");

    let is_over = Arc::new(AtomicBool::new(false));
    let writer = std::thread::spawn({
        let (client, is_over) =
            (redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap(), is_over.clone());
        move || {
            while !is_over.load(Ordering::SeqCst) {
                let mut redis = wait_for("the source", || client.get_connection().ok());
                while !is_over.load(Ordering::SeqCst)
                    && redis::cmd("EVAL").arg(STEP).arg(0).exec(&mut redis).is_ok()
                {
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        }
    });

    let leader = nodes.leader();
    let mut import = follow(&nodes, leader, port, "first.log");
    query::<()>(&mut theirs, "SAVE");
    query::<()>(&mut theirs, "SET unsaved v");
    wait_for("a followed write", || {
        query::<Option<String>>(&mut nodes.redis(leader), "GET unsaved")
    });
    drop(source);
    let (_source, mut theirs) = Redis::load_at(port, nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "CONFIG SET repl-backlog-size 100mb");
    wait_for("a second copy", || {
        import.log().text().split_once("copying all keys again")?.1.contains("ready:").then_some(())
    });

    import.kill();
    let mut import = follow(&nodes, leader, port, "second.log");
    assert!(!import.log().text().contains("copying all keys again"));
    nodes.kill(leader);
    import.signal(Signal::INT);
    import.log().wait_for("waiting for the source's writers");

    is_over.store(true, Ordering::SeqCst);
    writer.join().unwrap();
    assert_ends(&mut import, 0, "the same as in the source");
    let mut ours = nodes.redis(leader % 3 + 1);
    assert!(contents(&mut ours) == contents(&mut theirs));
    assert_eq!(
        query::<redis::Value>(&mut ours, "XPENDING events workers"),
        query(&mut theirs, "XPENDING events workers")
    );
}

#[test]
#[ignore = "needs redis-server"]
fn a_key_that_has_expired_before_its_renewal_or_differs_in_any_way_is_copied_anew() {
    let nodes = Nodes::start();
    let mut ours = nodes.redis(1);
    let (source, mut theirs) = Redis::load_at(free_ports(1)[0], nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "XGROUP CREATE events workers $ MKSTREAM");
    (0..1200).for_each(|_| redis::cmd("EVAL").arg(STEP).arg(0).exec(&mut theirs).unwrap());
    drop(follow(&nodes, 1, source.port, "first.log"));

    let changes = "SET steps 1201,LSET jobs 1199 x,HSET session:1 hits 0,PERSIST session:2,ZINCRBY scores 1 99,SREM seen 1,SADD seen 0,\
                   HSET wide 9 x,XAUTOCLAIM events workers bob 0 0 COUNT 1,SET extra v,DEL old:1";
    changes.split(',').for_each(|change| query::<()>(&mut ours, change));
    let mut again = import_at(&nodes, 1, format!("redis://127.0.0.1:{}", source.port));
    let mut import =
        Process::start(again.args(["--follow", "--replace"]), nodes.path().join("second.log"))
            .unwrap();
    import.log().wait_for("ready:");

    for (is_ours, command) in [
        (true, "PEXPIREAT session:3 1"),
        (false, "HSET session:3 cart 1"),
        (false, "EXPIRE session:3 2000"),
    ] {
        query::<()>(if is_ours { &mut ours } else { &mut theirs }, command);
    }
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "the same as in the source");
    assert!(!import.log().text().contains("copying all keys again"));
    assert!(
        contents(&mut ours) == contents(&mut theirs)
            && query::<i64>(&mut ours, "TTL session:2") > 0
    );
    assert_eq!(
        query::<redis::Value>(&mut ours, "XPENDING events workers"),
        query(&mut theirs, "XPENDING events workers")
    );

    let (code, said) =
        outcome(import_at(&nodes, 1, format!("redis://127.0.0.1:{}", source.port)).arg("--follow"));
    assert!(code == 1 && said.contains("keys that --follow would delete"), "{said}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_command_that_oarlock_lacks_and_a_source_that_has_lost_its_keys_stop_the_import() {
    let nodes = Nodes::start();
    let port = free_ports(1)[0];
    let (source, mut theirs) = Redis::load_at(port, nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "PFADD visitors ann");
    let mut import = follow(&nodes, 1, port, "first.log");
    query::<()>(&mut theirs, "PFDEBUG TODENSE visitors");
    assert_ends(&mut import, 1, "use PFDEBUG");

    drop(source);
    let _source = Redis::load_at(port, nodes.path(), "source.rdb");
    let (code, said) =
        outcome(import_at(&nodes, 1, format!("redis://127.0.0.1:{port}")).arg("--follow"));
    assert!(code == 1 && said.contains("come back with only 0 keys"), "{said}");
    assert_eq!(query::<u64>(&mut nodes.redis(1), "PFCOUNT visitors"), 1);
}

#[test]
#[ignore = "needs redis-server"]
fn keys_that_another_client_changes_in_the_cluster_are_repaired() {
    let nodes = Nodes::start();
    let mut ours = nodes.redis(1);
    let (source, mut theirs) = Redis::load_at(free_ports(1)[0], nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "MSET a 1 b 2 c 3");
    let mut import = follow(&nodes, 1, source.port, "few.log");
    query::<()>(&mut ours, "MSET a 9 extra 1");
    query::<()>(&mut ours, "DEL b");
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "the same as in the source");
    assert_eq!(contents(&mut ours), contents(&mut theirs));

    query::<()>(&mut ours, "FLUSHALL");
    redis::cmd("MSET").arg((0..10_000).collect::<Vec<_>>()).exec(&mut theirs).unwrap();
    let mut import = follow(&nodes, 1, source.port, "many.log");
    query::<()>(&mut ours, "FLUSHALL");
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "Comparing all keys again");
    assert_eq!(query::<u64>(&mut ours, "DBSIZE"), 5003);
}

#[test]
#[ignore = "needs redis-server"]
fn one_write_of_another_client_is_found_where_no_sample_looks() {
    let nodes = Nodes::start();
    let mut ours = nodes.redis(2);
    let (source, mut theirs) = Redis::load_at(free_ports(1)[0], nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "SETRANGE long 19999 a");
    query::<()>(&mut theirs, "XGROUP CREATE events workers $ MKSTREAM");

    for writer in ["none", "redis", "clerk"] {
        let mut import = follow(&nodes, 1, source.port, writer);
        (0..20).for_each(|_| redis::cmd("EVAL").arg(STEP).arg(0).exec(&mut theirs).unwrap());
        query::<()>(&mut theirs, "COPY jobs copied REPLACE");
        match writer {
            "redis" => query::<()>(&mut ours, "SETRANGE long 7 b"),
            "clerk" => {
                _ = run_ok(&["put", "long", &"c".repeat(20_000), "--addr", &nodes.client_addr(3)]);
            }
            _ => _ = run_ok(&["get", "long", "--addr", &nodes.client_addr(3)]),
        }
        import.signal(Signal::INT);
        assert_ends(&mut import, 0, "and the same as in the source");
        assert!(contents(&mut ours) == contents(&mut theirs), "{writer}");
        assert_eq!(import.log().text().contains("all keys again"), writer != "none", "{writer}");
        query::<()>(&mut ours, "FLUSHALL");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_client_that_keeps_writing_fails_the_import_unless_it_may_use_another_database() {
    let nodes = Nodes::start();
    let mut ours = nodes.redis(2);
    let (source, mut theirs) = Redis::load_at(free_ports(1)[0], nodes.path(), "source.rdb");
    query::<()>(&mut theirs, "SET k v");

    for (db, code, words) in [(0, 1, "keeps getting writes"), (1, 0, "may have gone unnoticed")] {
        let mut command = import_at(&nodes, 1, format!("redis://127.0.0.1:{}/0", source.port));
        let log = nodes.path().join(format!("import-{db}.log"));
        let mut import = Process::start(command.arg("--follow"), log).unwrap();
        import.log().wait_for("ready:");
        query::<()>(&mut ours, &format!("SELECT {db}"));
        query::<()>(&mut ours, "SET k v");
        import.signal(Signal::INT);
        wait_for("the end of the import", || {
            query::<()>(&mut ours, "SET k v");
            import.log().text().contains(words).then_some(())
        });
        assert_ends(&mut import, code, words);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn the_import_does_not_end_while_a_frozen_node_holds_its_writes() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let frozen = leader % 3 + 1;
    let mut ours = nodes.redis(leader);
    let (source, mut theirs) = Redis::load_at(free_ports(1)[0], nodes.path(), "source.rdb");
    let url = format!("redis://127.0.0.1:{}", source.port);
    let frozen_addr = nodes.client_addr(frozen);
    let relay_addr = closing_relay(move || frozen_addr.clone());
    let mut command = oarlock(["import", &url, "--follow", "--addr", &relay_addr]);
    let log = nodes.path().join("import.log");
    let mut import = Process::start(command.current_dir(nodes.path()), log).unwrap();
    import.log().wait_for("ready:");
    let mut wait_for_count = |count| {
        wait_for("the write", || {
            (query::<Option<u64>>(&mut ours, "GET count") == Some(count)).then_some(())
        });
    };
    query::<()>(&mut theirs, "INCR count");
    wait_for_count(1);

    nodes.signal(frozen, Signal::STOP);
    query::<()>(&mut theirs, "INCR count");
    wait_for_count(2);
    import.signal(Signal::INT);
    import.log().wait_for("may still execute them");
    nodes.signal(frozen, Signal::CONT);
    assert_ends(&mut import, 0, "the same as in the source");
    assert_eq!(query::<u64>(&mut nodes.redis(frozen), "GET count"), 2);
}

/// Writes a key at the source, and waits until node `id` has it.
fn write_through(theirs: &mut redis::Connection, nodes: &Nodes, id: usize, key: &str) {
    query::<()>(theirs, &format!("SET {key} v"));
    let mut ours = nodes.redis(id);
    wait_for("the write", || query::<Option<String>>(&mut ours, &format!("GET {key}")));
}

#[test]
#[ignore = "needs redis-server"]
fn the_frozen_node_of_a_killed_import_holds_up_each_further_run_until_it_is_removed() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let frozen = leader % 3 + 1;
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let mut import = follow(&nodes, frozen, source.port, "killed.log");
    write_through(&mut theirs, &nodes, leader, "k");
    nodes.signal(frozen, Signal::STOP);
    import.kill();

    let switch = |timeout: &str| {
        let mut command = import_at(&nodes, leader, format!("redis://127.0.0.1:{}", source.port));
        command.args(["--follow", "--timeout", timeout]);
        let import = Process::start(&mut command, nodes.path().join(timeout)).unwrap();
        import.log().wait_for("for its writes");
        import.signal(Signal::INT);
        import
    };
    assert_ends(&mut switch("1s"), 5, "may still execute them");
    let mut import = switch("2m");
    import.log().wait_for("may still execute them");
    run_ok(&["member", "remove", &frozen.to_string(), "--addr", &nodes.client_addr(leader)]);
    assert_ends(&mut import, 0, "the same as in the source");
}

#[test]
#[ignore = "needs redis-server"]
fn a_load_balancer_that_bypasses_an_unresponsive_node_does_not_prove_it_dead() {
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let silent = leader % 3 + 1;
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let url = format!("redis://127.0.0.1:{}", source.port);
    let backend = Arc::new(Mutex::new(nodes.client_addr(silent)));
    let chosen = Arc::clone(&backend);
    let balancer = closing_relay(move || chosen.lock().clone());
    let start = |nodes: &Nodes, timeout: &str| {
        let mut command =
            oarlock(["import", &url, "--follow", "--addr", &balancer, "--timeout", timeout]);
        Process::start(command.current_dir(nodes.path()), nodes.path().join(timeout)).unwrap()
    };

    let mut import = start(&nodes, "1m");
    import.log().wait_for("ready:");
    write_through(&mut theirs, &nodes, leader, "k");
    import.kill();
    // To an import, this looks like a frozen node behind a firewall that refuses connections.
    nodes.kill(silent);
    *backend.lock() = nodes.client_addr(leader);

    let mut import = start(&nodes, "2m");
    import.log().wait_for("for its writes");
    import.signal(Signal::INT);
    import.log().wait_for("may still execute them");
    nodes.start_node(silent);
    assert_ends(&mut import, 0, "the same as in the source");
}

/// The address of a relay to `addr` that closes both ways when one side ends.
fn closing_relay(addr: impl Fn() -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay_addr = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(addr()) else { continue };
            for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                std::thread::spawn(move || {
                    _ = std::io::copy(&mut &from, &mut &to);
                    _ = from.shutdown(Shutdown::Both);
                    _ = to.shutdown(Shutdown::Both);
                });
            }
        }
    });
    relay_addr
}

#[test]
#[ignore = "needs redis-server"]
fn a_transaction_that_the_cluster_refuses_is_not_taken_for_another_client() {
    let nodes = Nodes::start();
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let mut import = follow(&nodes, 1, source.port, "import.log");
    for command in ["LPUSH a x y", "RPOPLPUSH a b", "LMOVE a b LEFT LEFT"] {
        query::<()>(&mut theirs, command);
    }
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "the same as in the source");
    assert!(!import.log().text().contains("another client"));
    assert_eq!(contents(&mut nodes.redis(1)), contents(&mut theirs));
}

#[test]
#[ignore = "needs Redis 8.2 or later, as redis-server or in the variable REDIS_8"]
fn stream_deletions_of_redis_8_are_followed() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load_version_8(nodes.path(), "source.rdb");
    let mut ours = nodes.redis(1);
    query::<()>(&mut theirs, "XGROUP CREATE s g 0 MKSTREAM");
    (1..=8).for_each(|id| query::<()>(&mut theirs, &format!("XADD s {id} f v")));
    query::<()>(&mut theirs, "XREADGROUP GROUP g ann COUNT 6 STREAMS s >");

    let mut import = follow(&nodes, 1, source.port, "import.log");
    for command in [
        "XTRIM s MAXLEN 7 DELREF",
        "XADD s ACKED MAXLEN 2 9 f v",
        "XACKDEL s g IDS 2 2 8",
        "XDELEX s DELREF IDS 1 3",
    ] {
        query::<()>(&mut theirs, command);
    }
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "the same as in the source");
    assert!(!import.log().text().contains("another client"));
    assert_eq!(contents(&mut ours), contents(&mut theirs));
    assert_eq!(
        query::<redis::Value>(&mut ours, "XPENDING s g"),
        query(&mut theirs, "XPENDING s g")
    );

    let stats: String = query(&mut ours, "INFO commandstats");
    assert!(stats.contains("cmdstat_xackdel:"), "{stats}");
}

/// Forwards bytes until the connection ends. To simulate a hung connection, the first connection
/// that carries the command `SET k stall` stops forwarding. The whole command is matched, because
/// the value alone may appear earlier, on the connection over which the import compares the data.
fn relay(mut from: TcpStream, mut to: TcpStream, has_stalled: &AtomicBool) {
    let mut buffer = [0; 4096];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        let has_command =
            String::from_utf8_lossy(&buffer[..len]).contains("SET\r\n$1\r\nk\r\n$5\r\nstall");
        let stalls = has_command && !has_stalled.swap(true, Ordering::SeqCst);
        if stalls || to.write_all(&buffer[..len]).is_err() {
            return;
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_silent_source_is_named_and_a_stalled_stream_is_opened_again_during_the_switch() {
    static HAS_STALLED: AtomicBool = AtomicBool::new(false);

    let nodes = Nodes::start();
    let port = free_ports(1)[0];
    let (source, mut theirs) = Redis::load_at(port, nodes.path(), "source.rdb");
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_port = proxy.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for near in proxy.incoming().flatten() {
            let far = TcpStream::connect(("127.0.0.1", port)).unwrap();
            for (from, to) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                std::thread::spawn(move || relay(from, to, &HAS_STALLED));
            }
        }
    });
    query::<()>(&mut theirs, "SET k v");
    let mut import = follow(&nodes, 1, proxy_port, "import.log");

    source.process.signal(Signal::STOP);
    import.log().wait_for("the source does not answer");
    source.process.signal(Signal::CONT);

    query::<()>(&mut theirs, "SET k stall");
    wait_for("the stall", || HAS_STALLED.load(Ordering::SeqCst).then_some(()));
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "its writes have stopped arriving");
    assert_eq!(query::<String>(&mut nodes.redis(1), "GET k"), "stall");
}

#[test]
#[ignore = "needs redis-server"]
fn changes_of_libraries_are_followed() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let load = |redis: &mut redis::Connection, name: &str| {
        let code = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        redis::cmd("FUNCTION").arg("LOAD").arg(code).exec(redis).unwrap();
    };
    load(&mut theirs, "old");
    let mut import = follow(&nodes, 1, source.port, "import.log");
    query::<()>(&mut nodes.redis(1), "FCALL old 0");

    load(&mut theirs, "new");
    query::<()>(&mut theirs, "FUNCTION DELETE old");
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "the same as in the source");
    let list =
        |redis: &mut redis::Connection| query::<redis::Value>(redis, "FUNCTION LIST WITHCODE");
    assert_eq!(list(&mut nodes.redis(1)), list(&mut theirs));
}

#[test]
#[ignore = "needs redis-server"]
fn a_library_that_the_cluster_lacks_at_the_switch_is_named() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "source.rdb");
    let code = "#!lua name=lost\nredis.register_function('lost', function() end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(code).exec(&mut theirs).unwrap();
    let mut import = follow(&nodes, 1, source.port, "import.log");
    query::<()>(&mut nodes.redis(1), "FUNCTION FLUSH");
    import.signal(Signal::INT);
    assert_ends(&mut import, super::LEFT_OUT, "name=lost");
}

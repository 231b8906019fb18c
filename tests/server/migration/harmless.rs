//! `oarlock import --follow` does no harm: neither to its source, nor to clients that use the cluster already.

use std::process::Command;
use std::time::{Duration, Instant};

use oarlock_processes::Process;
use rustix::process::Signal;

use super::following::{assert_ends, follow};
use super::running::Redis;
use super::{import_at, outcome, query};
use crate::support::processes::{Nodes, free_ports, redis_at, wait_for};

fn info(redis: &mut redis::Connection, section: &str) -> String {
    query(redis, &format!("INFO {section}"))
}

/// Starts a Redis as a replica of `master`, and waits until it has received the master's keys.
fn replica_of(nodes: &Nodes, master: &Redis) -> (Redis, redis::Connection) {
    let dir = nodes.path().join("replica");
    std::fs::create_dir(&dir).unwrap();
    let (replica, mut connection) = Redis::load(&dir, "none.rdb");
    query::<()>(&mut connection, &format!("REPLICAOF 127.0.0.1 {}", master.port));
    wait_for("the replica", || {
        info(&mut connection, "replication").contains("link_status:up").then_some(())
    });
    (replica, connection)
}

#[test]
#[ignore = "needs redis-server"]
fn the_source_is_not_held_up_by_the_import_and_does_not_fail_over_to_it() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    let (replica, mut at_replica) = replica_of(&nodes, &source);
    let mut import = follow(&nodes, 1, source.port, "import.log");

    let mut wait = || {
        query::<()>(&mut theirs, "XADD events MAXLEN ~ 1000 LIMIT 100 * n 1");
        let began = Instant::now();
        assert_eq!(query::<u64>(&mut theirs, "WAIT 2 30000"), 2);
        began.elapsed()
    };
    let mut times: Vec<_> = (0..21).map(|_| wait()).collect();
    times.sort();
    assert!(times[10] < Duration::from_millis(100), "{times:?}");
    wait_for("the stream", || {
        (query::<u64>(&mut nodes.redis(1), "XLEN events") == 21).then_some(())
    });
    assert!(
        info(&mut theirs, "commandstats").contains("cmdstat_dump:calls=1,"),
        "only the check of rights dumps"
    );

    // Only the import acknowledges the last write.
    replica.process.signal(Signal::STOP);
    query::<()>(&mut theirs, "SET a 1");
    query::<()>(&mut theirs, "FAILOVER");
    std::thread::sleep(Duration::from_secs(1));
    replica.process.signal(Signal::CONT);
    wait_for("the failover", || {
        info(&mut at_replica, "replication").contains("role:master").then_some(())
    });
    assert_ends(&mut import, 1, "--source-master");
}

#[test]
#[ignore = "needs redis-server"]
fn a_full_source_is_followed_and_shuts_down_without_waiting_for_the_import() {
    let nodes = Nodes::start();
    let (mut source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    query::<()>(&mut theirs, "MSET a 1 b 2");
    query::<()>(&mut theirs, "CONFIG SET maxmemory 1 shutdown-timeout 1000");
    let _import = follow(&nodes, 1, source.port, "import.log");
    query::<()>(&mut nodes.redis(1), "SET a wrong");
    wait_for("a new copy", || {
        (query::<Option<String>>(&mut nodes.redis(1), "GET a")? == "1").then_some(())
    });

    source.process.signal(Signal::TERM);
    wait_for("the source's end", || source.process.ended());
}

#[test]
#[ignore = "needs redis-server"]
fn a_second_run_deletes_the_writes_of_switched_clients_only_if_it_is_told_to() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    query::<()>(&mut theirs, "SET old 1");
    follow(&nodes, 1, source.port, "first.log").kill();
    query::<()>(&mut nodes.redis(2), "SET order paid");

    let mut again = import_at(&nodes, 1, format!("redis://127.0.0.1:{}", source.port));
    let (code, said) = outcome(again.arg("--follow"));
    assert!(code == 1 && said.contains("would be deleted or replaced: key \"order\""), "{said}");
    assert_eq!(query::<String>(&mut nodes.redis(2), "GET order"), "paid");

    let mut import =
        Process::start(again.arg("--replace"), nodes.path().join("third.log")).unwrap();
    import.log().wait_for("ready:");
    import.signal(Signal::INT);
    assert_ends(&mut import, 0, "1 keys are imported");
}

#[test]
#[ignore = "needs redis-server"]
fn a_key_that_was_written_to_the_cluster_while_the_source_was_away_is_named() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    query::<()>(&mut theirs, "SET old 1");
    let import = follow(&nodes, 1, source.port, "import.log");

    import.signal(Signal::STOP);
    query::<()>(&mut theirs, "CLIENT KILL TYPE replica");
    query::<()>(&mut nodes.redis(2), "SET order paid");
    import.signal(Signal::CONT);
    import.log().wait_for("such as the key \"order\"");
}

#[test]
#[ignore = "needs redis-server"]
fn a_failover_by_sentinel_ends_the_import_unless_it_has_the_name_of_the_master() {
    let [by_address, by_name, too_late] = [(); 3].map(|()| Nodes::start());
    let (source, mut theirs) = Redis::load(by_name.path(), "none.rdb");
    query::<()>(&mut theirs, "RPUSH jobs first");
    let (replica, _) = replica_of(&by_name, &source);
    let port = free_ports(1)[0];
    let settings = by_name.path().join("sentinel.conf");
    std::fs::write(
        &settings,
        format!("port {port}\nbind 127.0.0.1\nsentinel monitor shop 127.0.0.1 {} 1\n", source.port),
    )
    .unwrap();
    let mut command = Command::new("redis-server");
    let process = Process::start(
        command.arg(settings).arg("--sentinel"),
        by_name.path().join("sentinel.log"),
    )
    .unwrap();
    process.log().wait_for("+slave");

    let mut fixed = follow(&by_address, 1, source.port, "import.log");
    let mut command = import_at(&by_name, 1, format!("redis://127.0.0.1:{port}"));
    let mut named = Process::start(
        command.args(["--follow", "--source-master", "shop"]),
        by_name.path().join("import.log"),
    )
    .unwrap();
    named.log().wait_for("ready:");

    let mut sentinel = redis_at(format!("127.0.0.1:{port}"));
    wait_for("a failover", || {
        redis::cmd("SENTINEL").arg("FAILOVER").arg("shop").exec(&mut sentinel).ok()
    });
    wait_for("the new master", || {
        let master: (String, u16) = query(&mut sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME shop");
        (master.1 == replica.port).then_some(())
    });
    query::<()>(&mut redis_at(format!("127.0.0.1:{}", replica.port)), "RPUSH jobs second");
    for import in [&fixed, &named] {
        import.signal(Signal::INT);
    }

    // Start an import from the old master. After the failover it keeps acting as a master for a few
    // more seconds. It has no replica left, so its list of replicas does not reveal the failover.
    let mut command = import_at(&too_late, 1, format!("redis://127.0.0.1:{}", source.port));
    let mut late =
        Process::start(command.arg("--follow"), too_late.path().join("import.log")).unwrap();
    wait_for("the late import", || {
        (late.ended().is_some() || late.log().text().contains("ready:")).then_some(())
    });
    late.signal(Signal::INT);

    for import in [&mut fixed, &mut late] {
        assert_ends(import, 1, &format!("127.0.0.1:{}", replica.port));
    }
    assert_ends(&mut named, 0, "SENTINEL RESET shop");
    assert_eq!(
        query::<Vec<String>>(&mut by_name.redis(1), "LRANGE jobs 0 -1"),
        ["first", "second"]
    );
}

#[test]
#[ignore = "needs redis-server"]
fn the_check_reports_each_missing_replication_permission() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    for (rule, is_refused) in [("-psync", true), ("-replconf", true), ("-flushall", false)] {
        query::<()>(&mut theirs, &format!("ACL SETUSER reader on >pass ~* +@all {rule}"));
        let url = format!("redis://reader:pass@127.0.0.1:{}", source.port);
        let (code, said) = outcome(import_at(&nodes, 1, url).arg("--check"));
        let has_note = said.contains("--follow would not work: the source refuses PSYNC");
        assert_eq!((code, has_note), (0, is_refused), "{rule}: {said}");
    }
    let stats = info(&mut theirs, "stats");
    assert!(stats.contains("sync_full:3\r\n"), "each check makes one copy: {stats}");
}

#[test]
#[ignore = "needs redis-server"]
fn a_source_that_keeps_cutting_the_import_off_is_left_alone() {
    let nodes = Nodes::start();
    let (source, mut theirs) = Redis::load(nodes.path(), "none.rdb");
    let limits = ["repl-backlog-size", "16384", "client-output-buffer-limit", "replica 16384 0 0"];
    redis::cmd("CONFIG").arg("SET").arg(&limits).exec(&mut theirs).unwrap();
    let mut import = follow(&nodes, 1, source.port, "import.log");
    wait_for("the import's end", || {
        redis::cmd("SET").arg("large").arg(vec![7_u8; 1 << 20]).exec(&mut theirs).unwrap();
        import.ended()
    });
    assert_ends(&mut import, 1, "client-output-buffer-limit");
    let stats = info(&mut theirs, "stats");
    assert!(stats.contains("sync_full:3\r\n"), "{stats}");
}

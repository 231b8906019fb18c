//! A node detects its memory limit, survives a command that creates more data than fits in it, and returns the memory
//! that it has freed.

use std::process::Command;

use oarlock_processes::{Addrs, Cluster};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::support::commands::{assert_fails_at, execute, query, run_at};
use crate::support::machine;
use crate::support::processes::{
    Nodes, Start, info_number, oarlock, program, redis_at, run_err, wait_for,
};

#[test]
fn a_node_adapts_when_its_memory_limit_is_lowered_and_raised() {
    const BITMAPS: usize = 100;
    const LAST_BIT: usize = 32_000_000;
    const HEADROOM_BYTES: u64 = 200 << 20;

    // Raise `--snapshot-log-bytes`. Otherwise the length of the log would trigger snapshots, which
    // would hide the effect of the memory limit.
    let mut cluster = Cluster::in_temp_dir(program(), tempfile::tempdir().unwrap());
    cluster.place(1, Addrs::free());
    let serve = cluster.serve(1).flag("--snapshot-log-bytes", 1 << 30);
    cluster.start(1, serve.command(program().command())).unwrap();
    cluster.log(1).wait_for("serves clients on");
    let mut redis = redis_at(cluster.client_addr(1));
    wait_for("a write", || redis::cmd("DEL").arg("key").exec(&mut redis).ok());

    let shares = |redis: &mut redis::Connection| {
        ["memory_limit", "maxmemory_clients", "maxclients"]
            .map(|it| info_number(redis, it).unwrap())
    };
    let at_start = shares(&mut redis);
    let process = cluster.process(1).unwrap();
    let pid = Pid::from_raw(process.id().try_into().unwrap());
    let original = getrlimit(Resource::Data);
    let lowered = (process.status_field("VmData").unwrap() << 10) + HEADROOM_BYTES;
    prlimit(pid, Resource::Data, Rlimit { current: Some(lowered), ..original }).unwrap();

    // The node is idle, and no client asks.
    cluster.log(1).wait_for(&format!("this node has {} MiB of memory (ulimit -d)", lowered >> 20));
    let expected = [lowered, lowered / 8, at_start[2].min(lowered >> 16)];
    wait_for("smaller shares", || (shares(&mut redis) == expected).then_some(()));
    for key in 0..BITMAPS {
        let mut set = redis::cmd("SETBIT");
        set.arg(key).arg(LAST_BIT).arg(1);
        wait_for("a large value", || set.exec(&mut redis).ok());
    }

    prlimit(pid, Resource::Data, original).unwrap();
    wait_for("the former shares", || (shares(&mut redis) == at_start).then_some(()));
}

#[test]
fn a_node_under_ulimit_v_keeps_accepting_overwrites_of_as_much_data_as_it_may_hold() {
    const KEYS: u64 = 630;
    const VALUE_BYTES: usize = 200_000;
    const OVERWRITES: u64 = 2500;

    // The data takes 120 MiB, which is just below a quarter of the limit.
    let _machine = machine::reserve();
    let mut cluster = Cluster::in_temp_dir(program(), tempfile::tempdir().unwrap());
    cluster.place(1, Addrs::free());
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"ulimit -v 524288 && exec "$0" "$@""#]);
    limited.arg(program().command().get_program());
    cluster.start(1, cluster.serve(1).command(limited)).unwrap();
    cluster.log(1).wait_for("serves clients on");
    let mut redis = redis_at(cluster.client_addr(1));
    wait_for("a write", || redis::cmd("DEL").arg("key").exec(&mut redis).ok());

    let mut random = fastrand::Rng::with_seed(1);
    let overwritten = (0..OVERWRITES).map(|_| random.u64(..KEYS));
    let value = vec![7_u8; VALUE_BYTES];
    for (nth, key) in (0..KEYS).chain(overwritten).enumerate() {
        let result = redis::cmd("SET").arg(key).arg(&value).exec(&mut redis);
        assert_eq!(result.map_err(|error| error.to_string()), Ok(()), "write {nth}");
    }
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn a_node_returns_freed_memory_that_lies_between_blocks_in_use() {
    const CLIENTS: usize = 16;
    const COMMANDS: usize = 60;
    const LARGE_BYTES: usize = 64 << 10;
    const FREED_KIB: u64 = ((CLIENTS * COMMANDS * LARGE_BYTES) >> 10) as u64;

    let mut cluster = Cluster::in_temp_dir(program(), tempfile::tempdir().unwrap());
    cluster.place(1, Addrs::free());
    cluster.start(1, cluster.serve(1).command(program().command())).unwrap();
    cluster.log(1).wait_for("serves clients on");
    let resident_kib = || cluster.process(1).unwrap().status_field("RssAnon").unwrap();
    let begin_transactions = || -> Vec<_> {
        let mut clients: Vec<_> = (0..CLIENTS).map(|_| redis_at(cluster.client_addr(1))).collect();
        for client in &mut clients {
            execute(client, "MULTI");
        }
        clients
    };

    // The node holds the commands of open transactions in memory. Those of the two sets of clients alternate on its
    // heap, so disconnecting one set leaves holes.
    let mut leaving = begin_transactions();
    let mut staying = begin_transactions();
    for _ in 0..COMMANDS {
        for (clients, bytes) in [(&mut leaving, LARGE_BYTES), (&mut staying, LARGE_BYTES / 16)] {
            for client in clients {
                redis::cmd("ECHO").arg(vec![b'x'; bytes]).exec(client).unwrap();
            }
        }
    }
    let peak_kib = resident_kib();
    drop(leaving);

    wait_for("less memory", || (resident_kib() + FREED_KIB / 2 < peak_kib).then_some(()));
}

#[test]
fn too_little_memory_is_refused_before_anything_is_created() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let addrs = ["--client-addr", "127.0.0.1:0", "--peer-addr", "127.0.0.1:0"];
    let mut serve = oarlock(["serve", "--id", "1", "--memory", "100M"]);
    let output = serve.args(addrs).arg("--dir").arg(&data).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("has 100 MiB of memory (--memory), but needs at least 128"), "{said}");
    assert_eq!(output.status.code(), Some(3));

    let said = run_err(&["cluster", "--memory", "300M", "--dir", data.to_str().unwrap()]);
    assert!(said.contains("give at least --memory 384M"), "{said}");
    assert!(!data.exists());
}

#[test]
fn new_cluster_merges_more_data_than_fits_in_its_memory() {
    const VALUES: usize = 64;
    const VALUE_BYTES: usize = 1 << 20;
    const LIMITED: &str = r#"ulimit -d 65536 && exec "$0" "$@""#;

    let _machine = machine::reserve();
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    run_at(&nodes, leader, "group add");

    // Each `SETRANGE` is a short log entry that creates a large value. So replaying the log needs
    // much memory too, and not only merging the groups.
    let redis = &mut nodes.redis(leader);
    for number in 0..VALUES {
        execute(redis, &format!("SETRANGE {number} {} x", VALUE_BYTES - 1));
    }
    let new = nodes.new_place();
    let dir = nodes.dir_of(new).display().to_string();
    run_at(&nodes, leader, &format!("backup {dir}"));
    (1..=3).for_each(|id| nodes.stop(id));

    let output = Command::new("sh")
        .args(["-c", LIMITED, env!("CARGO_BIN_EXE_oarlock")])
        .args(["log", "new-cluster", &dir, &nodes.member(new)])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    nodes.start_node(new);
    let redis = &mut nodes.redis(new);
    for number in 0..VALUES {
        let line = format!("GETRANGE {number} {} -1", VALUE_BYTES - 2);
        assert_eq!(wait_for("the node serves", || query::<String>(redis, &line).ok()), "\0x");
    }
}

#[test]
fn a_group_is_refused_if_the_node_lacks_the_memory_for_it() {
    let limited = ["sh", "-c", r#"ulimit -d 195584 && exec "$0" "$@""#].map(str::to_owned).to_vec();
    let start = Start { through: [limited, Vec::new(), Vec::new()], ..Start::default() };
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    nodes.leader();
    wait_for("node 1 answers", || nodes.status(1));
    run_at(&nodes, 1, "group add");
    assert_fails_at(&nodes, 1, "group add", "enough for 2 groups but not for 3");
}
